"""Makes a `Fault` of a method that a `Database` or a `Scenario` has marked with `@fault`."""

from __future__ import annotations

from typing import ClassVar, Final

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import Cluster, ControlsNodes, Evidence, OwnFaults
from stormcellar.harness.core.interfaces.fault import Effect, OwnFault, Trait
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.nemesis.base import Fault, FaultKind
from stormcellar.nemesis.targets import nodes_of

NO_CONTROL: Final = "its parameter node_control needs real nodes, as on the cluster local"


def fault_of(own: OwnFault, workload: Workload | None) -> type[Fault]:
    """`workload` has the scenario, and is only needed to carry the fault out. Nothing is known of what the
    method does, so no operation is expected to succeed while it is in force."""
    effect = Effect.DEGRADED if own.undo or own.controls_nodes else Effect.BRIEF
    words = f"under {own.name}" if own.undo else None

    class Declared(Fault):
        name = own.name
        summary = f"calls {own.method}"
        kinds: ClassVar = {"": FaultKind(own.injection, effect, ("one",), words=words, exits=own.exits)}
        own_trait = Trait.TASK
        end = own.healing
        abilities = (OwnFaults, ControlsNodes) if own.controls_nodes else (OwnFaults,)

        @classmethod
        def why_unsupported(cls, cluster: Cluster) -> str:
            return NO_CONTROL if own.controls_nodes and not isinstance(cluster, ControlsNodes) else ""

        async def invoke(self, op: Op, cluster: OwnFaults) -> Evidence:
            return await cluster.own_fault(own, None if op.f == self.end else nodes_of(op), workload)

    return Declared
