"""The interface of generators: immutable values that produce a run's operations (after jepsen.generator).

`op(ctx)` returns an operation and the remaining generator, a `Pending` (no operation now), or None
(exhausted). `update(ctx, event)` is called after each invocation and completion by a thread in the
generator's scope. Generators have no clock, cluster or hidden state. The same value returns the same answer
in the same context, so that an answer may be discarded.

An operation is an `Op` of type "invoke", for a process with a free thread. Its `time` is when it is due,
`ctx.time` or later. Until then the generator may be polled again, and another operation may come first.

Both events of a nemesis operation are recorded with type "info", and it may be emitted with that type, too.
But `update` gets its invocation with type "invoke", to distinguish the two.

The base classes of the combinators are at the end of this file.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol, Self

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context


class GeneratorError(Exception):
    """A generator broke its contract; the message names the operation or the threads."""


class Pending(Struct, frozen=True):
    """No operation now. Poll again after the next event of a thread in the generator's scope, or at the time
    `until`.

    If polling changed the generator, such as a `sleep` that has begun, `generator` must replace it.
    """

    until: int | None = None
    generator: Generator | None = None


PENDING: Final = Pending()

Answer = tuple[Op, "Generator | None"] | Pending | None


class Generator(Protocol):
    def op(self, ctx: Context) -> Answer: ...

    def update(self, ctx: Context, event: Op) -> Generator: ...


Source = Generator | Op
"""An argument of the combinators: a generator, or an operation, which is emitted once."""


def fill(op: Op, ctx: Context) -> Op | Pending:
    """`op` with a time of at least now, and by default with the process of the free thread in scope that has
    waited longest. Pending while no such thread, or the thread of its own process, is free."""
    time = op.time if op.time > ctx.time else ctx.time
    process = op.process
    if process == -1:
        if not ctx.free:
            return PENDING
        process = ctx.processes[ctx.free[0]]
    else:
        thread = ctx.thread_of(process)
        if thread not in ctx.threads:
            raise GeneratorError(
                f"the operation {op.f!r} is for process {process!r}, which is none of this generator's; its "
                f"threads are {', '.join(map(str, ctx.threads))}"
            )
        if thread not in ctx.free:
            return PENDING
    return replace(op, time=time, process=process)


class Steady(Struct, frozen=True):
    """The base class of generators that no event changes."""

    def update(self, ctx: Context, event: Op) -> Self:
        return self


class Literal(Steady, frozen=True):
    """One operation, once."""

    operation: Op

    def op(self, ctx: Context) -> Answer:
        filled = fill(self.operation, ctx)
        return filled if isinstance(filled, Pending) else (filled, None)


class Numbered(Steady, frozen=True):
    make: Callable[[int], Op | None]
    position: int

    def op(self, ctx: Context) -> Answer:
        if not ctx.free:
            return PENDING
        made = self.make(self.position)
        if made is None:
            return None
        filled = fill(made, ctx)
        return filled if isinstance(filled, Pending) else (filled, Numbered(self.make, self.position + 1))


def numbered(make: Callable[[int], Op | None]) -> Generator:
    """Generates the operations `make(0)`, `make(1)` and so on, until `make` returns None. `make` may be
    called twice with the same number, so it must be pure; the module `seeded` has random numbers for that."""
    return Numbered(make, 0)


def as_generator(source: Source) -> Generator:
    return Literal(source) if isinstance(source, Op) else source


class Wrapper(Struct, frozen=True):
    """Passes everything on unchanged. Combinators override `emit`, `op` or `update`."""

    child: Generator

    def op(self, ctx: Context) -> Answer:
        answer = self.child.op(ctx)
        if answer is None:
            return None
        if isinstance(answer, Pending):
            return self.pending(answer)
        return self.emit(ctx, answer[0], answer[1])

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        """The answer when the child returns `op` and the remaining generator `rest`."""
        return op, None if rest is None else self.around(rest)

    def pending(self, answer: Pending) -> Pending:
        """The answer when the child is pending."""
        if answer.generator is None:
            return answer
        return Pending(answer.until, self.around(answer.generator))

    def update(self, ctx: Context, event: Op) -> Generator:
        child = self.child.update(ctx, event)
        return self if child is self.child else self.around(child)

    def around(self, child: Generator) -> Generator:
        return replace(self, child=child)
