"""Checks that the keys in a directory were written in the first layout that the configuration describes.

Later layouts are stored, but the first one comes from the configuration at each start. So an edit of `peers`
would give the keys other owners without moving them, or bring the keys of a trial into another cluster.
"""

from __future__ import annotations

from typing import Any, Final

from stormcellar.store.core.component import INSTANCE_ID
from stormcellar.store.core.journal import Journal
from stormcellar.store.core.machine import WrongDirectory
from stormcellar.store.core.messages import Layout, Note
from stormcellar.store.core.ownership.registration import REGISTERED
from stormcellar.store.core.replica import ACCEPTOR, DATA

FOUNDING: Final = "m/founding"
"""Storage key of the first layout's owners, replication and vnodes."""
REMEDY: Final = "restore its configuration, or move the directory away to start without those keys"


def check_founding(journal: Journal, first: Layout | None) -> None:
    """Is for a directory without a stored layout. Raises `WrongDirectory`."""
    stored = journal.readable_note(FOUNDING)
    configured = None if first is None else _founding(first)
    if stored is not None and stored == configured:
        return
    has_run = journal.is_durable(INSTANCE_ID)
    if has_run and (journal.scan(DATA, "", 1) or journal.scan(ACCEPTOR, "", 1)):
        if first is None or configured is None:
            raise WrongDirectory(f"has keys from when the node ran without join = true: {REMEDY}")
        now = f"but the node is configured for {_described(*configured)}: {REMEDY}"
        if stored is not None:
            raise WrongDirectory(f"has keys for {_described(*stored)}, {now}")
        if len(first.owners) > 1 and not journal.scan(REGISTERED, "", 1):  # all that earlier releases show
            raise WrongDirectory(f"has keys from when the node ran alone, {now}")
    if configured is not None:
        journal.put(FOUNDING, Note(configured))


def _founding(first: Layout) -> list[Any]:
    return [[member.name for member in first.owners], first.replication, first.vnodes]


def _described(names: list[str], replication: int, vnodes: int) -> str:
    return f"{', '.join(names)} with replication {replication} and {vnodes} vnodes"
