"""The fault `pod`: what happens to a pod on Kubernetes in everyday operation."""

from __future__ import annotations

from typing import ClassVar

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import (
    POD_FAULTS,
    ROLLOUT,
    Cluster,
    Evidence,
    ReplacesPods,
    part_of,
)
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec
from stormcellar.nemesis.base import Fault, FaultKind
from stormcellar.nemesis.targets import Target, nodes_of


class PodFault(Fault):
    """The controller replaces each pod at once, so the healing only waits for the successors."""

    name = "pod"
    summary = "delete a pod on Kubernetes gracefully or by force, evict it, or roll out a restart"
    kinds: ClassVar = {
        kind: FaultKind(f"pod-{kind}", Effect.BRIEF, ("all",))
        if kind == ROLLOUT
        else FaultKind(f"pod-{kind}", Effect.DOWN, ("one",))
        for kind in POD_FAULTS
    }
    end = "pod-end"
    abilities = (ReplacesPods,)
    restarts_nodes = True

    def _parse(self, spec: FaultSpec) -> dict[str, tuple[str, ...]]:
        """A deletion by force can let two servers write to one volume, so the user has to name that kind."""
        targets = super()._parse(spec)
        if spec.kind is None:
            del targets["force"]
        return targets

    @classmethod
    def why_unsupported(cls, cluster: Cluster) -> str:
        return "" if cls.supported(cluster) else "it is only for --cluster kubernetes"

    def adapt(self, cluster: Cluster) -> None:
        """Raises ValueError for a kind that these pods do not allow."""
        if self._targets.get(ROLLOUT, ("all",)) != ("all",):
            raise ValueError(f"{self._spec}: a rollout restarts all pods, so leave out the target")
        for kind, why in part_of(cluster, ReplacesPods).refusals.items():
            if kind in self._targets:
                raise ValueError(f"pod:{kind} does not work here: {why}")

    def aim(self, f: str, target: Target, seed: int) -> Op:
        """A rollout also restarts the pods that are not up."""
        is_rollout = f == self.kinds[ROLLOUT].f
        return super().aim(f, Target("all", list(self._nodes)) if is_rollout else target, seed)

    async def invoke(self, op: Op, cluster: ReplacesPods) -> Evidence:
        if op.f == self.end:
            return await cluster.await_pods(nodes_of(op))
        kind = op.f.removeprefix("pod-")
        return await (cluster.roll_out() if kind == ROLLOUT else cluster.remove_pods(kind, nodes_of(op)))
