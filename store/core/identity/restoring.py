"""Makes copies of a cluster's directories a cluster of their own, before their nodes start."""

from __future__ import annotations

from typing import Final

from stormcellar.store.core.data.actor import ACTOR
from stormcellar.store.core.gossip.addresses import ADDRESSES, OWN_ADDRESS
from stormcellar.store.core.identity.cluster_id import CLUSTER_ID
from stormcellar.store.core.identity.vouching import ACCUSERS
from stormcellar.store.core.machine import Records
from stormcellar.store.core.messages import Note, Record
from stormcellar.store.core.replica import BALLOTS, BALLOTS_AHEAD, FLOOR

AHEAD_MARGIN: Final = 1 << 40
"""What is added to revisions that were ahead of the time. That is more than a year of the fastest writes."""
NO_ADDRESSES: Final = Note([])
"""Shows that a directory is freshly restored. A node without gossip or peers has no such note at all."""


def restored(records: Records, cluster_id: int, now_us: int) -> list[tuple[str, Record | None]]:
    """The changes to the `records` of one node, which must become durable together.

    The new id makes the original nodes strangers, and without the stored addresses only the configuration
    says where the peers are. The floor raises all revisions above those that the original may have given out
    since the copy: see revisions.py. Likewise, the original has gone on numbering its edits, so the copy
    needs a new actor. The time is a generation that neither the original nor another copy has used.

    Accusations go, because the original makes them if the copy was started by mistake. But the node keeps
    what it has seen of its peers, so that it still notices if their copies are from different times."""
    bound = _content(records, BALLOTS)
    floor = now_us + 1 if bound < now_us else bound + AHEAD_MARGIN
    return [
        (CLUSTER_ID, Note(cluster_id)),
        (ADDRESSES, NO_ADDRESSES),
        (OWN_ADDRESS, None),
        (ACCUSERS, None),
        (ACTOR, Note((now_us, 0))),
        (FLOOR, Note((floor, "-"))),
        (BALLOTS, Note(floor + BALLOTS_AHEAD)),
    ]


def has_run_as(records: Records, cluster_id: int) -> bool:
    """Whether the directory has been part of a running cluster with this id."""
    return _content(records, CLUSTER_ID) == cluster_id and records.get(ADDRESSES) != NO_ADDRESSES


def _content(records: Records, key: str) -> int:
    held = records.get(key)
    return int(held.content) if isinstance(held, Note) else 0
