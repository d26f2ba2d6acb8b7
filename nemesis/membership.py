"""Changes of the cluster's membership. Each injection is one change; the healing makes the first members the
owners again."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.cluster import Evidence, Membership
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.schedule import fault_cycle
from stormcellar.nemesis.targets import Target

ATTEMPT_S_MAX: Final = 10.0


class MembershipChange(msgspec.Struct, frozen=True):
    """The changed node, one of the first members; the cluster chooses the spare."""

    nodes: list[str]


class Attempt(msgspec.Struct, frozen=True):
    """A healing that other faults may prevent. The nemesis cannot heal those for up to `limit_s`."""

    limit_s: float


class MembershipFault(Fault):
    """One node of the target is drawn. A join always adds a spare."""

    name = "membership"
    summary = "add, remove and replace members, or wipe a node's disk; then restore"
    kinds: ClassVar = {
        name: FaultKind(f"member-{name}", Effect.DEGRADED, ("one",))
        for name in ("leave", "join", "replace", "wipe")
    }
    end = "members-restore"
    abilities = (Membership,)
    loses_copies = True
    changes_members = True

    def __init__(self, nodes: Sequence[str], spec: FaultSpec | None = None) -> None:
        super().__init__(nodes, spec)
        if self._spec.kind == "join" and self._spec.target is not None:
            raise ValueError(f"{self._spec}: a join has no target, as it is always a spare that joins")

    def generator(self, interval_s: float, seed: int) -> Generator:
        attempt = Attempt(min(ATTEMPT_S_MAX, 2 * interval_s + 1))
        heal = nemesis_op(self.end, attempt)
        return fault_cycle(interval_s, seed, self.inject, heal)

    async def invoke(self, op: Op, cluster: Membership) -> Evidence:
        if op.f == self.end:
            if op.value is None:
                return await cluster.restore()
            return await cluster.restore(msgspec.convert(op.value, Attempt).limit_s)
        (node,) = msgspec.convert(op.value, MembershipChange).nodes
        match op.f:
            case "member-leave":
                return await cluster.leave(node)
            case "member-join":
                return await cluster.join(cluster.spares[0])
            case "member-replace":
                return await cluster.replace(node, cluster.spares[0])
        return await cluster.wipe(node)

    def inject(self, seed: int) -> Op:
        kind = choice(fork(seed, "kind"), tuple(self._targets))
        return self.draw(self.kinds[kind].f, self._targets[kind], seed)

    def aim(self, f: str, target: Target, seed: int) -> Op:
        return nemesis_op(f, MembershipChange([choice(fork(seed, "node"), target.nodes)]))
