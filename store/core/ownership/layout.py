"""Placement: the replicas of each key, and the buckets, by a layout.

While ownership moves, a key has two preference lists, that of the owners and that of the next owners, and
each quorum must be one in both (joint consensus: Ongaro and Ousterhout 2014, section 6).
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, cached_property, lru_cache
from hashlib import blake2b
from itertools import chain, compress, repeat
from typing import Final

from msgspec.msgpack import Encoder

from stormcellar.store.core.messages import RESERVED, Bucket, Layout, Member
from stormcellar.store.core.ownership.ring import Ring, position, positions

VOTERS_MAX: Final = 5
LISTS_MAX: Final = 10_000
"""The number of cached preference lists."""
AWAITS_LOAD: Final = "/awaits-load"
"""The name of a bucket that no key can be in. It marks the layouts of a cluster that waits for its first
`kv load`, so that this fact is agreed, stored and spread like the rest of a layout."""
_encode: Final = Encoder().encode

Lists = tuple[tuple[str, ...], ...]
"""The preference list of a key; the old and the new one while it moves."""


def first_layout(
    nodes: Iterable[str], replication: int, vnodes: int = 64, buckets: tuple[Bucket, ...] = ()
) -> Layout:
    """The layout with which a cluster begins, the same on every node that has the same configuration."""
    names = sorted(nodes)
    return Layout(
        epoch=1,
        owners=tuple([Member(name) for name in names]),
        replication=replication,
        vnodes=vnodes,
        voters=tuple(names[:VOTERS_MAX]),
        buckets=tuple(sorted(buckets, key=lambda bucket: bucket.name)),
    )


class Placement:
    """A layout with its rings. Nodes that have different `digest`s for one epoch must not communicate."""

    def __init__(self, layout: Layout) -> None:
        self.layout = layout
        self.epoch = layout.epoch
        self.digest = blake2b(_encode(layout), digest_size=8).hexdigest()
        self.buckets = {bucket.name: bucket for bucket in layout.buckets}
        self._next_buckets = {bucket.name: bucket for bucket in layout.next_buckets or layout.buckets}
        self.default = Bucket("default", layout.replication, "lww")
        self.awaits_load = AWAITS_LOAD in self.buckets
        self.joint = layout.next is not None
        """Whether ownership moves."""
        self.rings = tuple(
            [
                _ring(tuple([member.name for member in members]), layout.vnodes)
                for members in (layout.owners, layout.next)
                if members
            ]
        )
        self.names = union([ring.nodes for ring in self.rings])
        """The owners and the next owners."""
        self.points = sorted(chain.from_iterable([ring.positions for ring in self.rings]))
        self._lists: dict[int | tuple[int, str], Lists] = {}
        """The lists of the keys between two `points`; for keys in a bucket, together with its name."""
        self._instance_ids: dict[str, tuple[int, ...]] = {}
        for member in (*layout.owners, *(layout.next or ())):
            self._instance_ids[member.name] = (*self.instance_ids(member.name), member.instance_id)

    def bucket(self, key: str) -> Bucket:
        """The bucket of `key`; while buckets change, the old one."""
        return self._find_bucket(self.buckets, key)

    def has_bucket(self, name: str) -> bool:
        """Whether there is such a bucket, or will be after the move."""
        return name in self.buckets or name in self._next_buckets

    def _find_bucket(self, buckets: dict[str, Bucket], key: str) -> Bucket:
        if not buckets:
            return self.default
        name, slash, _ = key.partition("/")
        return buckets.get(name, self.default) if slash else self.default

    def replicas(self, key: str) -> Lists:
        """The preference list of `key`; two while it moves."""
        return self.replicas_at(key, position(key))

    def replicas_of(self, keys: Sequence[str]) -> list[Lists]:
        if self.arc_lists is None:
            return list(map(self.replicas_at, keys, positions(keys)))
        return list(map(self.arc_lists.__getitem__, self._arcs_of(keys)))

    def _arcs_of(self, keys: Sequence[str]) -> Iterator[int]:
        return map(bisect_right, repeat(self.points), positions(keys))

    @cached_property
    def arc_lists(self) -> list[Lists] | None:
        """The lists of the keys before each of the `points`, and after the last. None if they also depend on
        the buckets, or the ring is so large that this table would cost more than it saves."""
        if len(self.counts()) > 1 or not 0 < len(self.points) <= LISTS_MAX:
            return None
        return [self._replicas("", at) for at in (0, *self.points)]

    @cached_property
    def _distinct_lists(self) -> frozenset[Lists] | None:
        return None if self.arc_lists is None else frozenset(self.arc_lists)

    def may_have(self, is_wanted: Callable[[Lists], bool]) -> bool:
        """False if no key can have preference lists that are wanted."""
        return self._distinct_lists is None or any(map(is_wanted, self._distinct_lists))

    def select(self, keys: Sequence[str], is_wanted: Callable[[Lists], bool]) -> list[str]:
        """Those of `keys` whose preference lists are wanted."""
        if self._distinct_lists is not None and all(map(is_wanted, self._distinct_lists)):
            return list(keys)
        if self.arc_lists is not None and len(self.arc_lists) < len(keys):
            wanted = list(map(cache(is_wanted), self.arc_lists))
            return list(compress(keys, map(wanted.__getitem__, self._arcs_of(keys))))
        return list(compress(keys, map(cache(is_wanted), self.replicas_of(keys))))

    def replicas_at(self, key: str, at: int) -> Lists:
        """As `replicas`, for a caller that knows the key's position."""
        number = bisect_right(self.points, at)
        arc: int | tuple[int, str] = number
        if self._next_buckets:
            name, slash, _ = key.partition("/")
            if slash and self.has_bucket(name):
                arc = number, name
        lists = self._lists.get(arc)
        if lists is None:
            if len(self._lists) == LISTS_MAX:
                self._lists.clear()
            lists = self._lists[arc] = self._replicas(key, at)
        return lists

    def _replicas(self, key: str, at: int) -> Lists:
        if not self.rings:
            return ((),)
        old = self.rings[0].preference_at(at, self.bucket(key).n)
        if not self.joint:
            return (old,)
        new = self.rings[1].preference_at(at, self._find_bucket(self._next_buckets, key).n)
        return (old,) if old == new else (old, new)

    def pullers(self, key: str) -> tuple[str, ...]:
        """The nodes that must pull `key` before its owners may drop it; none if it does not move, as the
        store's own keys."""
        lists = self.replicas(key)
        return () if len(lists) == 1 or key.startswith(RESERVED) else pullers(*lists)

    def instance_ids(self, name: str) -> tuple[int, ...]:
        """The instance ids of the node in the layout, as owner and as next owner; empty: it is neither."""
        return self._instance_ids.get(name, ())

    def counts(self) -> tuple[tuple[int, int], ...]:
        """All numbers of replicas in use, each before and after the move."""
        old, new, default = self.buckets, self._next_buckets, self.default
        names = ["", *old, *new]
        return tuple(sorted({(old.get(name, default).n, new.get(name, default).n) for name in names}))


def without_mark(buckets: Iterable[Bucket]) -> tuple[Bucket, ...]:
    """The buckets that keys can be in."""
    return tuple([bucket for bucket in buckets if bucket.name != AWAITS_LOAD])


def fewest_replicas(layout: Layout) -> int:
    """The least `n` of a new bucket. With fewer, the loss of one node would stop its keys, and with them
    every listing of all keys, although the cluster's other keys survive it."""
    return min(3, layout.replication)


def overlap(replicas: tuple[str, ...]) -> int:
    """How many of the `replicas` share a node with each of their majorities. Of two, that is either one."""
    return (len(replicas) + 1) // 2


def union(lists: Iterable[tuple[str, ...]]) -> tuple[str, ...]:
    """All nodes of some preference lists, each once."""
    return tuple(dict.fromkeys([node for nodes in lists for node in nodes]))


@lru_cache(maxsize=LISTS_MAX)
def pullers(old: tuple[str, ...], new: tuple[str, ...]) -> tuple[str, ...]:
    """The nodes that must pull a key that moves from `old` to `new`: those that gain it. If there are to be
    fewer replicas, all of them, as data that only the others have would be lost."""
    if len(new) < len(old):
        return new
    return tuple([node for node in new if node not in old])


@lru_cache(maxsize=64)
def _ring(nodes: tuple[str, ...], vnodes: int) -> Ring:
    return Ring(nodes, vnodes=vnodes)


NO_LAYOUT: Final = Placement(Layout(epoch=0, owners=(), replication=1, vnodes=1, voters=()))
"""The placement of a node that has no layout yet: no node owns anything."""
