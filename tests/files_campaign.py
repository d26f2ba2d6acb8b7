"""Gives damaged histories of every kind to `harness check`, which must judge or refuse them.

    python -m tests.files_campaign --files 1000000 [--first 0] [--kinds bank,lock]

Each file is drawn from its own seed. Prints the first traceback from each place, also of
files that take more than `CPU_SECONDS_MAX`; exit 1 if there was one.
"""

from __future__ import annotations

import argparse
import signal
import sys
import traceback
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.checkers.speed import speed
from tests.support.damage import judged
from tests.support.recorded import STEPS

CPU_SECONDS_MAX = 60


class TooSlow(BaseException):
    """Ends a check that hangs. It is no `Exception`, so that the check cannot turn it into a refusal."""


def campaign(first: int, count: int, kinds: list[str]) -> Counter[str]:
    """The number of failures by the line that raised them."""
    places: Counter[str] = Counter()
    # An alarm would never arrive, because a check replaces that timer with its own.
    signal.signal(signal.SIGPROF, _too_slow)
    with TemporaryDirectory() as directory:
        for seed in range(first, first + count):
            kind = kinds[seed % len(kinds)]
            signal.setitimer(signal.ITIMER_PROF, CPU_SECONDS_MAX)
            try:
                judged(kind, seed, Path(directory))
            except (Exception, TooSlow) as error:
                frame = traceback.extract_tb(error.__traceback__)[-1]
                place = f"{frame.filename}:{frame.lineno}"
                if not places[place]:
                    print(f"{kind} {seed}:", flush=True)
                    traceback.print_exc(file=sys.stdout)
                places[place] += 1
            signal.setitimer(signal.ITIMER_PROF, 0)
    return places


def _too_slow(*_: object) -> None:
    raise TooSlow(f"not judged within {CPU_SECONDS_MAX} CPU seconds")


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--files", type=int, default=10_000)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--kinds", default=",".join(STEPS))
    args = parser.parse_args()
    found = campaign(args.first, args.files, args.kinds.split(","))
    print(f"{args.files:,} files, {speed(args.files)}; {found.total()} tracebacks from {len(found)} places")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
