"""The entry point of the command `harness`. Signals are handled before the slow imports."""

from __future__ import annotations

import gc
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
    gc.disable()  # imports make many objects, and hardly any garbage
    try:
        from stormcellar.harness.cli import main as run

        return run(on_loaded=_collect_from_now)
    finally:
        if not gc.isenabled():
            _collect_from_now()


def _collect_from_now() -> None:
    """No collection visits the imported modules any more, not even the last one at the exit."""
    gc.freeze()
    gc.enable()


if __name__ == "__main__":
    sys.exit(main())
