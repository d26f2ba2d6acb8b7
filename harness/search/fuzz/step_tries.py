"""The aimed tries at the steps of a database's nodes: whether a search has any, and with which settings."""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import replace
from typing import Any, Final

from stormcellar.harness.core.interfaces.cluster import FailsSteps
from stormcellar.harness.core.interfaces.step_failures import OCCASIONS
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.search.aim.attempts import PARTS
from stormcellar.harness.search.aim.databases import DatabasePlanner
from stormcellar.harness.search.aim.planner import Allowed
from stormcellar.harness.search.aim.search import AimedTries
from stormcellar.harness.search.fuzz.rules import conflicts, yielded
from stormcellar.harness.search.fuzz.space import Space
from stormcellar.harness.search.phase import Budget

INTERVAL_S: Final = 2.0
TRY_INTERVALS: Final = 3
"""The length of a try. It leaves time for a second injection, and for operations after each."""
RATE: Final = 15.0


def step_tries(space: Space, budget: Budget, done: Collection[str] = ()) -> AimedTries | None:
    """Returns None if there is nothing to aim at, or if the search has so few runs that it would hardly get
    beyond watching. `done` is as for `AimedTries`."""
    if budget.runs is not None:
        tries = math.ceil(budget.runs * space.tries_per_run)
        if tries <= len(OCCASIONS) + 1:
            return None
        budget = replace(budget, runs=tries)
    if not _allows_tries(space):
        return None
    plan, definition = _brief_plan(space), space.definition
    if plan is None:
        return None
    try:
        pieces = catalog.assemble(plan, definition)
    except PlanError:  # only another workload, which the random runs choose, fits the system's client
        return None
    if not isinstance(pieces.cluster, FailsSteps):
        return None
    parts = [part for part in PARTS if part not in definition.skip_aims]
    allowed = Allowed(parts, space.given.get("faults", space.supported), plan.concurrency)
    planner = DatabasePlanner.of(pieces.workload, plan, allowed)
    return None if planner is None else AimedTries(plan, planner, budget, done)


def _allows_tries(space: Space) -> bool:
    usual, definition = space.usual, space.definition
    if not {"step", "power-step"}.isdisjoint(definition.skip_faults):
        return False
    if usual.repair != "all" or usual.schedule or usual.min_operations:
        return False
    return space.has_peers and space.needs_aimed_tries


def _brief_plan(space: Space) -> Plan | None:
    """Returns None if a short run of the usual workload cannot keep the rules of the search."""
    usual = space.usual
    interval_s = usual.fault_interval_s if "fault_interval_s" in space.fixed else INTERVAL_S
    brief: dict[str, Any] = {
        "fault_interval_s": interval_s,
        "time_limit_s": interval_s * TRY_INTERVALS,
        "rate": min(usual.rate, RATE),
        "concurrency": 2 * len(usual.clients or usual.nodes),
    }
    if space.fixed.isdisjoint(("nodes", "clients", "replication")):
        brief |= {"nodes": usual.nodes[:3], "concurrency": 6}  # where two nodes make a majority
    if "concurrency" in space.fixed:
        brief["concurrency"] = min(brief["concurrency"], usual.concurrency)
    settings = {**brief, **space.given, "faults": (), "seed": usual.seed}
    rules, chosen = space.rules(), {*brief, "workload", "level"} - space.given.keys()
    plan = yielded(rules, complete(settings, (), space.definition), chosen)
    return None if conflicts(rules, plan, chosen) else plan
