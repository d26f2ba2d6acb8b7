"""Faults of disks: full, slow, or with single records damaged."""

from __future__ import annotations

from typing import ClassVar

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import Disk, Evidence, Rot
from stormcellar.harness.core.interfaces.fault import Effect, HostNeed
from stormcellar.nemesis.base import Fault, FaultKind
from stormcellar.nemesis.targets import nodes_of

_OWN_DISK = frozenset({HostNeed.OWN_DISK})


class DiskFault(Fault):
    """With `full`, a node can still use the space that it has already allocated. With `slow`, a node on a
    host that restarts is only slow again once it accepts connections."""

    name = "disk"
    summary = "fill the disks of nodes or slow them down, then undo it"
    kinds: ClassVar = {
        "full": FaultKind("disk-full", Effect.READ_ONLY, ("one", "minority"), _OWN_DISK, exits=True),
        "slow": FaultKind(
            "disk-slow", Effect.DEGRADED, ("one", "minority", "all"), _OWN_DISK | {HostNeed.TRACER}
        ),
    }
    end = "disk-mend"
    abilities = (Disk,)

    async def invoke(self, op: Op, cluster: Disk) -> Evidence:
        match op.f:
            case "disk-full":
                return await cluster.fill(nodes_of(op))
            case "disk-slow":
                return await cluster.slow(nodes_of(op))
        return await cluster.mend_disks()


class RotFault(Fault):
    """The cluster leaves one undamaged copy of every record, whichever nodes are affected."""

    name = "rot"
    summary = "damage one copy of some records on disk, other keys each time, and check their repair"
    kinds: ClassVar = {"": FaultKind("rot", Effect.COPY_LOST, ("one", "majority"))}
    end = "rot-survey"
    abilities = (Rot,)
    loses_copies = True

    async def invoke(self, op: Op, cluster: Rot) -> Evidence:
        return await (cluster.survey() if op.f == self.end else cluster.rot(nodes_of(op)))
