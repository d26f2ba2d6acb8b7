"""Pages: the portions in which a node reads, sends and changes many records.

A record has between a few bytes and two megabytes, so a count alone says little about the work.
Every page is therefore bounded by bytes as well, and the time that a node waits for one grows with its size.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final, TypeVar

from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.procedure import Procedure, Sleep

if TYPE_CHECKING:
    from stormcellar.store.core.component import NodeContext

PAGE_BYTES: Final = 256 << 10
"""The size at which a page is closed. A single record may be larger."""
WINDOW_BYTES: Final = 2 << 20
"""The size of all records on which one background protocol works concurrently."""
SLOWEST_BYTES_PER_SECOND: Final = 1 << 20
"""Timeouts assume that a link, together with the disk behind it, is at least this fast."""
SLICE_RECORDS: Final = 128
PAUSE_NANOS: Final = 2 * MS
PAUSE_NANOS_MAX: Final = 50 * MS
"""The shortest and the longest pause between two slices of local work."""

T = TypeVar("T")


def allowance_nanos(size: int) -> int:
    """The time that a timeout allows for sending and storing `size` bytes."""
    return size * SECOND // SLOWEST_BYTES_PER_SECOND


def pages(
    items: Iterable[T], size_of: Callable[[T], int], count_max: int, bytes_max: int = PAGE_BYTES
) -> Iterator[list[T]]:
    """Divides `items` into pages within both limits. An item above `bytes_max` gets a page of its own.

    The items are taken as they are needed, at most one ahead, so `items` may read them from the disk."""
    page: list[T] = []
    page_bytes = 0
    for item in items:
        size = size_of(item)
        if page and page_bytes + size > bytes_max:
            yield page
            page, page_bytes = [], 0
        page.append(item)
        page_bytes += size
        if len(page) >= count_max or page_bytes >= bytes_max:
            yield page
            page, page_bytes = [], 0
    if page:
        yield page


def rest(node: NodeContext) -> Procedure[None]:
    """Pauses after a slice of local work, for about as long as the slice has taken.

    The node's time stands still during a step, so a plain `Sleep` would already be over when a long slice
    ends, and each message would wait for a further slice. The first sleep therefore only finds out the
    time."""
    began = node.now
    yield Sleep(1)
    yield Sleep(max(PAUSE_NANOS, min(node.now - began, PAUSE_NANOS_MAX)))


def walk(
    node: NodeContext,
    prefix: str,
    visit: Callable[[str], int],
    after: str = "",
    count: int = SLICE_RECORDS,
    continues: Callable[[], bool] = lambda: True,
    select: Callable[[list[str]], list[str]] = list,
) -> Procedure[bool]:
    """Calls `visit` with each stored key that has `prefix`, in order, and pauses after each page.

    Both `after` and the argument of `visit` lack the prefix. `visit` returns the bytes that it has read, and
    must expect that the record has been removed during a pause. The result is false if the walk has stopped
    early, because `continues` returned false after a pause. `select` may leave out some of each page's
    keys."""
    count = node.page(count)
    while True:
        keys = [
            storage_key[len(prefix) :] for storage_key in node.journal.scan(prefix, prefix + after, count)
        ]
        page_bytes = 0
        for key in select(keys):
            if page_bytes >= PAGE_BYTES:
                page_bytes = 0
                yield from rest(node)
                if not continues():
                    return False
            page_bytes += visit(key)
        if len(keys) < count:
            return True
        after = keys[-1]
        yield from rest(node)
        if not continues():
            return False
