"""The records that replicas keep for keys, and their merge: replicas with the same updates converge, in any
order and with any repetitions.

A record must fit into a frame of 2 MiB. Isolated replicas cannot see each other's edits, so with n replicas,
each of them only accepts an edit up to a record size of 2 MiB / 2n. Even when the records of n replicas are
merged, or of 2n while keys are moving, the result then stays below 2 MiB. A key also has at most 64
siblings, from 64 actors. A counter has at most 1,000 actors, each of which can add and subtract `2**52`.

The failure `too-large` is definite, and an edit that makes a record smaller is always accepted. If a merge
exceeds 2 MiB after all, the replicas stay different until a client makes the key smaller.

*Changed buckets.* A new bucket of any kind other than `lww` must be empty, so the request that creates it
scans it at the levels `linearizable` and `quorum`. It can nevertheless contain plain values, because a client
can still write one until all nodes have the new layout, and because earlier releases did not check.

Such a value can be read, scanned and deleted. Siblings replace it, as any put would have done before. All
other changes are refused with `bad-request` until it has been deleted. If two replicas hold different kinds,
the later one in this list wins, so they converge: value, siblings, counter, set, map.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, cast

from msgspec.msgpack import Encoder
from msgspec.structs import replace

from stormcellar.store.core.data import counters, maps, sets, siblings
from stormcellar.store.core.messages import (
    VALUE_BYTES_MAX,
    Cell,
    Conflict,
    Count,
    DataRecord,
    Elements,
    Fields,
    Found,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundSiblings,
    ReadResponse,
    Siblings,
    Stamp,
)

RECORD_BYTES_MAX: Final = 2 * VALUE_BYTES_MAX
"""The largest record of a key. It fits into a frame with all other fields."""

KINDS: Final[Mapping[Conflict, type[DataRecord]]] = {
    "lww": Cell,
    "siblings": Siblings,
    "counter": Count,
    "set": Elements,
    "map": Fields,
}
"""The type of record for each way of resolving conflicts in a bucket. Streams have none."""

NOUNS: Final[dict[type[DataRecord], str]] = {
    Cell: "a last-write-wins value",
    Siblings: "siblings",
    Count: "a counter",
    Elements: "a set",
    Fields: "a map",
}

_TAGS: Final = {kind: tag for tag, kind in enumerate(KINDS.values())}
_NOTHING: Final[dict[Conflict, ReadResponse]] = {
    "lww": Found(0, None),
    "siblings": FoundSiblings(0, (), b""),
    "counter": FoundCount(0, 0),
    "set": FoundElements(0, ()),
    "map": FoundFields(0, {}),
    "stream": Found(0, None),
}
"""The responses for keys without a record."""
_encode: Final = Encoder().encode


def merge(held: DataRecord | None, incoming: DataRecord) -> DataRecord:
    """Commutative, associative and idempotent. Returns `held` itself if `incoming` adds nothing. Of records
    of different types (from a bucket that was created over existing keys), the one with the higher tag wins,
    so they converge, too."""
    if held is None:
        return incoming
    kind = type(held)
    if kind is not type(incoming):
        return held if _TAGS[kind] > _TAGS[type(incoming)] else incoming
    match held:
        case Cell():
            return _newer(held, cast(Cell, incoming))
        case Siblings():
            return siblings.sync(held, cast(Siblings, incoming))
        case Count():
            return counters.merge(held, cast(Count, incoming))
        case Elements():
            return sets.merge(held, cast(Elements, incoming))
        case Fields():
            return maps.merge(held, cast(Fields, incoming))


def _newer(a: Cell, b: Cell) -> Cell:
    if a.stamp != b.stamp:
        return a if a.stamp > b.stamp else b
    return a if _rank(a) >= _rank(b) else b


def _rank(cell: Cell) -> tuple[bool, bytes, int]:
    """Breaks a tie between equal stamps, which correct clocks do not produce: a tombstone wins, then the
    greater value, then the later expiry."""
    return cell.value is None, cell.value or b"", cell.expires_ms or 1 << 63


def dead_since_ms(record: DataRecord, wall_ms: int) -> int | None:
    """The time since which the record is a tombstone, by the writer's wall clock. None if it has a value, or
    is a counter or an empty set, which never become tombstones."""
    match record:
        case Cell(stamp, value, expires_ms):
            if value is None:
                return stamp[0] // 1_000
            return expires_ms if expires_ms and expires_ms <= wall_ms else None
        case Siblings(stamp, entries):
            return None if any(newest for _, _, newest in entries) else stamp[0] // 1_000
        case Fields(entries):
            if any(value is not None for _, _, value in entries):
                return None
            return max([stamp[0] for _, stamp, _ in entries], default=0) // 1_000
    return None


def stamps(record: DataRecord) -> list[Stamp]:
    """The stamps that a clock must exceed after it has seen `record`."""
    match record:
        case Cell(stamp) | Siblings(stamp):
            return [stamp]
        case Fields(entries):
            return [stamp for _, stamp, _ in entries]
    return []


def written_since(record: DataRecord | None, wall: int) -> DataRecord | None:
    """The part of `record` that was written after `wall` by its stamps; of a map, some fields. Counters and
    sets have no stamps and are never too old, as no later loss can undo them."""
    if type(record) is Fields:
        young = tuple([entry for entry in record.entries if entry[1][0] * 1_000 >= wall])
        return record if young == record.entries else Fields(young) if young else None
    if record is None or any(stamp[0] * 1_000 < wall for stamp in stamps(record)):
        return None
    return record


def size(record: DataRecord) -> int:
    """Size in bytes when sent or stored."""
    if type(record) is Cell:
        return 128 + len(record.value or b"")
    return len(_encode(record))


def edit_bytes_max(n: int) -> int:
    """The largest record that may result from a client's edit, with `n` replicas for each key. Each replica
    may accept this much while it is isolated, and twice as much while keys move; merged, the record is still
    below `RECORD_BYTES_MAX`."""
    return RECORD_BYTES_MAX // (2 * n)


def is_empty(record: DataRecord, wall_ms: int) -> bool:
    """Whether a client finds nothing in the record."""
    match record:
        case Count():
            return counters.value(record) == 0
        case Elements(dots=dots):
            return not dots
    return dead_since_ms(record, wall_ms) is not None


def wrong_kind(key: str, held: DataRecord, wanted: type[DataRecord], wall_ms: int) -> str | None:
    """The reason why a client's change cannot replace `held` by a record of the type `wanted`, which must win
    the merge. Siblings replace a last-write-wins value, as any put did before. Other changes do not replace
    values, so there must be none."""
    found = f"{key!r:.100} holds {NOUNS[type(held)]}, not {NOUNS[wanted]}"
    if _TAGS[type(held)] > _TAGS[wanted]:
        return f"{found}, and cannot change that; use another key"
    replaces = wanted is Siblings or dead_since_ms(held, wall_ms) is not None
    return None if replaces else f"{found}; delete it first"


def too_large(held: DataRecord | None, after: DataRecord, bytes_max: int) -> str | None:
    """The reason why a client's change from `held` to `after` is refused, if that grows above `bytes_max`."""
    if (bytes_after := size(after)) <= bytes_max or (held is not None and bytes_after <= size(held)):
        return None
    return f"a key of this kind holds at most {bytes_max} bytes in this bucket"


def response(
    request_id: int, conflict: Conflict, record: DataRecord | None, wall_ms: int, cluster_id: int = 0
) -> ReadResponse:
    """The response to a read in a bucket with this `conflict`. A record of another kind, from before the
    bucket was created, is shown as it is; a value among siblings as one of them."""
    if record is None or (type(record) is not KINDS.get(conflict) and is_empty(record, wall_ms)):
        return replace(_NOTHING[conflict], id=request_id)
    match record:
        case Cell(_, value) if conflict == "siblings" and value is not None:
            return FoundSiblings(request_id, (value,), b"")
        case Cell(_, value, expires_ms):
            if value is None or (expires_ms and expires_ms <= wall_ms):
                return Found(request_id, None)
            return Found(request_id, value, 0, expires_ms)
        case Siblings():
            return FoundSiblings(request_id, siblings.values(record), siblings.context_of(record, cluster_id))
        case Count():
            return FoundCount(request_id, counters.value(record))
        case Elements():
            return FoundElements(request_id, sets.members(record))
        case Fields():
            return FoundFields(request_id, maps.values(record))
