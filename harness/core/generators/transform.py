"""Combinators that change or filter operations, or react to events."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import (
    Answer,
    Generator,
    GeneratorError,
    Pending,
    Source,
    Wrapper,
    as_generator,
)
from stormcellar.harness.core.generators.seeded import mix64

REFUSED_MAX: Final = 10_000
"""A filter that refuses this many operations in a row is an error."""


class Mapped(Wrapper, frozen=True):
    change: Callable[[Op], Op]

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        return self.change(op), None if rest is None else self.around(rest)


class Filtered(Wrapper, frozen=True):
    keep: Callable[[Op], bool]

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        for _ in range(REFUSED_MAX):
            if self.keep(op):
                return op, None if rest is None else self.around(rest)
            answer = None if rest is None else rest.op(ctx)
            if rest is None or answer is None:
                return None
            if isinstance(answer, Pending):
                return Pending(answer.until, self.around(answer.generator or rest))
            op, rest = answer
        raise GeneratorError(
            f"filter_ops refused {REFUSED_MAX} operations in a row, the last of them {op.f!r}"
        )


class AtLevels(Wrapper, frozen=True):
    """Each operation at one of `levels`, drawn with equal probability."""

    levels: tuple[str, ...]
    seed: int
    count: int = 0

    def emit(self, ctx: Context, op: Op, rest: Generator | None) -> Answer:
        level = self.levels[mix64(self.seed, self.count) % len(self.levels)]
        following = None if rest is None else replace(self, child=rest, count=self.count + 1)
        return replace(op, level=level), following


class OnUpdate(Wrapper, frozen=True):
    handler: Callable[[OnUpdate, Context, Op], Generator]

    def update(self, ctx: Context, event: Op) -> Generator:
        this = OnUpdate(self.child.update(ctx, event), self.handler)
        return self.handler(this, ctx, event)


def map_ops(change: Callable[[Op], Op], source: Source) -> Generator:
    """Each operation, changed. `source` gets the events unchanged."""
    return Mapped(as_generator(source), change)


def f_map(names: Mapping[str, str], source: Source) -> Generator:
    """Each operation, with its `f` renamed if `names` has it."""
    return map_ops(lambda op: replace(op, f=names.get(op.f, op.f)), source)


def filter_ops(keep: Callable[[Op], bool], source: Source) -> Generator:
    """Only the operations that `keep` accepts."""
    return Filtered(as_generator(source), keep)


def on_update(handler: Callable[[OnUpdate, Context, Op], Generator], source: Source) -> Generator:
    """`source`, until `handler(this, ctx, event)` returns another generator. `this` is the generator after
    the update, and `this.child` its `source`."""
    return OnUpdate(as_generator(source), handler)
