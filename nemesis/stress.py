"""Processor and memory stress on hosts."""

from __future__ import annotations

from typing import ClassVar, Final

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.seeded import choice, fork
from stormcellar.harness.core.interfaces.cluster import Evidence, Stress
from stormcellar.harness.core.interfaces.fault import Effect
from stormcellar.nemesis.amounts import FRACTION, asked_or
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import Target, nodes_of

TARGETS: Final = ("one", "minority", "majority", "all")
FRACTIONS: Final = (0.5, 0.75, 0.9)
"""Of the available memory, the part that is taken."""


class MemoryStress(Target, frozen=True):
    fraction: float


class StressFault(Fault):
    """The kind `memory` leaves a reserve, and respects the limits of control groups. If memory runs out
    anyway, the kernel kills the fault's own processes first."""

    name = "stress"
    summary = "keep every processor busy, or take most of the memory, then release them"
    kinds: ClassVar = {
        "cpu": FaultKind("stress-cpu", Effect.DEGRADED, TARGETS),
        "memory": FaultKind("stress-memory", Effect.DEGRADED, TARGETS, amount=FRACTION),
    }
    end = "stress-end"
    abilities = (Stress,)

    async def invoke(self, op: Op, cluster: Stress) -> Evidence:
        match op.f:
            case "stress-cpu":
                return await cluster.burn_cpu(nodes_of(op))
            case "stress-memory":
                return await cluster.hog_memory(
                    nodes_of(op), msgspec.convert(op.value, MemoryStress).fraction
                )
        return await cluster.relax()

    def aim(self, f: str, target: Target, seed: int) -> Op:
        if f == "stress-cpu":
            return super().aim(f, target, seed)
        fraction = asked_or(choice(fork(seed, "fraction"), FRACTIONS), self._asked)
        return nemesis_op(f, MemoryStress(target.target, target.nodes, fraction))
