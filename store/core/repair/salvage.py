"""Works out the content of keys from the records of stopped nodes, when too few are left for a cluster.

Data records are merged, and of the acceptors, the one with the highest ballot counts. So a write that was
never acknowledged may appear, as it might after any read. A locked key gets the new value if its transaction
is known to have committed, and otherwise keeps the old one.

A key is *covered* if the survivors include one node of every majority of its owners, and so have each write
that a majority has acknowledged. That also holds for later layouts, because a majority of these owners would
have stored the first of them. For a covered key, only the owners count, since a former owner or a hint may
still have a value that was deleted long ago. For any other key, every copy is better than none.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import groupby
from typing import NamedTuple, Protocol

from stormcellar.store.core.data.record import merge, response
from stormcellar.store.core.data.scan import found
from stormcellar.store.core.machine import DamagedRecord, Records
from stormcellar.store.core.messages import (
    Acceptor,
    DataRecord,
    Found,
    Hint,
    Lock,
    ReadResponse,
    Record,
    Register,
    is_nothing,
)
from stormcellar.store.core.ownership.layout import Lists, Placement, union
from stormcellar.store.core.ownership.moves import arcs
from stormcellar.store.core.repair.hints import HINT
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, DATA
from stormcellar.store.core.transactions.ending import finished, is_held
from stormcellar.store.core.transactions.manager import DECISIONS


class StoppedRecords(Records, Protocol):
    def keys(self, prefix: str) -> Iterator[str]:
        """The readable storage keys with `prefix`, in order."""
        ...


class Survivor(NamedTuple):
    """`is_owner`: this is the instance that the newest layout names, and not an earlier or later one."""

    name: str
    records: StoppedRecords
    is_owner: bool


class Coverage(NamedTuple):
    """The shares of the keys with `replicas` replicas that are not covered: those that have an owner among
    the survivors, and those that have none."""

    replicas: int
    partial: float
    absent: float


class Salvage:
    """`place` is the newest layout that a survivor knows, and `wall_ms` decides what has expired."""

    def __init__(self, survivors: Sequence[Survivor], place: Placement, wall_ms: int) -> None:
        self._survivors = survivors
        self._place = place
        self._wall_ms = wall_ms
        self._owners = {survivor.name for survivor in survivors if survivor.is_owner}
        self._sources_for = cache(self._sources)
        self.damaged: dict[str, None] = {}
        """The keys so far of which a copy could not be read."""
        self.in_doubt: dict[str, None] = {}
        """The keys so far that a transaction with an unknown outcome was about to change."""

    @property
    def absent_owners(self) -> list[str]:
        return [name for name in self._place.names if name not in self._owners]

    def gaps(self) -> list[Coverage]:
        """An entry for each number of replicas whose keys are not all covered."""
        before, after = self._place.rings[0], self._place.rings[-1]
        gaps = []
        for old_n, new_n in self._place.counts():
            partial = absent = 0.0
            for arc in arcs(before, after, old_n, new_n):
                if self._owners.isdisjoint(arc.old + arc.new):
                    absent += arc.share
                elif not self._is_covered((arc.old, arc.new)):
                    partial += arc.share
            if partial or absent:
                gaps.append(Coverage(old_n, partial, absent))
        return gaps

    def items(self, prefix: str, linearizable: bool) -> Iterator[tuple[str, ReadResponse]]:
        """The keys with `prefix` that have any content, in order."""
        families = [ACCEPTOR] if linearizable else [DATA, *map(_hints_for, self._place.names)]
        listings = [
            _listing(survivor.records, family, prefix) for survivor in self._survivors for family in families
        ]
        for key, _ in groupby(heapq.merge(*listings)):
            content = self._linearizable(key) if linearizable else self._merged(key)
            if not is_nothing(content):
                yield key, content

    def _is_covered(self, lists: Lists) -> bool:
        return all(2 * len(self._owners.intersection(owners)) >= len(owners) for owners in lists)

    def _sources(self, lists: Lists) -> Sequence[Survivor]:
        if not self._is_covered(lists):
            return self._survivors
        return [
            survivor for survivor in self._survivors if survivor.is_owner and survivor.name in union(lists)
        ]

    def _copies(self, family: str, key: str) -> list[Record]:
        copies = []
        for survivor in self._sources_for(self._place.replicas(key)):
            try:
                if (record := survivor.records.get(family + key)) is not None:
                    copies.append(record)
            except DamagedRecord:
                self.damaged[key] = None
        return copies

    def _merged(self, key: str) -> ReadResponse:
        copies = self._copies(DATA, key)
        if not self._is_covered(self._place.replicas(key)):
            for owner in self._place.names:
                copies += self._copies(_hints_for(owner), key)
        merged: DataRecord | None = None
        for copy in copies:
            record = copy.record if isinstance(copy, Hint) else copy
            if isinstance(record, DataRecord):
                merged = merge(merged, record)
        return response(0, self._place.bucket(key).conflict, merged, self._wall_ms)

    def _state(self, key: str) -> Register | None:
        acceptors = [copy for copy in self._copies(ACCEPTOR, key) if isinstance(copy, Acceptor)]
        return max(acceptors, key=lambda acceptor: acceptor.accepted).state if acceptors else None

    def _linearizable(self, key: str) -> ReadResponse:
        state = self._state(key)
        if state is not None and (lock := state.lock) is not None:
            committed = self._has_committed(lock)
            if committed is None and lock.writes:
                self.in_doubt[key] = None
            state = finished(key, state, {lock.transaction: bool(committed)})
        if state is None or 0 < state.expires_ms <= self._wall_ms:
            return Found(0, None)
        return found(0, state, False)

    def _has_committed(self, lock: Lock) -> bool | None:
        """None if the survivors cannot tell."""
        first_key = lock.keys[0]
        first = self._state(first_key)
        if first is not None and any(done.transaction == lock.transaction for done in first.committed):
            return True
        if lock.way == "two-phase" and (first is None or is_held(first, lock.transaction)):
            return self._decision(lock)
        return False if self._is_covered(self._place.replicas(first_key)) else None

    def _decision(self, lock: Lock) -> bool | None:
        """What the coordinator of a two-phase commit has stored."""
        coordinator, number = lock.transaction
        for survivor in self._survivors:
            if survivor.name == coordinator:
                try:
                    if survivor.records.get(f"{DECISIONS}{number}") is not None:
                        return True
                except DamagedRecord:
                    return None
        return None


def _hints_for(owner: str) -> str:
    return f"{HINT}{owner}/"


def _listing(records: StoppedRecords, family: str, prefix: str) -> Iterator[str]:
    """The clients' keys with `prefix` in one family."""
    for storage_key in records.keys(family + prefix):
        if (key := storage_key.removeprefix(family)) > AFTER_RESERVED:
            yield key
