"""Recognizes a watch that is meant for data of the weaker levels, and so would stay silent for ever."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.messages import Scan, Scanned, Watch
from stormcellar.store.core.options import MS
from stormcellar.store.core.procedure import Procedure, run_all
from stormcellar.store.core.transactions.streams import ScanKeys

SEARCH_NANOS: Final = 500 * MS


def unwatchable(c: RequestContext, body: Watch, scan: ScanKeys) -> Procedure[str | None]:
    """The reason to refuse a watch that covers no linearizable key, not even a deleted one. None if nothing
    suggests that the client means other data, because a watch may well begin before its first key exists."""
    place = c.node.placement
    bucket = place.bucket(body.prefix)
    if bucket.conflict not in ("lww", "stream"):
        return (
            f"only linearizable keys can be watched, and {body.prefix!r:.100} is in the bucket "
            f"{bucket.name!r} of kind {bucket.conflict}; read it repeatedly instead"
        )
    streams = [f"{name}/" for name, each in place.buckets.items() if each.conflict == "stream"]
    if bucket.conflict == "stream" or (
        not body.exact and any(each.startswith(body.prefix) for each in streams)
    ):
        return None
    first = Scan(body.prefix, body.after, 1, "quorum", before=body.prefix + "\0" if body.exact else "")
    within = replace(c, deadline=min(c.deadline, c.node.now + SEARCH_NANOS))
    [found] = yield from run_all([scan(within, first)], SEARCH_NANOS)
    if not (isinstance(found, Scanned) and found.items):
        return None
    return (
        f"only linearizable keys can be watched, and {found.items[0][0]!r:.100} was written at a weaker "
        "level; write it at level linearizable, or read it repeatedly instead"
    )
