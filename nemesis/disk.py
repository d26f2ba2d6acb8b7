"""Faults of disks: full, slow, or with single records damaged."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import Disk, Evidence, Rot
from stormcellar.harness.core.interfaces.fault import Effect, HostNeed
from stormcellar.nemesis.amounts import Amount, Measure
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import Target, nodes_of

_OWN_DISK = frozenset({HostNeed.OWN_DISK})


class SlowDisk(Target, frozen=True):
    """The value of `disk-slow`. Without a `delay_ms`, the cluster chooses how slow the disks are."""

    delay_ms: int | None = None


class DiskFault(Fault):
    """With `full`, a node can still use the space that it has already allocated. With `slow`, a node on a
    host that restarts is only slow again once it accepts connections."""

    name = "disk"
    summary = "fill the disks of nodes or slow them down, then undo it"
    kinds: ClassVar = {
        "full": FaultKind("disk-full", Effect.READ_ONLY, ("one", "minority"), _OWN_DISK, exits=True),
        "slow": FaultKind(
            "disk-slow",
            Effect.DEGRADED,
            ("one", "minority", "all"),
            _OWN_DISK | {HostNeed.TRACER},
            Amount((Measure("DELAY_MS", 1, 10_000),)),
        ),
    }
    end = "disk-mend"
    abilities = (Disk,)

    async def invoke(self, op: Op, cluster: Disk) -> Evidence:
        match op.f:
            case "disk-full":
                return await cluster.fill(nodes_of(op))
            case "disk-slow":
                if delay_ms := msgspec.convert(op.value, SlowDisk).delay_ms:
                    return await cluster.slow(nodes_of(op), delay_ms)
                return await cluster.slow(nodes_of(op))
        return await cluster.mend_disks()

    def aim(self, f: str, target: Target, seed: int) -> Op:
        if self._asked:
            return nemesis_op(f, SlowDisk(target.target, target.nodes, int(self._asked[0])))
        return super().aim(f, target, seed)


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
