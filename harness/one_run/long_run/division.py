"""Decides whether a run is played in rounds, and gives each round its plan."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from stormcellar.harness.core.generators.seeded import fork
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import ROUNDS_MAX, SEARCHED, Plan, PlanError
from stormcellar.harness.one_run.analysis.stopping import can_stop_early, stream_of
from stormcellar.harness.one_run.assembly import catalog

ORDINARY_S: Final = 600.0
"""A longer run always has rounds."""
ROUND_S: Final = 60.0
ROUND_MIN_S: Final = 5.0
OPERATIONS_MIN: Final = 300
"""At a low rate, a round waits for this many, so that each kind of operation gets its turn."""


@dataclass(frozen=True)
class Division:
    """The run of this `plan` is played in rounds, each of which has clients and faults for `round_s`."""

    plan: Plan
    workload: Workload
    round_s: float

    def is_over(self, rounds: int, elapsed_s: float, operations: int) -> bool:
        has_had_time = max(elapsed_s, rounds * self.round_s) >= self.plan.time_limit_s
        return has_had_time and operations >= self.plan.min_operations

    def plan_of(self, number: int, operations: int) -> Plan:
        """The plan of the round that follows so many operations. The first round has the keys of an ordinary
        run, and the preloaded ones."""
        plan, missing = self.plan, max(0, self.plan.min_operations - operations)
        rounds_left = math.ceil(missing / self.workload.operations_per_round)
        of_round = replace(
            plan,
            round=number if number > 1 else 0,
            seed=fork(plan.seed, f"round {number}") % 2**32,
            time_limit_s=self.round_s,
            min_operations=math.ceil(missing / rounds_left) if missing else 0,
            preload_keys=plan.preload_keys if number == 1 else 0,
            value_size=plan.value_size if number == 1 or self.workload.value_size else 0,
            stop_on_violation=plan.stop_on_violation and stream_of(plan, self.workload) is not None,
            round_time_s=0.0,
        )
        return replace(of_round, one_history=_is_long(of_round, self.workload))


@dataclass(frozen=True)
class OneHistory:
    """The run has no rounds. If its user would expect some, the `note` says why."""

    note: str = ""


def divide(plan: Plan, workload: Workload) -> Division | OneHistory:
    """Raises `PlanError` for an option that needs rounds where they cannot work."""
    obstacle = _obstacle(plan, workload)
    if plan.round_time_s and obstacle:
        raise PlanError(f"--round-time: this run cannot have rounds, because {obstacle}; leave it out")
    needs_rounds = plan.stop_on_violation and not can_stop_early(plan, workload)
    if needs_rounds and obstacle:
        raise PlanError(
            f"--stop-on-violation: {plan.workload} at level {plan.level} is only judged after its final "
            f"reads, and this run cannot have rounds, because {obstacle}; leave it out"
        )
    if plan.one_history or plan.cluster in SEARCHED:
        return OneHistory()
    if not (plan.round_time_s or needs_rounds or _is_long(plan, workload)):
        return OneHistory()
    if obstacle:
        return OneHistory(f"this run is one history, which stays in the memory, because {obstacle}")
    round_s = min(plan.round_time_s or _usual_round_s(plan, workload), plan.time_limit_s)
    if round_s == plan.time_limit_s and plan.min_operations <= workload.operations_per_round:
        return OneHistory()
    return Division(plan, workload, round_s)


def _is_long(plan: Plan, workload: Workload) -> bool:
    return plan.min_operations > 2 * workload.operations_per_round or plan.time_limit_s > ORDINARY_S


def _usual_round_s(plan: Plan, workload: Workload) -> float:
    """A round is never so short that the faults would have to come more often than the user has asked. The
    rounds fill the time limit, so that the last one does not exceed it."""
    least_s = max(
        min(ROUND_S, workload.operations_per_round / plan.rate),
        ROUND_MIN_S,
        OPERATIONS_MIN / plan.rate,
        2 * plan.fault_interval_s if plan.faults else 0,
        plan.time_limit_s / ROUNDS_MAX,
    )
    return plan.time_limit_s / max(1, math.floor(round(plan.time_limit_s / least_s, 6)))


def _obstacle(plan: Plan, workload: Workload) -> str:
    """Why the run cannot be played in rounds, or an empty string if it can."""
    if plan.cluster in SEARCHED:
        return f"the cluster {plan.cluster} is simulated"
    if plan.one_history:
        return "it has --one-history"
    if plan.outage_limit_s:
        return "--outage-limit would miss an outage between two rounds"
    if ":" in plan.workload:
        return "your own workload may need the same keys throughout"
    if plan.objects:
        return "it was given Python objects instead of names such as MODULE:CLASS"
    if not workload.renews_keys:
        return f"the workload {plan.workload} always uses the same keys"
    if plan.namespaces or plan.workload == DUMPS:
        return "its commands would run out of namespaces"
    for option, is_given in (
        ("--schedule", plan.schedule),
        ("--round", plan.round),
        ("--traces", plan.traces),
    ):
        if is_given:
            return f"it has {option}"
    if lasting := catalog.irreversible_faults(plan):
        return f"the fault {lasting[0]} changes the cluster for good"
    return ""
