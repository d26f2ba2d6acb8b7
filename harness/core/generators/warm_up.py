"""Lets the clients work alone until one of their operations has succeeded.

A real service may need a second for its first request, because it imports modules or fills its pool then. A
crash before any success has nothing to lose, so a short run would show nothing.
"""

from __future__ import annotations

from collections.abc import Callable

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Answer, Generator, Pending, Wrapper
from stormcellar.harness.core.generators.soonest import earlier


class WarmUp(Wrapper, frozen=True):
    """`then` gets the rest of the child at the first success, or else at the time `end`, and returns the
    generator that continues."""

    then: Callable[[Generator], Generator]
    end: int

    def op(self, ctx: Context) -> Answer:
        if ctx.time >= self.end:
            return Pending(ctx.time, self.then(self.child))
        answer = super().op(ctx)
        if isinstance(answer, Pending):
            return Pending(earlier(answer.until, self.end), answer.generator)
        if answer is None or answer[1] is None:  # the clients have nothing more to do
            return Pending(ctx.time, self.then(self.child))
        return Pending(self.end) if answer[0].time > self.end else answer

    def update(self, ctx: Context, event: Op) -> Generator:
        child = self.child.update(ctx, event)
        return self.then(child) if event.type == "ok" else self.around(child)
