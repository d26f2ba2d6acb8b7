"""Decides with which records a node starts: its own, none yet, or those of a successor to damaged ones.

`store/persistence/damage.py` explains the successor, and `store/core/ownership/founder.py` why an empty node
waits.
"""

from __future__ import annotations

import logging
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from stormcellar.store.config import NodeConfig
from stormcellar.store.core.component import INSTANCE_ID
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Note
from stormcellar.store.core.ownership.layout_state import REBUILD_ASKED
from stormcellar.store.core.ownership.registration import FOUNDER, NO_FOUNDER
from stormcellar.store.persistence import damage
from stormcellar.store.persistence.files import RECORDS, SUCCESSOR, founding_order, sync_directory
from stormcellar.store.persistence.storage import (
    Damaged,
    RocksStorage,
    StorageError,
    Unreadable,
    check_unused,
)

_log = logging.getLogger(__name__)


class Opened(NamedTuple):
    """`damage` is empty for the node's own records. Otherwise it says what is wrong with those, and `storage`
    belongs to their successor."""

    storage: RocksStorage
    damage: str
    has_lost_data: bool


def open_records(config: NodeConfig) -> Opened:
    """Raises `StorageError`."""
    mark = damage.damage_mark(config.data)
    try:
        return _open_own(config, mark)
    except Damaged as error:
        reason = str(error)
    except Unreadable as error:
        if mark is None:
            damage.mark_damaged(config.data, str(error))
            raise
        reason = str(error)
    check_unused(config.data)
    if not (config.peers or config.seeds):
        raise Damaged(
            f"{reason}; its configuration names no other node, so nothing is rebuilt: add 'seeds' if others "
            f"have joined since, or else {remedy(config)}"
        )
    damage.check_room_for_quarantine(config.data)
    with ExitStack() as unless_returned:
        storage = _storage(config, damage.empty_successor(config.data), unless_returned)
        storage.commit([(FOUNDER, NO_FOUNDER)])
        unless_returned.pop_all()
    return Opened(storage, reason, has_lost_data=True)


def remedy(config: NodeConfig) -> str:
    return f"restore a backup, or save what is readable in {config.data / RECORDS} with 'kv salvage'"


def _open_own(config: NodeConfig, mark: str | None) -> Opened:
    with ExitStack() as unless_returned:
        storage = _storage(config, config.data, unless_returned)
        if mark is not None:
            storage.verify()
            _log.warning("%s; but all records are readable now, so they stay", mark)
        if (config.data / SUCCESSOR).exists():
            storage.commit([(REBUILD_ASKED, Note(True))])
        damage.keep_records(config.data)
        has_lost_data = bool(damage.quarantines(config.data))
        _follow_order(config, storage, has_lost_data)
        unless_returned.pop_all()
    return Opened(storage, "", has_lost_data)


def _follow_order(config: NodeConfig, storage: RocksStorage, has_lost_data: bool) -> None:
    """Makes an empty node a founder if it has the order for that. The order only counts for the first start,
    so it is removed in any case."""
    order = founding_order(config.data)
    is_ordered = order.exists()
    if _is_empty(storage) and (is_ordered or storage.get(FOUNDER) is None):
        storage.commit([(FOUNDER, Note(is_ordered and not has_lost_data))])
    if is_ordered:
        try:
            order.unlink()
            sync_directory(order.parent)
        except OSError as error:
            raise StorageError(
                f"{order} cannot be removed, so it could found the cluster again: {error.strerror}; "
                "remove it yourself, and start the node again"
            ) from error


def _is_empty(storage: RocksStorage) -> bool:
    """Whether no node has run on these records yet."""
    try:
        return storage.get(INSTANCE_ID) is None
    except DamagedRecord:  # the node itself reports that
        return False


def _storage(config: NodeConfig, directory: Path, closing: ExitStack) -> RocksStorage:
    storage = RocksStorage(directory, config.cluster, config.name, config.reserve_mb << 20, blocks=False)
    closing.callback(storage.close)
    return storage
