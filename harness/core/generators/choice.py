"""Combinators that choose between several generators: `any_of` and `mix`."""

from __future__ import annotations

from collections.abc import Iterator
from operator import is_

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Answer, Generator, Pending, Source, as_generator
from stormcellar.harness.core.generators.seeded import uniform_int
from stormcellar.harness.core.generators.soonest import Changes, earlier, settle, soonest

Children = tuple[Generator | None, ...]
"""None in place of an exhausted one."""


class AnyOf(Struct, frozen=True):
    children: Children
    first: int = 0
    """The child that goes first when several are due: the one after the last that gave an operation."""

    def op(self, ctx: Context) -> Answer:
        return soonest(ctx, self._in_turn(ctx), self._rebuilt)

    def update(self, ctx: Context, event: Op) -> Generator:
        children = _updated(self.children, ctx, event)
        return self if children is self.children else replace(self, children=children)

    def _in_turn(self, ctx: Context) -> Iterator[tuple[int, Generator, Context]]:
        children, first = self.children, self.first
        for key in (*range(first, len(children)), *range(first)):
            child = children[key]
            if child is not None:
                yield key, child, ctx

    def _rebuilt(self, changes: Changes[int], spoke: int | None) -> Generator | None:
        children = _changed(self.children, changes)
        if children is None:
            return None
        first = self.first if spoke is None else (spoke + 1) % len(children)
        return replace(self, children=children, first=first)


class Mix(Struct, frozen=True):
    children: Children
    seed: int
    position: int = 0

    def op(self, ctx: Context) -> Answer:
        candidates = [key for key, child in enumerate(self.children) if child is not None]
        changes: Changes[int] = {}
        until: int | None = None
        while candidates:
            # A stream for each number of candidates, so that a second draw does not depend on the first.
            left = len(candidates)
            key = candidates.pop(uniform_int(self.seed ^ left, left, self.position))
            child = self.children[key]
            answer = None if child is None else child.op(ctx)
            if answer is None:
                changes[key] = None
            elif isinstance(answer, Pending):
                if answer.generator is not None:
                    changes[key] = answer.generator
                until = earlier(until, answer.until)
            else:
                return settle(ctx, (key, *answer), until, changes, self._rebuilt)
        return settle(ctx, None, until, changes, self._rebuilt)

    def update(self, ctx: Context, event: Op) -> Generator:
        children = _updated(self.children, ctx, event)
        return self if children is self.children else Mix(children, self.seed, self.position)

    def _rebuilt(self, changes: Changes[int], spoke: int | None) -> Generator | None:
        children = _changed(self.children, changes)
        if children is None:
            return None
        return Mix(children, self.seed, self.position if spoke is None else self.position + 1)


def any_of(*sources: Source) -> Generator:
    """The earliest operation of all sources, which take turns if several are due."""
    return AnyOf(tuple(as_generator(source) for source in sources))


def mix(*sources: Source, seed: int) -> Generator:
    """Each operation comes from a random source, with equal probability. Pending and exhausted sources are
    skipped (Jepsen's would wait for them); a source with an operation for later is waited for."""
    return Mix(tuple(as_generator(source) for source in sources), seed)


def _updated(children: Children, ctx: Context, event: Op) -> Children:
    """The same tuple where no child changed."""
    updated = tuple([None if child is None else child.update(ctx, event) for child in children])
    return children if all(map(is_, updated, children)) else updated


def _changed(children: Children, changes: Changes[int]) -> Children | None:
    """None where all are exhausted."""
    changed = tuple([changes.get(key, child) for key, child in enumerate(children)])
    return None if changed == (None,) * len(changed) else changed
