"""Lists what one node holds, so that a test can compare the replicas from the outside.

The listing reads the records themselves, and not the hash trees. It changes nothing, and starts no repair,
not even of a damaged record.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from hashlib import sha256
from typing import Final

from msgspec.msgpack import encode

from stormcellar.store.core.data.record import dead_since_ms, size
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord, Records
from stormcellar.store.core.messages import Acceptor, DataRecord, Record, Report
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, DATA

HOLDINGS: Final = "holdings"
"""The action of the `Admin` request."""
DAMAGED: Final = "damaged"
"""Stands in place of the digest of a record that cannot be read."""
PAGE_KEYS: Final = 500
PAGE_BYTES: Final = 2 << 20


def _sha256(content: Hashable) -> str:
    return sha256(encode(content)).hexdigest()[:16]


def holdings(
    request_id: int,
    arguments: Mapping[str, str],
    records: Records,
    wall_ms: int,
    digest: Callable[[Hashable], str] = _sha256,
) -> Report:
    """One page of the keys of the argument `level`, which begins `after` a key.

    The report has the `digests` of the values by key, without the deleted and the expired keys. The next page
    begins after the key `through`, which is empty if no key was left."""
    family = ACCEPTOR if arguments.get("level") == "linearizable" else DATA
    key = ""
    digests: dict[str, str] = {}
    read_bytes = 0
    for storage_key in records.scan(family, family + (arguments.get("after") or AFTER_RESERVED), PAGE_KEYS):
        key = storage_key.removeprefix(family)
        try:
            record = records.get(storage_key)
        except DamagedRecord:
            digests[key] = DAMAGED
            continue
        if (content := _content(record, wall_ms)) is not None:
            digests[key] = digest(content)
        read_bytes += size(record) if isinstance(record, DataRecord) else size_of(record)
        if read_bytes >= PAGE_BYTES:
            break
    return Report(request_id, {"digests": digests, "through": key})


def _content(record: Record | None, wall_ms: int) -> Hashable:
    """What all replicas must have in common, which the ballots of a register are not. None if the key has no
    value."""
    if isinstance(record, Acceptor):
        state = record.state
        if state is None or state.value is None:
            return None
        return state.value, state.revision, state.expires_ms
    if isinstance(record, DataRecord) and dead_since_ms(record, wall_ms) is None:
        return record
    return None
