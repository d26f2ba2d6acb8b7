"""The disk of a simulated node: group commits, crashes, and faults.

One commit runs at a time. It takes a random time and contains all records that were persisted before it
began. A crash loses the records that wait, and keeps a random prefix of the running commit: records are
written in order, so none survives without all before it. A stalled disk keeps none of it. A full disk commits
a few more records from its reserve. After those it commits nothing, and drops nothing.

A damaged record is still listed, but cannot be read until it is written again.
Undetected damage is left out, as the real storage has checksums.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from stormcellar.harness.bundled_store.sim.links import FREE_BYTES
from stormcellar.harness.bundled_store.sim.payloads import CommitPayload
from stormcellar.harness.core.world.disk import STALLED, DiskState
from stormcellar.harness.core.world.failpoints import Failpoints
from stormcellar.harness.core.world.world import US, World
from stormcellar.harness.statements.node_steps import NodeStep
from stormcellar.store.core.journal import row_of, size_of
from stormcellar.store.core.machine import DamagedRecord, Persist
from stormcellar.store.core.messages import Record

WRITE_NS_PER_BYTE: Final = 5
READ_NS_PER_BYTE: Final = 2
"""Large records are written at 200 MB a second, and read at 500. A read blocks the node meanwhile."""

_ROTTEN: Final[Any] = object()
"""The value of a damaged record."""


@dataclass(frozen=True, slots=True)
class DiskOptions:
    """The duration of a commit is uniform between these limits. `torn`: a part of it may survive a crash."""

    commit_min_us: int = 300
    commit_max_us: int = 2000
    torn: bool = True
    reserve_records: int = 100
    """What a full disk still commits. It is so little that runs also see the reserve run out."""


class SimDisk(DiskState):
    """A simulated disk. `boot` counts the starts of the process, and is durable like the records."""

    def __init__(self, world: World, name: str, options: DiskOptions) -> None:
        super().__init__(sync_ms=(options.commit_min_us + options.commit_max_us) / 2000)
        self.boot = 0
        self.read_bytes = 0
        """The bytes of large records that have been read until now."""
        self.failpoints: Failpoints | None = None
        self._name = name
        self._sync: NodeStep | None = None
        self._world = world
        self._rng = world.random(f"disk {name}")
        self._min_ns = options.commit_min_us * US
        self._span_ns = (options.commit_max_us - options.commit_min_us) * US
        self._torn = options.torn
        self._reserve_records = options.reserve_records
        self._written_while_full = 0
        self._reported_reserve = False
        self._durable: dict[str, Record] = {}
        self._large_bytes: dict[str, int] = {}
        self._keys: list[str] = []  # sorted; the order of code points is that of UTF-8 bytes
        self._waiting: list[Persist] = []
        self._committing: list[Persist] = []
        self._refused: Callable[[bool], None] | None = None

    @property
    def has_reserve(self) -> bool:
        """Whether the disk is full, but still commits."""
        return self.full and self._written_while_full < self._reserve_records

    def get(self, key: str) -> Record | None:
        """The durable record; raises `DamagedRecord`."""
        found = self._durable.get(key)
        if found is _ROTTEN:
            raise DamagedRecord(key)
        self.read_bytes += self._large_bytes.get(key, 0)
        return found

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        """As `Records.scan`."""
        keys = self._keys
        first = bisect_right(keys, after) if after >= prefix else bisect_left(keys, prefix)
        found = keys[first : first + limit]
        if found and not found[-1].startswith(prefix):
            del found[bisect_right(found, prefix, key=lambda key: key[: len(prefix)]) :]
        return found

    def rows(self, keys: Sequence[str]) -> list[bytes | None]:
        """As `Records.rows`."""
        return [b"" if found is _ROTTEN else row_of(found) for found in map(self._durable.get, keys)]

    def prepare(self, key: str, record: Record) -> None:
        """Stores a record at once, before the node starts."""
        self._keep([Persist(0, key, record)])

    def persist(self, effect: Persist) -> None:
        """Adds a record to the next commit."""
        self._waiting.append(effect)

    def commit(self, on_durable: Callable[[int], None], on_room: Callable[[bool], None]) -> None:
        """Begins a commit of all waiting records, unless one is running or none waits. Afterwards
        `on_durable` gets the last token, and must call `commit` again for later records. A full disk calls
        `on_room(True)`, and again when its reserve has run out. `on_room(False)` follows when it has room."""
        if not self._waiting or self._committing:
            return
        if self.full and not self.has_reserve:
            self._refuse(on_room)
            return
        self._committing, self._waiting = self._waiting, []
        if self.failpoints is not None:
            self._sync = NodeStep("sync", self._name, "", CommitPayload(self._committing), self._world.now)
            self.failpoints.take(self._sync)
        takes_ns = int((self._min_ns + int(self._rng.random() * self._span_ns)) * self.slowness)
        takes_ns += WRITE_NS_PER_BYTE * sum(map(_large_bytes, self._committing))
        self._world.at(self._world.now + takes_ns, self._finish, self._committing, on_durable, on_room)

    def _finish(
        self, batch: list[Persist], on_durable: Callable[[int], None], on_room: Callable[[bool], None]
    ) -> None:
        if batch is not self._committing:
            return  # a crash came first
        sync, self._committing = self._sync, []  # `on_room` may begin the next commit
        if self.full and not self.has_reserve:
            self._waiting = batch + self._waiting
            self._refuse(on_room)
        else:
            self._keep(batch)
            if self.full:
                self._written_while_full += len(batch)
                self._refuse(on_room)
            if self.failpoints is not None and sync is not None:
                self.failpoints.synced(sync, self._world.now)
            on_durable(batch[-1].token)

    def _refuse(self, on_room: Callable[[bool], None]) -> None:
        if self._refused is None or self._reported_reserve != self.has_reserve:
            self._refused, self._reported_reserve = on_room, self.has_reserve
            on_room(True)

    def crash(self) -> int:
        """Loses what is not durable; returns the number of lost records."""
        may_tear = self._torn and self.slowness < STALLED
        survive = self._rng.randint(0, len(self._committing) if may_tear else 0)
        lost = len(self._committing) - survive + len(self._waiting)
        self._keep(self._committing[:survive])
        self._committing, self._waiting = [], []
        self._refused = None
        return lost

    def close(self) -> None:
        """A clean shutdown: keeps all persisted records, unless even the reserve is used up."""
        if not self.full or self.has_reserve:
            self._keep(self._committing + self._waiting)
        self._committing, self._waiting = [], []
        self._refused = None

    def fill(self, full: bool) -> None:
        """Fills the disk, or makes room again."""
        self.full = full
        if not full:
            self._written_while_full = 0
        if not full and self._refused is not None:
            refused, self._refused = self._refused, None
            refused(False)

    def slow(self, factor: float) -> None:
        """Multiplies the duration of commits by `factor`; 1 is normal."""
        if factor <= 0:
            raise ValueError(f"a disk is slower by a factor greater than 0, not {factor}")
        self.slowness = factor

    def readable(self, prefix: str = "") -> list[str]:
        """The storage keys with this prefix and an undamaged record, in order."""
        found = self.scan(prefix, "", len(self._keys))
        return [key for key in found if self._durable[key] is not _ROTTEN]

    @property
    def rotten(self) -> list[str]:
        """The storage keys of damaged records, in order."""
        return [key for key in self._keys if self._durable[key] is _ROTTEN]

    def rot(self, keys: Iterable[str]) -> list[str]:
        """Damages the undamaged records of `keys`; returns their keys."""
        rotten = [key for key in keys if self._durable.get(key, _ROTTEN) is not _ROTTEN]
        self._durable.update(dict.fromkeys(rotten, _ROTTEN))
        return rotten

    def wipe(self) -> int:
        """Loses all data and the boot number; returns the number of lost records."""
        lost = len(self._durable)
        self.boot = 0
        self._durable.clear()
        self._large_bytes.clear()
        self._keys.clear()
        return lost

    def _keep(self, effects: list[Persist]) -> None:
        durable, keys = self._durable, self._keys
        for effect in effects:
            key = effect.key
            self._large_bytes[key] = _large_bytes(effect)
            if effect.record is not None:
                if key not in durable:
                    insort(keys, key)
                durable[key] = effect.record
            elif durable.pop(key, None) is not None:
                del keys[bisect_left(keys, key)]


def _large_bytes(effect: Persist) -> int:
    """The bytes of a record that cost time."""
    return max(0, size_of(effect.record) - FREE_BYTES)
