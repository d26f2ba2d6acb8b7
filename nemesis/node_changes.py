"""What an operator does to the nodes of a described database: a new disk, a new member, or a new release.

Such a change has several steps, and other faults may keep it from completing. So a healing during the run
is only an attempt, and the last one comes when all other faults are healed.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import ClassVar, Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import fork, shuffled
from stormcellar.harness.core.interfaces.cluster import ChangesNodes, Cluster, Evidence
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec, Trait
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.membership import ATTEMPT_S_MAX, Attempt
from stormcellar.nemesis.schedule import fault_cycle
from stormcellar.nemesis.targets import ALL_WITH, SIZES, Target, nodes_of

BRIEF_ATTEMPT_S: Final = 0.5
ELSEWHERE: Final = (
    "it needs nodes whose programs and data directories the run has set up itself, in real time; use the "
    "cluster local, netns, vagrant or ssh"
)


class NodeChange(Fault):
    abilities = (ChangesNodes,)
    needs_fresh_keys = True

    @classmethod
    def supported(cls, cluster: Cluster) -> bool:
        return not cls.why_unsupported(cluster)

    @classmethod
    def why_unsupported(cls, cluster: Cluster) -> str:
        return cluster.node_changes().why_not(cls.name) if isinstance(cluster, ChangesNodes) else ELSEWHERE

    def generator(self, interval_s: float, seed: int) -> Generator:
        attempt = Attempt(min(ATTEMPT_S_MAX, 2 * interval_s + 1))
        return fault_cycle(interval_s, seed, self.inject, nemesis_op(self.end, attempt))

    def attempt(self) -> Op:
        return nemesis_op(self.end, Attempt(BRIEF_ATTEMPT_S))

    def as_attempt(self, op: Op) -> Op:
        """Makes a healing in a user's schedule an attempt, because other faults may still be in force."""
        if op.f != self.end or op.value is not None:
            return op
        return replace(op, value=nemesis_op(self.end, Attempt(ATTEMPT_S_MAX)).value)

    async def invoke(self, op: Op, cluster: ChangesNodes) -> Evidence:
        if op.f != self.end:
            kind = next(name for name, kind in self.kinds.items() if kind.f == op.f)
            return await cluster.node_changes().begin(self.name, kind, nodes_of(op))
        limit_s = None if op.value is None else msgspec.convert(op.value, Attempt).limit_s
        return await cluster.node_changes().finish(self.name, limit_s)


class DataLoss(NodeChange):
    """It affects one node at a time, because no system survives the loss of all its replicas."""

    own_trait = Trait.LOSES_DATA

    def __init__(self, nodes: Sequence[str], spec: FaultSpec | None = None) -> None:
        super().__init__(nodes, spec)
        (self.target,) = self._targets[""]
        if _may_be_several(self.target, self.roles):
            raise ValueError(
                f"{self._spec}: it affects one node at a time, so the target must be one, a name or a role"
            )


class WipeFault(DataLoss):
    """Deletes the data of one node of at least two. Links in its data directory are removed but never
    followed. It spares the nodes for which the description's `why_no_rejoin` gives a reason."""

    name = "wipe"
    summary = "kill a node of a described database and delete its data; then let it rejoin"
    kinds: ClassVar = {"": FaultKind("wipe-node", Effect.DEGRADED, ("one",))}
    end = "wipe-end"
    crashes = True


class ReplaceFault(DataLoss):
    """Expels a running member. For another second, that node keeps getting requests, because a removed member
    must cope with them. Only then is it stopped and wiped."""

    name = "replace"
    summary = "remove a member of a described database; then add an empty one in its place"
    kinds: ClassVar = {"": FaultKind("replace-node", Effect.DEGRADED, ("one",))}
    end = "replace-end"


class UpgradeFault(NodeChange):
    """The injection leaves the cluster with mixed releases, and the healing makes them uniform again. Many
    systems cannot go back, so `upgrade` without a kind only goes forward.

    At the first release, `back` gives the target the second one, and the healing rolls it back. An upgrade
    only takes effect if a request succeeds while two releases are running. Those of a node's `files` that
    differ between the releases are written again."""

    name = "upgrade"
    summary = "move the nodes of a described database to its next release, or back, one after the other"
    kinds: ClassVar = {
        kind: FaultKind(f"upgrade-{kind}", Effect.DEGRADED, ("one", "minority", "majority"))
        for kind in ("forward", "back")
    }
    end = "upgrade-end"
    own_trait = Trait.UPGRADES

    def __init__(self, nodes: Sequence[str], spec: FaultSpec | None = None) -> None:
        super().__init__(nodes, spec if spec and spec.kind is not None else FaultSpec(self.name, "forward"))

    def aim(self, f: str, target: Target, seed: int) -> Op:
        return super().aim(f, Target(target.target, shuffled(fork(seed, "order"), target.nodes)), seed)


NODE_CHANGES: Final[dict[str, type[Fault]]] = {
    fault.name: fault for fault in (WipeFault, ReplaceFault, UpgradeFault)
}
"""By name. They are not among `FAULTS`, because a fault of the user's own may have one of these names, and
then takes its place."""


def _may_be_several(target: str, roles: Collection[str]) -> bool:
    if target in roles:
        return target.startswith(ALL_WITH)
    return "+" in target or (target in SIZES and target != "one")
