"""Combinators for the order and the number of operations."""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Sequence as Events

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import (
    PENDING,
    Answer,
    Generator,
    Pending,
    Source,
    Wrapper,
    as_generator,
)

More = Callable[[int, Events[Op]], Source | None]
Seen = tuple["Seen | None", Op]
"""An event, after those before it."""


class Sequence(Struct, frozen=True):
    children: tuple[Generator, ...]

    def op(self, ctx: Context) -> Answer:
        for position, child in enumerate(self.children):
            answer = child.op(ctx)
            if answer is None:
                continue
            if isinstance(answer, Pending) and position == 0 and answer.generator is None:
                return answer
            later = self.children[position + 1 :]
            if isinstance(answer, Pending):
                return Pending(answer.until, Sequence((answer.generator or child, *later)))
            op, rest = answer
            if rest is not None:
                return op, Sequence((rest, *later))
            return op, Sequence(later) if later else None
        return None

    def update(self, ctx: Context, event: Op) -> Generator:
        if not self.children:
            return self
        first = self.children[0].update(ctx, event)
        return self if first is self.children[0] else Sequence((first, *self.children[1:]))


class Synchronize(Wrapper, frozen=True):
    def op(self, ctx: Context) -> Answer:
        if len(ctx.free) < len(ctx.threads):
            return PENDING
        answer = self.child.op(ctx)
        if isinstance(answer, Pending):
            return Pending(answer.until, answer.generator or self.child)
        return answer


class Limit(Wrapper, frozen=True):
    remaining: int

    def op(self, ctx: Context) -> Answer:
        return super().op(ctx) if self.remaining > 0 else None

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        return op, None if rest is None or self.remaining == 1 else Limit(rest, self.remaining - 1)


class Repeat(Wrapper, frozen=True):
    remaining: int | None

    def op(self, ctx: Context) -> Answer:
        return super().op(ctx) if self.remaining is None or self.remaining > 0 else None

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        if self.remaining is None:
            return op, self
        return op, Repeat(self.child, self.remaining - 1) if self.remaining > 1 else None


class Cycle(Struct, frozen=True):
    fresh: Generator
    current: Generator
    remaining: int | None
    """The number of remaining rounds, including this one."""

    def op(self, ctx: Context) -> Answer:
        if self.remaining == 0:
            return None
        answer, round_ = self.current.op(ctx), self
        if answer is None and self.remaining != 1:
            round_ = self._next_round()
            answer = self.fresh.op(ctx)
        if answer is None:
            return None  # also if a whole round is empty, which would be an endless loop
        if isinstance(answer, Pending):
            if answer.generator is None and round_ is self:
                return answer
            return Pending(answer.until, round_._at(answer.generator or round_.current))
        op, rest = answer
        if rest is not None:
            return op, round_._at(rest)
        return op, None if round_.remaining == 1 else round_._next_round()

    def update(self, ctx: Context, event: Op) -> Generator:
        current = self.current.update(ctx, event)
        return self if current is self.current else self._at(current)

    def _at(self, current: Generator) -> Cycle:
        return Cycle(self.fresh, current, self.remaining)

    def _next_round(self) -> Cycle:
        return Cycle(self.fresh, self.fresh, None if self.remaining is None else self.remaining - 1)


class FlipFlop(Wrapper, frozen=True):
    other: Generator | None

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        return op, None if self.other is None else FlipFlop(self.other, rest)

    def update(self, ctx: Context, event: Op) -> Generator:
        child = self.child.update(ctx, event)
        other = None if self.other is None else self.other.update(ctx, event)
        return self if child is self.child and other is self.other else FlipFlop(child, other)


class UntilOk(Wrapper, frozen=True):
    asked: frozenset[int | str] = frozenset()
    """Processes with an operation of this generator in progress."""
    done: bool = False

    def op(self, ctx: Context) -> Answer:
        return None if self.done else super().op(ctx)

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        return op, None if rest is None else UntilOk(rest, self.asked | {op.process})

    def update(self, ctx: Context, event: Op) -> Generator:
        child = self.child.update(ctx, event)
        if event.type == "invoke" or event.process not in self.asked:
            return self if child is self.child else UntilOk(child, self.asked, self.done)
        return UntilOk(child, self.asked - {event.process}, self.done or event.type == "ok")


class Continued(Wrapper, frozen=True):
    more: More
    rounds: int = 0
    seen: Seen | None = None

    def op(self, ctx: Context) -> Answer:
        answer = super().op(ctx)
        return self._next(ctx) if answer is None else answer

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        return op, self.around(rest or sequence())

    def update(self, ctx: Context, event: Op) -> Generator:
        return replace(self, child=self.child.update(ctx, event), seen=(self.seen, event))

    def _next(self, ctx: Context) -> Answer:
        events: list[Op] = []
        seen = self.seen
        while seen is not None:
            seen, event = seen
            events.append(event)
        following = self.more(self.rounds, events[::-1])
        if following is None:
            return None
        if len(ctx.free) < len(ctx.threads):  # what is still to be completed may change the answer
            return Pending(None, self.around(synchronize(sequence())))
        return Pending(ctx.time, replace(self, child=as_generator(following), rounds=self.rounds + 1))


def sequence(*sources: Source) -> Generator:
    """Each in turn, until it is exhausted; the next may begin while operations of the last still run."""
    return Sequence(tuple(as_generator(source) for source in sources))


def synchronize(source: Source) -> Generator:
    """`source`, from a moment at which every thread in its scope is free."""
    return Synchronize(as_generator(source))


def phases(*sources: Source) -> Generator:
    """One source after the other, each when all operations before it are completed."""
    return sequence(*(synchronize(source) for source in sources))


def then(first: Source, after: Source) -> Generator:
    """`first`, and when it is completed, `after`. (Jepsen's has the arguments in reverse.)"""
    return sequence(first, synchronize(after))


def continued(first: Source, more: More) -> Generator:
    """`first`, then `more(0, events)`, `more(1, events)`, and so on until that is None, each when the one
    before is completed. `events` are all events until then of the threads in scope."""
    return Continued(as_generator(first), more)


def limit(count: int, source: Source) -> Generator:
    """At most `count` operations."""
    return Limit(as_generator(source), _count("limit", count))


def once(source: Source) -> Generator:
    return limit(1, source)


def repeat(source: Source, count: int | None = None) -> Generator:
    """The first operation of `source`, `count` times or endlessly."""
    return Repeat(as_generator(source), None if count is None else _count("repeat", count))


def cycle(source: Source, count: int | None = None) -> Generator:
    """All of `source`, `count` times or endlessly."""
    fresh = as_generator(source)
    return Cycle(fresh, fresh, None if count is None else _count("cycle", count))


def flip_flop(first: Source, second: Source) -> Generator:
    """Operations of `first` and `second` alternately, until the next one is exhausted."""
    return FlipFlop(as_generator(first), as_generator(second))


def until_ok(source: Source) -> Generator:
    """`source` until one of its operations completes with `ok`, which no nemesis operation does."""
    return UntilOk(as_generator(source))


def _count(name: str, count: int) -> int:
    if count < 0:
        raise ValueError(f"{name} needs a count of at least 0, not {count}")
    return count
