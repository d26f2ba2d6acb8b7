"""The failure of one step of a node: a simulated message or sync, or a real file call or log line."""

from __future__ import annotations

from functools import partial
from typing import Any, ClassVar, Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import choice
from stormcellar.harness.core.interfaces.cluster import (
    ArmsSteps,
    Cluster,
    ClusterError,
    Evidence,
    Failpoint,
    FailsSteps,
    Power,
    StepFailure,
)
from stormcellar.harness.core.interfaces.fault import (
    ASKED,
    Effect,
    FaultSpec,
    HostNeed,
    RequestedFault,
    Trait,
)
from stormcellar.harness.core.interfaces.step_failures import (
    COSTLY_STEPS,
    ERRORS,
    FAILURES,
    MAY_END_NODE,
    OCCASIONS,
    REAL_FAILURES,
    REAL_STEPS,
    WATCH,
    WATCH_ALL,
    failures_of,
    real_failures_of,
)
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.schedule import fault_cycle

WAIT_MAX_S: Final = 20.0
HARMS: Final = FAILURES | REAL_FAILURES
NEEDS: Final = frozenset({HostNeed.TRACER})


class StepFault(Fault):
    """`step:FAILURE=STEP@OCCASION`. Without a step, each injection chooses among those seen so far. The
    occasion may itself be the failure of a step.

    Each write to a socket counts as one message, so a write with several messages has the name of the first.
    On real servers, one injection hits one thread in the whole cluster, and the time of a hold does not count
    against a node's start or its recovery. Only calls below the node's own directory return errors."""

    name = "step"
    summary = "crash a node right at one message, file call or log line, or hold or lose only that step"
    kinds: ClassVar = dict.fromkeys((*HARMS, WATCH), FaultKind("step", Effect.DEGRADED, needs=NEEDS))
    end = "step-end"
    abilities: ClassVar[tuple[type, ...]] = (FailsSteps,)
    crashes = True
    own_trait = Trait.RESTARTS

    @classmethod
    def with_target(cls, spec: FaultSpec, target: str) -> None:
        """It strikes whichever node gets to its step."""

    def _parse(self, spec: FaultSpec) -> dict[str, tuple[str, ...]]:
        for failure, _ in _failure(spec, 0).failpoints:
            if failure in MAY_END_NODE and Power in self.abilities:
                raise ValueError(f"{spec}: {failure} cuts no power, so write step:{failure}")
        return {}

    @classmethod
    def needs_of(cls, spec: FaultSpec) -> frozenset[HostNeed]:
        needs = cls.needs(spec.kind) | ({HostNeed.IPTABLES} if isolates(spec) else set())
        return needs | {HostNeed.ALL_CALLS} if _needs_all_calls(spec) else needs

    @classmethod
    def supported(cls, cluster: Cluster) -> bool:
        has_power = Power not in cls.abilities or isinstance(cluster, Power)
        return has_power and isinstance(cluster, FailsSteps | ArmsSteps)

    def adapt(self, cluster: Cluster) -> None:
        """Raises ValueError for a failure or a step that only another kind of cluster has."""
        is_real = isinstance(cluster, ArmsSteps)
        for failure, step in _failure(self._spec, 0).failpoints:
            possible = _failures_at(cluster, step)
            if failure not in possible:
                raise ValueError(
                    f"{self._spec}: on the cluster {cluster.name}, the failure must be {', '.join(possible)}"
                )
            if is_real and step and not step.startswith(REAL_STEPS):
                raise ValueError(
                    f"{self._spec}: the cluster {cluster.name} sees no messages, so the step must begin with "
                    f"one of {' '.join(REAL_STEPS)} ({self.name}:{WATCH} lists the steps)"
                )

    @classmethod
    def applies(cls, cluster: Cluster) -> bool:
        """A search aims this fault, instead of leaving it to chance."""
        return False

    @property
    def requested(self) -> RequestedFault:
        asked = _failure(self._spec, 0)
        harms = [OCCASIONS[asked.after], *(HARMS[point.failure] for point in asked.failpoints)]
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

    def arm(self, hold_s: float) -> Op:
        """The injection that only arms the step of a real cluster, and completes at once. Raises ValueError
        unless the fault is `watch`, or names its steps and no occasion."""
        if _failure(self._spec, 0).after or not (self._spec.amount or self._spec.kind == WATCH):
            raise ValueError(f"{self._spec}: only FAILURE=STEP can stay armed during other faults")
        value = {"at": self._spec.choice, "hold_s": hold_s}
        return nemesis_op(self.name, value | {ASKED: self.asked} if self.asked else value)

    async def aimed(self, op: Op, cluster: Any) -> Op:
        if op.f == self.end or "seed" not in op.value:
            return op
        spec, possible = self._spec_of(op), []
        is_real = isinstance(cluster, ArmsSteps)
        for step in await cluster.seen_steps(are_recent=not spec.target) if is_real else cluster.step_names():
            wanted = {spec.kind} if spec.kind else HARMS.keys() - MAY_END_NODE
            failures = [failure for failure in _failures_at(cluster, step) if failure in wanted]
            possible += [spec._replace(kind=failure, amount=step).choice for failure in failures]
        if not possible:
            raise ClusterError("the nodes have taken no such step yet")
        return replace(op, value={"at": choice(op.value["seed"], possible), "wait_s": op.value["wait_s"]})

    async def invoke(self, op: Op, cluster: FailsSteps | ArmsSteps) -> Evidence:
        loses_power = Power in self.abilities
        if op.f == self.end:
            if isinstance(cluster, ArmsSteps):
                return await cluster.disarm_step(loses_power)
            return await cluster.end_step_faults()
        if "hold_s" not in op.value:
            asked = _failure(self._spec_of(op), msgspec.convert(op.value["wait_s"], float))
            return await cluster.fail_steps(asked, loses_power)
        if not isinstance(cluster, ArmsSteps):
            raise ClusterError("only the steps of real nodes can stay armed during other faults")
        failpoints, hold_s = (
            _failure(self._spec_of(op), 0).failpoints,
            msgspec.convert(op.value["hold_s"], float),
        )
        return await cluster.arm_step(next(iter(failpoints), None), hold_s, loses_power, *failpoints[1:])

    def _spec_of(self, op: Op) -> FaultSpec:
        return FaultSpec.parse(f"{self.name}:{op.value['at']}")


class PowerStepFault(StepFault):
    name = "power-step"
    summary = "the same as step, but a crash also loses all that is not synced"
    kinds: ClassVar = dict.fromkeys(
        [kind for kind in (*HARMS, WATCH) if kind not in MAY_END_NODE],
        FaultKind("power-step", Effect.DEGRADED, needs=NEEDS | {HostNeed.OWN_DISK}),
    )
    end = "power-step-end"
    abilities = (FailsSteps, Power)


def isolates(spec: FaultSpec) -> bool:
    """Whether this item of `--faults` is a step whose occasion cuts a node off."""
    return spec.name in (StepFault.name, PowerStepFault.name) and str(spec).endswith("@isolation")


def _needs_all_calls(spec: FaultSpec) -> bool:
    for part in (spec.choice or "").split("@"):
        failure, _, step = part.partition("=")
        if part == WATCH_ALL or step.startswith(COSTLY_STEPS) or (failure in ERRORS and not step):
            return True
    return False


def _failures_at(cluster: object, step: str) -> list[str]:
    return real_failures_of(step) if isinstance(cluster, ArmsSteps) else failures_of(step)


def _failure(spec: FaultSpec, wait_s: float) -> StepFailure:
    """Raises ValueError."""
    if spec.choice is None:
        return StepFailure((), "", wait_s)
    parts = spec.choice.split("@")
    after = parts.pop() if len(parts) > 1 and parts[-1] in OCCASIONS else ""
    if parts in ([WATCH], [WATCH_ALL]):
        return StepFailure((), after, wait_s)
    failpoints = [Failpoint(*part.partition("=")[::2]) for part in parts]
    for position, (failure, step) in enumerate(failpoints):
        if position and not step:
            raise ValueError(f"{spec}: after @ comes {', '.join(filter(None, OCCASIONS))}, or FAILURE=STEP")
        of_real_nodes = real_failures_of(step) if not step or step.startswith(REAL_STEPS) else []
        if failure not in (possible := dict.fromkeys([*failures_of(step), *of_real_nodes])):
            raise ValueError(f"{spec}: the failure must be {', '.join(possible)}")
    return StepFailure(tuple(reversed(failpoints)), after, wait_s)
