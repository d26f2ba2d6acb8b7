"""A run whose operations and faults are listed, instead of being chosen from its seed."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interleaving.turns import Turn
from stormcellar.harness.core.plan.plan import SIMULATED, Plan

SCRIPTED_WORLD = ("jitter=0", "preemption=off")
"""The conditions in which nothing but a script decides the order of steps."""


class Case(NamedTuple):
    """A plan, the operations and faults to play, and the script that orders them and their steps. Without
    turns, the operations follow their times (`harness/core/generators/recorded.py`)."""

    plan: Plan
    operations: Sequence[Op]
    turns: Sequence[Turn] = ()

    def only(self, keep: Callable[[Op], bool]) -> Case:
        """Leaves out the other operations, with their turns."""
        operations = [op for op in self.operations if keep(op)]
        kept = {None, *(op.index for op in operations)}
        return Case(self.plan, operations, [turn for turn in self.turns if turn.operation in kept])


def without_chance(plan: Plan) -> Plan:
    """The plan for a script. It keeps the latency, which is no matter of chance."""
    latency = [condition for condition in plan.world if condition.startswith(("latency=", "unsynced="))]
    return replace(
        plan,
        world=(*latency, *SCRIPTED_WORLD) if plan.cluster in SIMULATED else (),
        min_operations=0,
        situation="",
        stop_on_violation=False,
        round_time_s=0.0,
        traces=False,
    )


def is_without_chance(plan: Plan) -> bool:
    """Whether `without_chance` has made the plan, so that its script decides the run."""
    return plan.cluster not in SIMULATED or set(SCRIPTED_WORLD) <= set(plan.world)
