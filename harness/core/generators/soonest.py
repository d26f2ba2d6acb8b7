"""Polls several generators and combines their answers, including the changes that polling made to them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.context import Context
from stormcellar.harness.core.generators.generator import Answer, Generator, Pending

K = TypeVar("K")

Changes = dict[K, Generator | None]
"""The remaining generators of the children that have changed; None if exhausted."""

Rebuild = Callable[[Changes[K], K | None], Generator | None]
"""Returns the combinator with these changes, after an operation of the named child, if any; None if
exhausted."""


def soonest(ctx: Context, children: Iterable[tuple[K, Generator, Context]], rebuild: Rebuild[K]) -> Answer:
    """The earliest operation, and among equal ones that of the first child. Children after one that is due
    now are not polled."""
    chosen: tuple[K, Op, Generator | None] | None = None
    until: int | None = None
    changes: Changes[K] = {}
    for key, child, scope in children:
        answer = child.op(scope)
        if answer is None:
            changes[key] = None
        elif isinstance(answer, Pending):
            if answer.generator is not None:
                changes[key] = answer.generator
            until = earlier(until, answer.until)
        elif chosen is None or answer[0].time < chosen[1].time:
            chosen = (key, *answer)
            if answer[0].time <= ctx.time:
                break
    return settle(ctx, chosen, until, changes, rebuild)


def settle(
    ctx: Context,
    chosen: tuple[K, Op, Generator | None] | None,
    until: int | None,
    changes: Changes[K],
    rebuild: Rebuild[K],
) -> Answer:
    """The answer of the combinator, given the `chosen` operation, if any, and `until`, the earliest time at
    which a pending child must be polled."""
    if chosen is None:
        rest = rebuild(changes, None)
        return None if rest is None else Pending(until, rest if changes else None)
    key, op, rest = chosen
    if op.time > ctx.time and (changes or (until is not None and until < op.time)):
        # This answer may be discarded, but the changes must not be; and another child may be due earlier.
        return Pending(earlier(until, op.time), rebuild(changes, None) if changes else None)
    changes[key] = rest
    return op, rebuild(changes, key)


def earlier(a: int | None, b: int | None) -> int | None:
    """The earlier of two times; None means never."""
    if a is None or b is None:
        return b if a is None else a
    return a if a < b else b
