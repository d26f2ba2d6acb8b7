"""The failure of one step of a node: a message to another node, or a sync of its disk."""

from __future__ import annotations

from functools import partial
from typing import Any, ClassVar, Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import choice
from stormcellar.harness.core.interfaces.cluster import (
    Cluster,
    ClusterError,
    Evidence,
    Failpoint,
    FailsSteps,
    Power,
    StepFailure,
)
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec, RequestedFault
from stormcellar.harness.core.interfaces.step_failures import FAILURES, OCCASIONS, WATCH, failures_of
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.schedule import fault_cycle

WAIT_MAX_S: Final = 20.0


class StepFault(Fault):
    """`step:FAILURE=STEP@OCCASION`. Without a step, each injection chooses among those seen so far. The
    occasion may itself be the failure of a step."""

    name = "step"
    summary = "lose or hold one message between nodes, or crash a node right at one message or sync"
    kinds: ClassVar = dict.fromkeys((*FAILURES, WATCH), FaultKind("step", Effect.DEGRADED))
    end = "step-end"
    abilities: ClassVar[tuple[type, ...]] = (FailsSteps,)
    crashes = True

    def _parse(self, spec: FaultSpec) -> dict[str, tuple[str, ...]]:
        _failure(spec, 0)
        return {}

    @classmethod
    def applies(cls, cluster: Cluster) -> bool:
        """A search aims this fault, instead of leaving it to chance."""
        return False

    @property
    def requested(self) -> RequestedFault:
        asked = _failure(self._spec, 0)
        harms = [OCCASIONS[asked.after], *(FAILURES[point.failure] for point in asked.failpoints)]
        return super().requested._replace(
            crashes=not self._spec.kind or any("crash" in harm for harm in harms)
        )

    def generator(self, interval_s: float, seed: int) -> Generator:
        inject = partial(self.inject, wait_s=min(interval_s, WAIT_MAX_S))
        return fault_cycle(interval_s, seed, inject, self.healing())

    def inject(self, seed: int, wait_s: float = WAIT_MAX_S) -> Op:
        is_open = self._spec.kind != WATCH and not self._spec.amount
        value = {"at": self._spec.choice or "", "wait_s": wait_s}
        return nemesis_op(self.name, value | {"seed": seed} if is_open else value)

    async def aimed(self, op: Op, cluster: Any) -> Op:
        if op.f == self.end or "seed" not in op.value:
            return op
        spec, possible = self._spec_of(op), []
        for step in cluster.step_names():
            failures = [failure for failure in failures_of(step) if spec.kind in ("", failure)]
            possible += [spec._replace(kind=failure, amount=step).choice for failure in failures]
        if not possible:
            raise ClusterError("the nodes have taken no such step yet")
        return replace(op, value={"at": choice(op.value["seed"], possible), "wait_s": op.value["wait_s"]})

    async def invoke(self, op: Op, cluster: FailsSteps) -> Evidence:
        if op.f == self.end:
            return await cluster.end_step_faults()
        asked = _failure(self._spec_of(op), msgspec.convert(op.value["wait_s"], float))
        return await cluster.fail_steps(asked, Power in self.abilities)

    def _spec_of(self, op: Op) -> FaultSpec:
        return FaultSpec.parse(f"{self.name}:{op.value['at']}")


class PowerStepFault(StepFault):
    name = "power-step"
    summary = "the same as step, but a crash also loses all that is not synced"
    kinds: ClassVar = dict.fromkeys((*FAILURES, WATCH), FaultKind("power-step", Effect.DEGRADED))
    end = "power-step-end"
    abilities = (FailsSteps, Power)


def _failure(spec: FaultSpec, wait_s: float) -> StepFailure:
    """Raises ValueError."""
    if spec.choice is None:
        return StepFailure((), "", wait_s)
    parts = spec.choice.split("@")
    after = parts.pop() if len(parts) > 1 and parts[-1] in OCCASIONS else ""
    if parts == [WATCH]:
        return StepFailure((), after, wait_s)
    failpoints = [Failpoint(*part.partition("=")[::2]) for part in parts]
    for position, (failure, step) in enumerate(failpoints):
        if position and not step:
            raise ValueError(f"{spec}: after @ comes {', '.join(filter(None, OCCASIONS))}, or FAILURE=STEP")
        if failure not in failures_of(step):
            raise ValueError(f"{spec}: the failure must be {', '.join(failures_of(step))}")
    return StepFailure(tuple(reversed(failpoints)), after, wait_s)
