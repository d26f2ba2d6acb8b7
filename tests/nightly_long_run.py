"""The nightly long run of the bundled store, which must be valid and stay within a bound on its memory.

    python -m tests.nightly_long_run --size medium --seed 7

Its sets would need gigabytes as one history. A busy machine may leave one of so many rounds unknown or
vacuous, which shows nothing either way, so only most of them have to be valid. None may be invalid or fail.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from stormcellar.harness.core.records.rounds import read_records
from stormcellar.harness.core.records.run_dir import RunDir

RUN = "run --cluster local --nodes 3 --workload set-full --faults partition,kill,pause"
SIZES = {"small": "--time-limit 5 --round-time 4", "medium": "--time-limit 3m", "full": "--time-limit 30m"}
MEMORY_MB_MAX = 300
VALID_SHARE_MIN = 0.8


def problems(exit_code: int, peak_mb: float, statuses: Sequence[str], is_complete: bool) -> list[str]:
    """`statuses` are those of the rounds and their second readings."""
    found = []
    if exit_code not in (0, 2, 3):
        found.append(f"the run has exited with {exit_code}")
    elif not is_complete:
        found.append("the run has not reached its time limit")
    if peak_mb > MEMORY_MB_MAX:
        found.append(f"a process has needed {peak_mb:.0f} MB, and the bound is {MEMORY_MB_MAX} MB")
    valid = statuses.count("valid")
    if not valid or valid < int(VALID_SHARE_MIN * len(statuses)):
        found.append(f"only {valid} of {len(statuses)} rounds and readings are valid")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.nightly_long_run")
    parser.add_argument("--size", choices=SIZES, default="full")
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    words = f"{RUN} {SIZES[args.size]} --seed {args.seed}".split()
    harness = subprocess.Popen([sys.executable, "-m", "stormcellar.harness", *words])
    _, status, usage = os.wait4(harness.pid, 0)
    harness.returncode, peak_mb = os.waitstatus_to_exitcode(status), usage.ru_maxrss / 1e3
    run = RunDir(Path("runs/latest"))
    records = read_records(run)
    is_complete = bool(records) and records[-1].until_s >= run.read_plan().time_limit_s
    found = problems(harness.returncode, peak_mb, [record.status for record in records], is_complete)
    print(
        "; ".join(found) or f"the long run has passed, and no process has needed more than {peak_mb:.0f} MB"
    )
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
