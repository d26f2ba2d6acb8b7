"""What a plan may do to servers that somebody else runs. A fault that is not listed here may do anything."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.core.plan.plan import KUBERNETES, Plan
from stormcellar.systems.urls.hazards.hazard import Disruption

SPARING: Final = (
    *("partition", "clients", "packets", "reset", "disconnect", "cancel", "slow"),
    *("pause", "program:pause", "program:pause-children"),
)
"""The faults that end no process."""
GRACEFUL: Final = ("restart:graceful", "pod:delete", "pod:evict", "pod:rollout")
"""The faults that let a server shut down."""
WRITES_MIN: Final = 100_000
SITUATION_S: Final = 1800.0
"""A situation ignores the time limit. This is twice as long as a usual drill."""


class Management(NamedTuple):
    """What others may add to our faults. A manager or a liveness probe `may_kill` a server that is only cut
    off or frozen. And if anybody watches the leader, it `may_hand_over` even during a brief restart."""

    may_kill: bool
    may_hand_over: bool


def management_of(plan: Plan) -> Management:
    """As far as the plan shows it. The hosts of systemd's units show more, and a drill examines them."""
    return Management(may_kill=plan.cluster == KUBERNETES, may_hand_over=not plan.units)


def disruptions_of(plan: Plan, management: Management) -> set[Disruption]:
    return {Disruption.WRITE, *_of_faults(plan.fault_specs, plan.program, management)}


def disruptions_of_situation(program: Program, management: Management) -> set[Disruption]:
    return _of_faults([move.fault for move in program.injections], program, management)


def _of_faults(faults: Sequence[FaultSpec], program: Program, management: Management) -> set[Disruption]:
    disruptions = set()
    is_brief = bool(program.injections) and not program.held
    for fault in faults:
        if management.may_hand_over or not is_brief:
            disruptions.add(Disruption.FAILOVER)
        if _is_among(fault, GRACEFUL):
            disruptions.add(Disruption.RESTART)
        elif management.may_kill or not _is_among(fault, SPARING):
            disruptions |= {Disruption.RESTART, Disruption.CRASH}
    return disruptions


def _is_among(fault: FaultSpec, forms: Collection[str]) -> bool:
    return fault.name in forms or f"{fault.name}:{fault.kind}" in forms


def writes_of(plan: Plan) -> int:
    """A generous estimate of the number of writes, for which the servers must have room."""
    duration_s = max(plan.time_limit_s, SITUATION_S) if plan.situation else plan.time_limit_s
    return max(WRITES_MIN, round(plan.rate * duration_s))
