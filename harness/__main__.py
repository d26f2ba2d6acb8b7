"""The entry point of the command `harness`. Signals are handled before the slow imports."""

from __future__ import annotations

import signal
import sys

from stormcellar import interrupt


def main() -> int:
    """Returns the exit status. SIGTERM and SIGHUP are handled like ctrl-C."""
    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
        for signum in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(signum) is signal.SIG_DFL:
                signal.signal(signum, lambda *_: signal.raise_signal(signal.SIGINT))
    return interrupt.run_command("harness", _run, 255)


def _run() -> int:
    from stormcellar.harness.cli import main as run

    return run()


if __name__ == "__main__":
    sys.exit(main())
