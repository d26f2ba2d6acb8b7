"""The schedule of a fault: wait, prepare if needed, inject, hold, heal, and again; a pure generator value.

The wait is uniform in 0..interval and the hold in the middle half of it, each from the completion of the
previous operation (the first from when the generator is first asked). So a fault is injected about once in an
interval and present about half the time. A preparation is held as long as an injection. The next operation
waits until the previous one has completed. An injection that the cluster skipped is not healed.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import PENDING, Answer, Pending, fill
from stormcellar.harness.core.generators.seeded import fork, mix64, uniform_int
from stormcellar.harness.core.interfaces.fault_ledger import was_skipped


@dataclass(frozen=True, slots=True)
class FaultCycle:
    """`inject` returns the injection that a seed draws; `heal` undoes all of them; `prepare` precedes each.

    `done` counts the emitted operations; `due_ns` is the time of the next one, None until the last has
    completed.
    """

    interval_ns: int
    seed: int
    inject: Callable[[int], Op]
    heal: Op
    prepare: Op | None = None
    done: int = 0
    due_ns: int | None = None

    def op(self, ctx: Context) -> Answer:
        if self.due_ns is None:
            if self.done > 0 or not ctx.free:
                return PENDING
            begun = self._after(ctx.time)
            return Pending(begun.due_ns, begun)
        if self.due_ns > ctx.time:
            return Pending(self.due_ns)
        op = fill(self._next(), ctx)
        return op if isinstance(op, Pending) else (op, replace(self, done=self.done + 1, due_ns=None))

    def update(self, ctx: Context, event: Op) -> FaultCycle:
        out = self.done > 0 and self.due_ns is None
        if not out or event.process != NEMESIS or event.type == "invoke":
            return self
        step, steps = self._step()
        if step == steps - 1 and was_skipped(event):
            return replace(self, done=self.done + 1)._after(event.time)
        return self._after(event.time)

    def _step(self) -> tuple[int, int]:
        """The index of the next step in the cycle, and the number of steps."""
        steps = 2 if self.prepare is None else 3
        return self.done % steps, steps

    def _after(self, time: int) -> FaultCycle:
        shortest_ns = self.interval_ns // 4 if self._step()[0] else 0
        draw = fork(mix64(self.seed, self.done), "wait")
        wait_ns = shortest_ns + uniform_int(draw, self.interval_ns - 2 * shortest_ns + 1)
        return replace(self, due_ns=time + wait_ns)

    def _next(self) -> Op:
        step, steps = self._step()
        if step == steps - 1:
            op = self.heal
        elif step == 0 and self.prepare is not None:
            op = self.prepare
        else:
            op = self.inject(fork(mix64(self.seed, self.done), "inject"))
        return Op(process=NEMESIS, f=op.f, value=op.value)


def fault_cycle(
    interval_s: float, seed: int, inject: Callable[[int], Op], heal: Op, prepare: Op | None = None
) -> FaultCycle:
    """An injection about every `interval_s` seconds; raises ValueError unless that is positive."""
    if not interval_s > 0:
        raise ValueError(f"the time between faults must be more than 0 seconds, not {interval_s}")
    return FaultCycle(round(interval_s * 1_000_000_000), seed, inject, heal, prepare)
