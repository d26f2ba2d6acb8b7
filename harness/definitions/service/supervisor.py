"""Runs a command, and starts it again whenever it exits, as systemd or Docker would: `python FILE COMMAND`.

SIGTERM is passed on to the command, and ends the restarts. `harness/core/runner/crash_loops.py` reads the
lines about exits.
"""

import signal
import subprocess
import sys
import time
from typing import Final

DELAY_S: Final = 1


def main(command: list[str]) -> int:
    child: subprocess.Popen[bytes] | None = None
    is_stopping = False

    def stop(number: int, _: object) -> None:
        nonlocal is_stopping
        is_stopping = True
        if child is not None:
            child.send_signal(number)

    signal.signal(signal.SIGTERM, stop)
    while not is_stopping:
        began_s = time.monotonic()
        child = subprocess.Popen(command)
        if is_stopping:  # the signal came before the child was known
            child.terminate()
        status = child.wait()
        if is_stopping:
            return status if status >= 0 else 128 - status
        exited = f"exited with status {status} after {time.monotonic() - began_s:.1f} s"
        print(f"stormcellar: the program {exited}, and is restarted", file=sys.stderr, flush=True)
        time.sleep(DELAY_S)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
