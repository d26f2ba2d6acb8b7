"""What earlier releases had for the search of real servers. Nothing here decides anything any more."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.compat.server_engines import play_isolated
from stormcellar.compat.server_records import Ran
from stormcellar.compat.situations import RACERS, SUBSCRIBERS
from stormcellar.harness.commands.fuzz_servers import finished_search
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.observer import CHECKING, RUNNING, STOPPING, Observer
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.suites import Suite
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.examination import Examination
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.swarm import STALL
from stormcellar.harness.search.phase import Budget, Job
from stormcellar.harness.servers.executors.assignment import Deadline
from stormcellar.harness.servers.executors.single_node.resting import can_rest
from stormcellar.harness.servers.model.result import Timing
from stormcellar.harness.servers.search import ServerSearch
from stormcellar.terminal import Console

OTHER: Final = "other"
BEHIND: Final = "node behind"
FULL_SPEED: Final = "full speed"
LEADING: Final = (
    *(STALL, "partition", "kill", BEHIND, FULL_SPEED),
    *(STALL, OTHER, "pause", BEHIND, "partition"),
    *(OTHER, STALL, "power", BEHIND, OTHER),
)
FAVOURED: Final = {BEHIND: SUBSCRIBERS, FULL_SPEED: RACERS}
AT_PRIMARY: Final = {
    "partition": "partition:isolate@primary",
    **{name: f"{name}:primary" for name in ("kill", "pause", "wipe", "replace")},
}
COMPANIONS: Final = (0, 0, 1, 1, 2)
STALL_INTERVAL_FACTORS: Final = (0.2, 0.4)
BEHIND_INTERVAL_FACTORS: Final = (1.0, 1.5)
OUTAGE_ONE_IN: Final = 4
FULL_SPEED_FACTOR: Final = 5
RESTARTS: Final = ("kill:all", "restart:graceful@all", "power:all")
AMONG_SEVERAL: Final = (
    *("kill:{leader}", "kill:{follower}", "partition:isolate@{leader}", "partition:isolate@{follower}"),
    *("pause:{leader}", "wipe:{follower}"),
)


class FollowUps(Examination):
    """The examination as a phase after the random runs."""

    def __init__(self, runs: ServerSearch) -> None:
        super().__init__(runs, Budget())

    def propose(self) -> Job[Any] | None:
        return self.propose_last()


class Stopwatch(Observer):
    def __init__(self, plan: Plan) -> None:
        self._time_limit_s = plan.time_limit_s
        self._began_s = time.monotonic()
        self._at_s: dict[str, float] = {}

    def phase(self, name: str) -> None:
        self._at_s[name] = time.monotonic()

    def on_op(self, op: Op) -> None:
        if op.process == NEMESIS:
            self._at_s[NEMESIS] = time.monotonic()

    def timing(self) -> Timing:
        end_s = time.monotonic()
        stopping_s = self._at_s.get(STOPPING, self._at_s.get(CHECKING, end_s))
        running_s = self._at_s.get(RUNNING, stopping_s)
        final_s = min(self._at_s.get(NEMESIS, running_s + self._time_limit_s), stopping_s)
        spans = running_s - self._began_s, final_s - running_s, stopping_s - final_s, end_s - stopping_s
        return Timing(*[round(span, 2) for span in spans])


def run_isolated(plan: Plan, definition: Definition, folder: Path) -> Ran:
    ran = play_isolated(ServerCase((plan,)), Deadline(), definition, folder)
    assert isinstance(ran, Ran)
    return ran


def search_servers(
    campaign: Campaign,
    budget: Budget,
    jobs: int | None,
    console: Console,
    publish: Callable[[Suite], None] = lambda suite: None,
) -> str:
    """Searches one deployment, and returns its status. `publish` gets the results for CI."""
    report = finished_search(campaign, budget, jobs, console)
    report.print_findings()
    report.print_outcome()
    publish(report.suite())
    return report.status


def is_at_rest(case: ServerCase, resting: Sequence[Plan]) -> bool:
    """Whether a new case needs no cluster, in a search that has these plans for the single node."""
    return bool(resting) and case.is_plain and can_rest(case.own_plan)
