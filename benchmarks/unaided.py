"""Searches for planted bugs of the store with only their workload, their level and the store's setting, and
prints a table of the processor time until the first failure:

python -m benchmarks.unaided tests/mutants/*.toml

Each bug gets three searches of at most 40 CPU seconds. A failed run only counts if it passes on the unchanged
store.

Four bugs cannot be found by any run: no checker judges failure detection or lost writes at sloppy levels, and
no workload removes elements from sets. The bugs of `store_users.toml` run real nodes as simulated programs,
so 40 seconds only pay for a few runs. Most files also name faults and a load that suit their bugs. Only the
nightly job uses those, because it must find each bug every night.
"""

from __future__ import annotations

import argparse
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

from stormcellar.harness.commands.mutants.changes import Mutant, read_mutants
from stormcellar.harness.commands.mutants.trials import Cost, Effort, in_process
from stormcellar.harness.one_run.assembly.catalog import assemble
from stormcellar.harness.one_run.trial import play

KNOWN: Final = ("system", "workload", "level", "set")
"""The settings that a user knows without knowing the bug."""
SEEDS: Final = (1, 1001, 2001)
MISSED: Final = "missed"
NOT_THE_BUG: Final = "fails without it"


def searched(mutant: Mutant, effort: Effort) -> tuple[Cost, ...]:
    given = {name: value for name, value in mutant.given.items() if name in KNOWN}
    if "system" not in given:
        given.setdefault("level", "linearizable")
    return in_process(mutant, given, effort).searches


def outcome(cost: Cost, limit_s: float) -> float | str:
    """The processor time until the failure, or else why it does not count. This process has the unchanged
    store, so it repeats the failed run to see whether the bug was the cause."""
    if cost.plan is None or cost.cpu_s > limit_s:
        return MISSED
    return NOT_THE_BUG if play(cost.plan, assemble(cost.plan)).is_failure else cost.cpu_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", type=Path, nargs="+")
    parser.add_argument("--seconds", type=float, default=40, help="the processor time of each search")
    parser.add_argument("--jobs", type=int, default=1, help="the number of searches at a time")
    args = parser.parse_args()
    effort = Effort(runs=10**6, processor_s=args.seconds, seeds=SEEDS)
    mutants = [(file, mutant) for file in args.files for mutant in read_mutants(file)[1]]
    mutants = [(file, mutant) for file, mutant in mutants if mutant.file.startswith("stormcellar/")]
    print(f"| planted bug | file | {' | '.join(f'seed {seed}' for seed in SEEDS)} |")
    print("|---|---|" + "---:|" * len(SEEDS))
    outcomes: list[float | str] = []
    with ThreadPoolExecutor(args.jobs) as threads:
        costs = threads.map(partial(searched, effort=effort), [mutant for _, mutant in mutants])
        for (file, mutant), searches in zip(mutants, costs, strict=True):
            row = [outcome(cost, args.seconds) for cost in searches]
            cells = [cell if isinstance(cell, str) else f"{cell:.1f}" for cell in row]
            print(f"| {mutant.name} | {file.stem} | {' | '.join(cells)} |", flush=True)
            outcomes += row
    times_s = [each for each in outcomes if not isinstance(each, str)]
    after = f", after a median of {median(times_s):.1f} s" if times_s else ""
    print(f"\n{len(times_s)} of {len(outcomes)} searches found their bug{after}.")


if __name__ == "__main__":
    main()
