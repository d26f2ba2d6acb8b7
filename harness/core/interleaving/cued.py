"""The generator that starts each operation and fault of a schedule when its turn has come."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context, Thread
from stormcellar.harness.core.generators.generator import Answer, Generator, Pending
from stormcellar.harness.core.interleaving.gate import Gate

LOOK_NS: Final = 60_000_000_000
"""The gate wakes the interpreter, so this time only has to be finite."""


class Cued(Struct, frozen=True):
    """The process of each of the `operations` is its thread. An operation starts once its time and its turn
    have come, and its thread has finished the operations before it.

    Unlike other generators, this one depends on something outside of it, and `update` tells the gate what has
    happened. `running` has the index of each thread's operation."""

    operations: Sequence[Op]
    gate: Gate
    running: Mapping[Thread, int] = {}

    def op(self, ctx: Context) -> Answer:
        until, seen = ctx.time + LOOK_NS, set()
        for position, op in enumerate(self.operations):
            is_next = op.process in ctx.free and op.process not in seen
            seen.add(op.process)
            if is_next and op.time > ctx.time:
                until = min(until, op.time)
            elif is_next and self.gate.may_start(op.index):
                rest = [*self.operations[:position], *self.operations[position + 1 :]]
                due = replace(op, time=ctx.time, process=ctx.processes[op.process])
                return due, Cued(rest, self.gate, {**self.running, op.process: op.index})
        return Pending(until) if self.operations or self.running or not self.gate.is_over else None

    def update(self, ctx: Context, event: Op) -> Generator:
        thread = ctx.thread_of(event.process)
        if thread is None or thread not in self.running:
            return self
        if event.type == "invoke":
            self.gate.started(self.running[thread], event.index)
            return self
        self.gate.ended(self.running[thread])
        return replace(self, running={other: it for other, it in self.running.items() if other != thread})
