"""Compares the aimed search with the random one on planted bugs, with the same processor time for each:

python -m benchmarks.aiming tests/mutants/steps.toml --seconds 20 --unaided
"""

from __future__ import annotations

import argparse
from pathlib import Path

from stormcellar.harness.commands.mutants.changes import Mutant, read_mutants
from stormcellar.harness.commands.mutants.trials import Effort, Way, in_process, without_change

ESSENTIAL = ("workload", "level", "nodes")
"""The settings without which a mutant's code would not run."""


def outcome(mutant: Mutant, way: Way, seconds: float, given: dict[str, object]) -> str:
    effort = Effort(runs=10**6, searches=1, shrink_s=0, ways=(way,), processor_s=seconds)
    [cost] = in_process(mutant, given, effort).searches
    if not cost.runs:
        return "its faults allow no try"
    if cost.failure is None or cost.plan is None:
        return f"missed in {cost.runs}"
    if without_change(mutant, cost.plan) is not None:
        return f"fails without the bug too: {cost.failure.replay}"
    found = f"**{cost.cpu_s:.1f} s**, number {cost.runs}"
    return f"{found}, `{cost.plan.fault_specs[0].choice}`" if way == "aimed" else found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path)
    parser.add_argument("--seconds", type=float, default=20, help="the processor time of each search")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--unaided", action="store_true", help="leave out the faults and load of each mutant")
    args = parser.parse_args()
    print("| planted bug | aimed tries | random runs |\n|---|---|---|")
    for mutant in read_mutants(args.file)[1]:
        own = {name: value for name, value in mutant.given.items() if name in ESSENTIAL or not args.unaided}
        given = {"seed": args.seed, **own}
        aimed = outcome(mutant, "aimed", args.seconds, given)
        random = outcome(mutant, "random", args.seconds, given)
        print(f"| {mutant.name} | {aimed} | {random} |", flush=True)


if __name__ == "__main__":
    main()
