"""Disks that stall, followed by a power failure of their nodes.

A node that speaks about data before it has synced them only lies for a millisecond, and other replicas
usually make up for it. A stall stretches that moment at several nodes at once, so that whatever they have
said meanwhile turns out to be false.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import choice, fork, log_uniform
from stormcellar.harness.core.interfaces.cluster import Cluster, DiskStall, Evidence, Power, StallsDisks
from stormcellar.harness.core.interfaces.fault import Effect, HostNeed, RequestedFault, Trait
from stormcellar.nemesis.amounts import Amount, Measure, asked_or
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import SIZES, Target

STALLS_MS: Final = (2, 40)
"""The range of a stall that the user has not set. In the simulator, it leaves time for a few messages."""
TARGETS: Final = ("all", "all", "majority", "majority", "majority", "one")
SPARED_SYNCS: Final = (0, 0, 1, 1, 2)
"""A leader usually syncs first, and only then asks its followers. A stall that always began between two
operations would never get as far as them."""
DURATION: Final = Amount((Measure("DURATION_MS", 1, 10_000),))
NEEDS: Final = frozenset({HostNeed.OWN_DISK, HostNeed.TRACER})
ISOLATING: Final = "power-stall-isolate"


class PowerStallFault(Fault):
    """Each injection is one stall, so the ledger lists them all, and shrinking can drop any of them.

    Up to two syncs may still finish before a stall begins, because a leader usually syncs before it asks its
    followers. On hosts, writes with `O_DIRECT`, `O_SYNC` or io_uring are not held."""

    name = "power-stall"
    summary = (
        "stall the disks of nodes while they keep talking, then cut their power and restart them at once"
    )
    kinds: ClassVar = {
        "restart": FaultKind("power-stall", Effect.DEGRADED, TARGETS, NEEDS, DURATION),
        "isolate": FaultKind(ISOLATING, Effect.DEGRADED, TARGETS, NEEDS | {HostNeed.IPTABLES}, DURATION),
    }
    end = "power-stall-end"
    abilities = (StallsDisks, Power)
    crashes = True
    own_trait = Trait.RESTARTS
    needs_fresh_keys = True
    _stalls_ms = STALLS_MS

    @classmethod
    def applies(cls, cluster: object) -> bool:
        """A search only chooses it for databases, and decides that itself."""
        return False

    @property
    def requested(self) -> RequestedFault:
        return super().requested._replace(awaits_sync=True)

    def adapt(self, cluster: Cluster) -> None:
        self._stalls_ms = getattr(cluster, "usual_stalls_ms", STALLS_MS)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        stall_ms = round(asked_or(log_uniform(fork(seed, "duration"), *self._stalls_ms), self._asked))
        spared = choice(fork(seed, "spared"), SPARED_SYNCS)
        isolated = self._witnesses(target.nodes, fork(seed, "isolated")) if f == ISOLATING else []
        return nemesis_op(f, DiskStall(target.target, target.nodes, stall_ms, spared, isolated))

    def _witnesses(self, stalled: Sequence[str], seed: int) -> list[str]:
        """The nodes that may still know what the stalled ones have lost. If they are too many for the rest to
        continue without them, or if there are none, one node stands for them."""
        others = [node for node in self._nodes if node not in stalled]
        if 0 < len(others) <= SIZES["minority"](len(self._nodes)):
            return others
        return [choice(seed, others or self._nodes)]

    async def invoke(self, op: Op, cluster: StallsDisks) -> Evidence:
        if op.f == self.end:
            return await cluster.end_step_faults()
        return await cluster.stall_disks(msgspec.convert(op.value, DiskStall))
