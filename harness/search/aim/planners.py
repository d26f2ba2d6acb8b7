"""Chooses the planner for a test."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.search.aim.attempts import PARTS
from stormcellar.harness.search.aim.journeys import JourneyPlanner
from stormcellar.harness.search.aim.planner import Allowed, Planner
from stormcellar.harness.search.aim.scenarios import ScenarioPlanner

PLANNERS: Final[Sequence[type[Planner]]] = (JourneyPlanner, ScenarioPlanner)
STEP_FAULTS: Final = ("reset", "kill", "slow", "restart")
THREADS: Final = 3


def planner_for(plan: Plan, definition: Definition, names_faults: bool) -> Planner | None:
    """Returns None if the test has nothing to aim at. `names_faults` says whether the user has chosen the
    plan's faults, so that no others may be used."""
    workload = catalog.assemble(plan, definition).workload
    parts = [part for part in PARTS if part not in definition.skip_aims]
    named = plan.faults if names_faults else STEP_FAULTS
    left_out = {*definition.skip_faults, *catalog.displaced(plan.own_faults)}
    faults = [name for name in STEP_FAULTS if name in named and name not in left_out]
    allowed = Allowed(parts, faults, min(THREADS, plan.concurrency))
    for kind in PLANNERS:
        if (planner := kind.of(workload, plan, allowed)) is not None:
            return planner
    return None
