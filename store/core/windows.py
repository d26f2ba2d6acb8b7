"""Windows: the keys on which a coordinator works concurrently, bounded by their bytes and by their number.

A coordinator only learns the size of a value by reading it, so it estimates the size from its own replica.
Where it has no record, it assumes the size of the last one that it had.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from operator import itemgetter
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from stormcellar.store.core.component import NodeContext, RequestContext
from stormcellar.store.core.journal import SMALL_BYTES, size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import BATCH_MAX
from stormcellar.store.core.pages import WINDOW_BYTES, allowance_nanos, pages
from stormcellar.store.core.procedure import Procedure, run_all
from stormcellar.store.core.replica import ACCEPTOR, DATA

T = TypeVar("T")


class Window(NamedTuple):
    """Some keys, with the time to add to a timeout for their values."""

    keys: list[str]
    allowance_nanos: int


def windows(
    node: NodeContext, keys: Iterable[str], level: str = "linearizable", count_max: int = BATCH_MAX
) -> Iterator[Window]:
    """Divides `keys` in their order. It only reads the records of a window when you ask for that."""
    for page in pages(_sizes(node, keys, level), itemgetter(1), count_max, WINDOW_BYTES):
        large_bytes = sum([size for _, size in page if size > SMALL_BYTES])
        yield Window([key for key, _ in page], allowance_nanos(large_bytes))


def first_window(node: NodeContext, keys: Iterable[str], level: str = "linearizable") -> Window:
    return next(windows(node, keys, level), Window([], 0))


def _sizes(node: NodeContext, keys: Iterable[str], level: str) -> Iterator[tuple[str, int]]:
    family, size = ACCEPTOR if level == "linearizable" else DATA, 0
    for key in keys:
        with suppress(DamagedRecord):
            if (record := node.journal.get(family + key)) is not None:
                size = size_of(record)
        yield key, size


def within(c: RequestContext, nanos: int, begin: Callable[[RequestContext], Procedure[T]]) -> Procedure[T]:
    """Runs one step of a longer work, which gives up after `nanos`."""
    [result] = yield from run_all([begin(replace(c, deadline=min(c.deadline, c.node.now + nanos)))], nanos)
    return result


def all_succeed(
    c: RequestContext, keys: Iterable[str], nanos: int, work: Callable[[RequestContext, str], Procedure[bool]]
) -> Procedure[bool]:
    """Does `work` for each register, and stops after a window in which it has failed. Each window has `nanos`
    and its allowance."""
    for window in windows(c.node, keys):
        timeout_nanos = nanos + window.allowance_nanos
        step = replace(c, deadline=min(c.deadline, c.node.now + timeout_nanos))
        if not all((yield from run_all([work(step, key) for key in window.keys], timeout_nanos))):
            return False
    return True
