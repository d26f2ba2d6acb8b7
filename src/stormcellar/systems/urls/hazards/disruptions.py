"""What a plan may do to servers that somebody else runs. A fault that is not listed here may do anything."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.moves import OTHER, ROLES, SAME, Program
from stormcellar.harness.core.plan.plan import KUBERNETES, Plan
from stormcellar.systems.urls.hazards.hazard import Disruption

SPARING: Final = (
    *("partition", "clients", "packets", "reset", "disconnect", "cancel", "slow"),
    *("pause", "program:pause", "program:pause-children"),
)
"""The faults that end no process."""
GRACEFUL: Final = ("restart:graceful",)
"""The faults that wait until a server has shut down. A pod's deletion, eviction or rollout is not among them,
because the kubelet kills the server when the grace period is over."""
SINGLE: Final = (*ROLES, OTHER, "one", "rollout")
"""The targets that are one node at a time."""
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


def disruptions_of(plan: Plan, management: Management, servers: int) -> set[Disruption]:
    disruptions = {Disruption.WRITE}
    if plan.situation:
        for part in plan.program.parts:
            disruptions |= disruptions_of_situation(part, management, servers)
        return disruptions
    disruptions |= _of_faults(plan.fault_specs, management, is_brief=False)
    if Disruption.CRASH in disruptions:  # random faults may overlap in any way
        disruptions.add(Disruption.LOST_MAJORITY)
    return disruptions


def disruptions_of_situation(program: Program, management: Management, servers: int) -> set[Disruption]:
    disruptions = _of_faults([move.fault for move in program.injections], management, not program.held)
    targets = [move.target for move in program.injections if move.relative != SAME]
    members = servers - len(targets) + 1 if set(targets) <= set(SINGLE) else 0  # when the last fault comes
    if (Disruption.CRASH in disruptions and members < 3) or (
        Disruption.RESTART in disruptions and servers == 1
    ):
        disruptions.add(Disruption.LOST_MAJORITY)
    return disruptions


def _of_faults(faults: Sequence[FaultSpec], management: Management, is_brief: bool) -> set[Disruption]:
    disruptions = set()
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
