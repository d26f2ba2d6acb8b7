"""Refuses a write that is so old that its key may have been deleted since, and the tombstone dropped.

Messages are never that slow, but a machine can be paused for a day, and then repeats its writes as if no time
had passed. So each write says since when its sender has had it, and the replica compares that with the
present. The record's stamp would not do, because a repair rightly sends old records.

A wrong clock must not make a node refuse writes, or have its own refused. So each side takes whichever makes
the write younger, its own clock or the cluster's time. The limit lies halfway between the life of a hint and
the tombstones' grace, which allows for clocks that differ by as much in either direction.
"""

from __future__ import annotations

from typing import Final

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.options import MS

TOO_OLD: Final = "the write is so old that its key may have been deleted and forgotten since"


def present_ms(node: NodeContext) -> int:
    """The time to send with a write that begins now. It is never before the write's stamp."""
    return max(node.wall, node.clocks.wall(), node.clock.latest_us * 1_000) // MS


def is_too_old(node: NodeContext, since_ms: int) -> bool:
    """`since_ms` is 0 if the sender's release does not report it."""
    if not since_ms:
        return False
    limit = since_ms * MS + (node.options.hint_life_nanos + node.options.tombstone_grace_nanos) // 2
    return node.wall > limit and node.clocks.wall() > limit
