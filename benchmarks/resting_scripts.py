"""What resting scripts yield on one node: the findings of the first CPU minute, and their speed.

    python -m benchmarks.resting_scripts --system redis --seed 1

The times count all processes, including the server's. The findings are those of a whole search, with its
start, its experiments and its proofs. The speed only counts the runs with fresh scripts, each with its start,
its event and its verdict. It needs Linux, and the server on the `PATH`.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.process_tree import measure
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.servers.executors.single_node.resting import RestingNodes, can_rest
from stormcellar.harness.servers.model.coverage import record_of
from stormcellar.harness.servers.strategies.commands.planner import CommandPlanner

SEARCH = "fuzz --workload dumps --writers 0 --nodes 1 --cluster local --sweep off --jobs 1"
FOUND = ", found "
ROOT = Path(__file__).parents[1]


def main(words: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--system", default="redis")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--runs", type=int, default=12, help="the runs of the search")
    parser.add_argument("--fresh-runs", type=int, default=6, help="the runs whose speed is measured")
    args = parser.parse_args(words)
    if args.fresh_runs:
        print_speed(args.system, args.seed, args.fresh_runs)
    if args.runs:
        print_findings(args.system, args.seed, args.runs)


def print_findings(system: str, seed: int, runs: int) -> None:
    """The search's own table follows, so that a reader can tell the defects from the duplicates."""
    command = f"{SEARCH} --system {system} --seed {seed} --runs {runs}"
    with TemporaryDirectory() as folder:
        used = measure(
            [sys.executable, "-m", "stormcellar.harness", *command.split()], Path(folder), os.environ
        )
    found = [line for line in used.lines if FOUND in line.text]
    for line in used.lines:
        print(f"{line.cpu_s:5.1f} CPU s  {line.text.partition(FOUND)[2]}" if line in found else line.text)
    early = sum(line.cpu_s <= 60 for line in found)
    print(f"{early} findings within 60 CPU seconds, and {len(found)} within {used.cpu_s:.0f}")


def print_speed(system: str, seed: int, runs: int) -> None:
    code = f"from benchmarks.resting_scripts import play_fresh; play_fresh({system!r}, {seed}, {runs})"
    used = measure([sys.executable, "-c", code], ROOT, os.environ)
    if used.exit_code:
        sys.exit(used.output)
    namespaces = sum(int(line.text) for line in used.lines)
    cpu_s = used.cpu_s - used.lines[0].cpu_s
    print(
        f"{namespaces:,} fresh namespaces in {cpu_s:.1f} CPU seconds: {60 * namespaces / cpu_s:,.0f} a minute"
    )


def play_fresh(system: str, seed: int, runs: int) -> None:
    """Prints 0 after its imports, and then the number of namespaces that each run has compared."""
    space = space_of({"system": system, "seed": seed, "cluster": "local"})
    assert isinstance(space, ServerSpace)
    planner = CommandPlanner(space)
    plans = [planner.plan_at_rest(number).own_plan for number in range(runs)]
    print(0, flush=True)
    for plan in filter(can_rest, plans):
        with closing(RestingNodes(space.definition)) as nodes, TemporaryDirectory() as folder:
            commands = record_of(nodes.play(plan, Path(folder, "run"))).commands
        print(commands.across_fault if commands else 0, flush=True)


if __name__ == "__main__":
    main()
