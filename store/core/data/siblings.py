"""Keys with siblings: dotted version vector sets (Almeida, Baquero, Gonçalves, Preguiça, Fonte, "Scalable and
Accurate Causality Tracking for Eventually Consistent Stores", DAIS 2014, section 5).

An event is (actor, number). For each actor a set has the number of known events, and the values of the newest
ones; older events are obsolete. A read returns the values with a *context*, the version vector of all known
events. A write with this context replaces the covered values and no others. Left out: anonymous values, which
represent a client's context in the paper's functions.

A context also names its cluster, so that one from before a restore is refused. That entry looks like an actor
without events, so it covers nothing.

A client may forge a context. It can then make a key forget values, like a Delete. It cannot claim events of
the contacted replica, nor numbers far ahead of the clock, nor fill the set with actors. To cover less than a
context claims is always safe: at worst a sibling too many stays.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, Final

from msgspec import DecodeError, Meta
from msgspec.msgpack import Decoder, Encoder

from stormcellar.store.core.messages import CONTEXT_BYTES_MAX, Moment, NodeName, Siblings, Stamp, Value

SIBLINGS_MAX: Final = 64
"""An edit adds no value to this many."""
ACTORS_MAX: Final = 64
"""A context adds unknown actors only while the set has fewer than this."""
AHEAD_MAX_US: Final = 86_400_000_000
"""Event numbers start at the clock's microseconds, so no valid one is a day ahead of the clock."""

Entry = tuple[str, int, tuple[bytes, ...]]
Entries = tuple[Entry, ...]

_Vector = Annotated[tuple[tuple[NodeName, Moment], ...], Meta(max_length=1_000)]
_CLUSTER: Final = re.compile("@([0-9a-f]{16})")
_encode: Final = Encoder().encode
_decode: Final = Decoder(_Vector).decode


class ContextError(ValueError):
    """A client's context is malformed."""


def sync(a: Siblings, b: Siblings) -> Siblings:
    """Merges the events of both. Commutative, associative and idempotent; returns `a` itself if `b` adds
    nothing."""
    stamp = max(a.stamp, b.stamp)
    if a.entries == b.entries:
        return a if stamp == a.stamp else Siblings(stamp, a.entries)
    mine = {actor: (seen, values) for actor, seen, values in a.entries}
    for actor, seen, values in b.entries:
        held = mine.get(actor)
        mine[actor] = (seen, values) if held is None else _newest(held, (seen, values))
    entries = _entries(mine)
    return a if entries == a.entries and stamp == a.stamp else Siblings(stamp, entries)


def assign(
    held: Siblings | None,
    actor: str,
    first: int,
    stamp: Stamp,
    context: Mapping[str, int],
    value: bytes | None,
) -> Siblings:
    """`actor` replaces the values that `context` covers by `value` (None: by nothing), at `stamp`. `first`:
    the number of the actor's first event if the set has none, above all numbers that it may have used for the
    key before."""
    known = {} if held is None else {name: (seen, newest) for name, seen, newest in held.entries}
    for name, seen in context.items():
        count, newest = known.get(name, (0, ()))
        if seen > count and (
            name == actor
            or seen > stamp[0] + AHEAD_MAX_US
            or (name not in known and len(known) >= ACTORS_MAX)
        ):
            seen = count
        if seen:
            known[name] = max(count, seen), newest[: max(0, count - seen)]
    if value is not None:
        count, newest = known.get(actor, (first - 1, ()))
        known[actor] = count + 1, (value, *newest)
    return Siblings(stamp if held is None else max(stamp, held.stamp), _entries(known))


def values(siblings: Siblings) -> tuple[bytes, ...]:
    """Each value once, in the same order on all nodes."""
    return tuple(sorted({value for _, _, newest in siblings.entries for value in newest}))


def count(siblings: Siblings) -> int:
    return sum([len(newest) for _, _, newest in siblings.entries])


def context_of(siblings: Siblings, cluster_id: int = 0) -> bytes:
    """The context of a read. If it would be too long, some actors are left out: that is safe, as values that
    are not covered stay."""
    vector = [(f"@{cluster_id:016x}", 0)] if cluster_id else []
    vector += [(actor, seen) for actor, seen, newest in siblings.entries if newest]
    vector += [(actor, seen) for actor, seen, newest in siblings.entries if not newest]
    while len(encoded := _encode(sorted(vector))) > CONTEXT_BYTES_MAX:
        del vector[-max(1, len(vector) // 8) :]
    return encoded


def read_context(given: bytes) -> dict[str, int]:
    """Parses a context from `context_of`, or an empty one; raises `ContextError`."""
    if not given:
        return {}
    try:
        vector = _decode(given)
    except (DecodeError, UnicodeDecodeError, RecursionError):
        raise ContextError("a context must be the unchanged context of a read") from None
    if any(vector[i][0] >= vector[i + 1][0] for i in range(len(vector) - 1)):
        raise ContextError("a context must name its actors in order, each once")
    return dict(vector)


def cluster_of(context: bytes) -> int:
    """The id of the cluster that has made a valid `context`, or 0 if it names none."""
    for actor in read_context(context):
        if found := _CLUSTER.fullmatch(actor):
            return int(found[1], 16)
    return 0


def _newest(
    a: tuple[int, tuple[Value, ...]], b: tuple[int, tuple[Value, ...]]
) -> tuple[int, tuple[Value, ...]]:
    """The events of one actor that neither side knows to be obsolete."""
    if a[0] < b[0]:
        a, b = b, a
    obsolete = max(a[0] - len(a[1]), b[0] - len(b[1]))
    return a[0], a[1][: a[0] - obsolete]


def _entries(known: Mapping[str, tuple[int, tuple[bytes, ...]]]) -> Entries:
    return tuple([(actor, *known[actor]) for actor in sorted(known)])
