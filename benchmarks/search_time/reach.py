"""Counts the cases that a strategy plans until it gets to that of a known bug. No server is started.

Each case stays under way, so the planner takes its situations as tried. The counts therefore have no noise,
but they leave out the rounds with a failpoint, and the bugs that need one.
"""

from __future__ import annotations

import dataclasses
import json
import subprocess
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

from rich.table import Table

from benchmarks.search_time.checkout import Checkout
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.strategies.commands.strategy import CommandStrategy
from stormcellar.harness.servers.strategies.rounds.strategy import RoundStrategy
from stormcellar.harness.servers.strategies.strategy import SearchContext, Strategy, Turn

SEEDS: Final = range(1000, 21000, 1000)
ROUNDS_MAX: Final = 100
"""A bug whose case has not come by then counts as this many."""
RAFT: Final = {"system": "benchmarks.planted.raft:Raft"}


class Bug(NamedTuple):
    """The options of its search, the strategy that can find it, and whether a round may show it."""

    given: Mapping[str, Any]
    strategy: type[Strategy]
    is_its_case: Callable[[Plan], bool]


def _injects(plan: Plan, name: str, target: str) -> bool:
    moves = [move for move in plan.program.injections if move.fault.name == name]
    return any((move.relative or move.fault.kind) == target for move in moves)


def _rewrites_as_commands(plan: Plan) -> bool:
    return "aof_preamble=false" in plan.set and any(fault.startswith("rewrite-log") for fault in plan.faults)


BUGS: Final = {
    "PAUSED_LEADER": Bug(RAFT, RoundStrategy, lambda plan: _injects(plan, "pause", "primary")),
    "WIPED_VOTER": Bug(RAFT, RoundStrategy, lambda plan: _injects(plan, "wipe", "other")),
    "etcd-18667": Bug(
        {"system": "etcd"},
        RoundStrategy,
        lambda plan: plan.workload == "watch" and "past-reads" in plan.behaviours,
    ),
    "redis-14794": Bug({"system": "redis"}, CommandStrategy, _rewrites_as_commands),
}


def strategy_for(kind: type[Strategy], given: Mapping[str, Any], folder: Path) -> Strategy:
    """It leaves out the fault that many kernels lack, so that all machines get the same plans."""
    definition = dataclasses.replace(NAMES_ONLY, skip_faults=("packets:delay",))
    space, journal = space_of({"cluster": "netns", **given}, definition), Journal(folder)
    assert isinstance(space, ServerSpace)
    journal.coverage.reads_clock = True
    return kind(SearchContext(space, journal))


def rounds_until(name: str, seed: int) -> int:
    """The number of rounds up to and including the first that may show this bug."""
    bug, rounds = BUGS[name], 0
    with TemporaryDirectory() as folder:
        strategy = strategy_for(bug.strategy, {**bug.given, "seed": seed}, Path(folder))
        while rounds < ROUNDS_MAX and (proposal := strategy.propose(Turn(strategy.shares[0]))):
            for plan in proposal.case.plans:
                rounds += 1
                if bug.is_its_case(plan):
                    return min(rounds, ROUNDS_MAX)
    return ROUNDS_MAX


def table(checkouts: Sequence[Checkout], rows: Collection[str], seeds: int | None) -> Table:
    title = "Rounds until the case of a bug is planned: median (fewest to most)"
    result = Table("bug", *[checkout.name for checkout in checkouts], title=title)
    for name in [name for name in BUGS if name in rows]:
        counts = [_counts_of(checkout, name, SEEDS[:seeds]) for checkout in checkouts]
        result.add_row(name, *[f"{median(each):g} ({min(each)} to {max(each)})" for each in counts])
    return result


def _counts_of(checkout: Checkout, name: str, seeds: Sequence[int]) -> list[int]:
    words = checkout.module("reach", name, *map(str, seeds))
    counts: list[int] = json.loads(subprocess.check_output(words, env=checkout.environment))
    return counts


if __name__ == "__main__":
    print(json.dumps([rounds_until(sys.argv[1], int(seed)) for seed in sys.argv[2:]]))
