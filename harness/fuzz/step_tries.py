"""The phase of a search that aims faults at the steps of a database's nodes.

An application's steps belong to a request, and a script can name them. Those of a database mostly belong to
none, and the damage of a failed election only shows in later operations. So each try is a short run with
random operations, and with the fault `step`. It is an ordinary plan, which `harness run` can repeat.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, Final, NamedTuple

from stormcellar.checkers.operations import counted
from stormcellar.harness.aim.databases import Aim, StepPlanner
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.plan_defaults import complete
from stormcellar.harness.fuzz.space import Space
from stormcellar.harness.interfaces.step_failures import OCCASIONS, WATCH
from stormcellar.harness.one_run.trial import Trial, play
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.planning.plan import Plan, PlanError
from stormcellar.harness.search.phase import Budget, Job, Phase, Suspect
from stormcellar.harness.simulator.world.step_faults import StepFaults

PERMITS: Final = {
    "kill": ("crash",),
    "power": ("crash",),
    "partition": ("cut", "loss", "delay"),
    "packets": ("loss", "delay"),
    "reset": ("loss",),
    "slow": ("delay",),
}
"""The harm that a test allows if it allows a fault at any node."""
INTERVAL_S: Final = 2.0
TRY_INTERVALS: Final = 3
"""The length of a try. It leaves time for a second injection, and for operations after each."""
RATE: Final = 15.0
RUN_COST: Final = 4
"""A search with a number of runs makes one try for so many of them."""


class StepTry(NamedTuple):
    aim: Aim
    plan: Plan
    trial: Trial
    seen: Mapping[str, int]


class StepTries(Phase[StepTry]):
    """The phase of a search that plays what a `StepPlanner` asks for. `space` has the test's settings."""

    def __init__(self, space: Space, budget: Budget) -> None:
        super().__init__(budget)
        self._space = space
        allowed = set(space.given.get("faults", space.supported)) if _can_aim(space) else set()
        harm = {each for fault in allowed for each in PERMITS.get(fault, ())}
        self._planner = StepPlanner(harm) if harm else None
        self._fault = "power-step" if "power" in allowed else "step"
        self._covered: set[tuple[str, str]] = set()

    def runs(self) -> float:
        """A search of few runs makes no try, because it would not get beyond watching."""
        return RUN_COST * max(self.spent.jobs, len(OCCASIONS) + 1)

    def propose(self) -> Job[StepTry] | None:
        if self._planner is None or (aim := self._planner.next()) is None:
            return None
        return Job(partial(_play, aim, self._plan_of(aim)))

    def _plan_of(self, aim: Aim) -> Plan:
        given, usual = self._space.given, self._space.usual
        interval_s = usual.fault_interval_s if "fault_interval_s" in self._space.fixed else INTERVAL_S
        brief: dict[str, Any] = {
            "fault_interval_s": interval_s,
            "time_limit_s": interval_s * (2 if aim.failure == WATCH else TRY_INTERVALS),
            "rate": min(usual.rate, RATE),
            "concurrency": 2 * len(usual.clients or usual.nodes),
        }
        if self._space.fixed.isdisjoint(("nodes", "clients", "replication")):
            brief |= {"nodes": usual.nodes[:3], "concurrency": 6}  # where two nodes make a majority
        own = {
            "faults": (f"{self._fault}:{aim}",),
            "seed": usual.seed + self.spent.jobs,
            "accept": (*usual.accept, *self.passed_over),
        }
        return complete({**brief, **given, **own}, (), self._space.definition)

    def observe(self, result: StepTry) -> Suspect | None:
        assert self._planner is not None
        aim, plan, trial, seen = result
        self._planner.learn(aim, seen)
        if trial.status == "valid":  # a try that has missed its step is vacuous
            self._covered.add((aim.failure, aim.step))
        source = f"aimed try {self.spent.jobs:,} found this failure, with {plan.faults[0]}"
        return Suspect(trial, plan, source=source) if trial.is_failure else None

    def progress(self) -> str:
        return f"aimed try {self.spent.jobs + 1:,} at the steps of the nodes"

    def notes(self) -> list[str]:
        if self._planner is None or not (planned := self._planner.planned):
            return []
        return [
            f"the nodes took {counted(len(self._planner.steps), 'distinct step')}, and aimed tries have "
            f"passed {len(self._covered & planned):,} of the {len(planned):,} failures of these"
        ]


def _can_aim(space: Space) -> bool:
    """The statements that an application sends to its database have a planner of their own."""
    usual, definition = space.usual, space.definition
    if "steps" in definition.skip_aims or not {"step", "power-step"}.isdisjoint(definition.skip_faults):
        return False
    if usual.repair != "all" or usual.schedule or usual.min_operations or len(usual.nodes) < 2:
        return False
    if not (space.given.keys() >= {"level", "workload"} or space.must_pass(usual)):
        return False
    try:
        cluster = catalog.assemble(usual, definition).cluster
    except PlanError:  # only another workload, which the random runs choose, fits the system's client
        return False
    system = definition.create_system(usual.system, usual.set)
    return isinstance(cluster, StepFaults) and not getattr(system, "queried", ())


def _play(aim: Aim, plan: Plan, tries: Tries) -> StepTry:
    tries.close()
    pieces = catalog.assemble(plan, tries.definition)
    assert isinstance(pieces.cluster, StepFaults)
    trial = play(plan, pieces)
    return StepTry(aim, plan, trial, pieces.cluster.failpoints.seen if trial.operations else {})
