"""Hinted handoff (Dynamo, section 4.6): writes for nodes that could not accept them.

A hint is one storage record with all writes for one node and key, merged. It is delivered as a `Store`, like
a coordinator's, and deleted after the confirmation. If the node no longer keeps the key, its present replicas
get the hint. Hints only speed up repair: one that is too old or damaged is dropped, and anti-entropy does its
work. No hint is used beyond the tombstones' grace, so none restores deleted data.

A hint lives for `hint_life_s`. Its age is measured by the median of the nodes' wall clocks or by the
monotonic clock, whichever shows more, so after a restart the hints wait until the clocks of a majority are
known. The life of a hint must be shorter than the grace period of tombstones. Clocks may be wrong by half of
the difference between the two, and hints from further in the future are dropped.

A node keeps at most `hints_max` hints, and delivers them within `repair_bytes_per_second`.

A virtual machine that its host has paused treats its hints as young, until it gets the first message about
the other nodes' clocks. The replicas refuse those hints (store/core/data/age.py), but a sloppy read may see
them during that moment.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from stormcellar.marks import sometimes
from stormcellar.old_names import keep_attributes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.data.record import merge
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import DataRecord, Hint, Store, Stored
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import union
from stormcellar.store.core.pages import PAGE_BYTES, allowance_nanos, rest, walk
from stormcellar.store.core.procedure import Ask, Group, Procedure, run_all
from stormcellar.store.core.repair.throttle import Pace

keep_attributes(__name__)

HINT: Final = "h/"
"""Storage keys are `h/TARGET/KEY`; node names contain no slash."""

ROUND_NANOS: Final = 5_000_000_000
"""The time between two checks of all hints, for delivery and for age."""
DELIVERY_NANOS: Final = 2_000_000_000
"""The time for one batch, before the allowance for its bytes."""
BATCH_HINTS_MAX: Final = 64
PAGE_HINTS: Final = 500


class Kept(NamedTuple):
    """The age of a hint: by its record (wall clock), and by this process (monotonic; None: from before the
    last start)."""

    wall_ms: int
    since: int | None
    bytes: int


class Hints(Component):
    def __init__(self, node: NodeContext) -> None:
        options = node.options
        if options.hint_life_nanos >= options.tombstone_grace_nanos:
            raise ValueError(
                f"hint_life_nanos must be below tombstone_grace_nanos, {options.tombstone_grace_nanos}, got "
                f"{options.hint_life_nanos}: a hint that outlives a tombstone restores deleted data"
            )
        self.delivered = self.expired = self.refused = self.damaged = 0
        self._node = node
        self._life = options.hint_life_nanos
        self._clock_error_max = (options.tombstone_grace_nanos - options.hint_life_nanos) // 2
        self._max = options.hints_max
        self._bytes_max = options.hints_bytes_max
        self._pace = Pace(node, options.repair_bytes_per_second)
        self._kept: dict[str, dict[str, Kept]] = {}
        self._bytes = 0
        self._loaded = False
        self._delivering: set[str] = set()
        self._in_round = False

    def start(self) -> None:
        self._node.begin(self._load())

    def keep(self, target: str, key: str, record: DataRecord, since_ms: int = 0) -> bool:
        """Stores a write for `target`, merged with earlier ones. Its age counts from `since_ms` if that is
        known. False if there is no room, or the disk accepts no writes."""
        held = self._read(target, key)
        merged = record if held is None else merge(held.record, record)
        if held is not None and merged is held.record:
            return True
        known = self._kept.get(target, {}).get(key)
        kept_ms = self._node.clocks.wall() // MS if held is None else held.kept_ms
        hint = Hint(target, merged, min(kept_ms, since_ms or kept_ms))
        more = size_of(hint) - (0 if known is None else known.bytes)
        is_full = known is None and sum(map(len, self._kept.values())) >= self._max
        if is_full or 0 < more > self._bytes_max - self._bytes or self._node.write_refusal() is not None:
            sometimes("a hint found no room", key)
            self.refused += 1
            return False
        sometimes("a hint was kept", key)
        self._node.journal.put(self.storage_key(target, key), hint)
        self._remember(key, hint, None if held is not None else self._node.now)
        return True

    def storage_key(self, target: str, key: str) -> str:
        """The storage key of a hint, for `Journal.when_durable`."""
        return f"{HINT}{target}/{key}"

    def held(self, key: str) -> DataRecord | None:
        """The merged hints for `key` for all targets, with which a fallback node answers reads."""
        if not self._kept and self._loaded:
            return None
        targets = [target for target, keys in self._kept.items() if key in keys]
        if not self._loaded:
            targets = [*dict.fromkeys([*targets, *self._node.placement.names])]
        found: DataRecord | None = None
        for target in targets:
            hint = self._read(target, key)
            if hint is None:
                continue
            kept = self._kept.get(target, {}).get(key) or Kept(hint.kept_ms, None, 0)
            if self._is_young(kept, self._node.clocks.agreed()):
                sometimes("a fallback node answered with a hint", key)
                found = merge(found, hint.record)
        return found

    def member_changed(self, peer: str, state: str) -> None:
        if state == "alive" and peer in self._kept:
            self._begin(peer)

    def drop(self, storage_key: str) -> None:
        """Drops a damaged record."""
        target, _, key = storage_key[len(HINT) :].partition("/")
        self.damaged += 1
        self._forget(target, key)

    def status(self) -> dict[str, Any]:
        return {
            "hints": {
                "held": {target: len(keys) for target, keys in self._kept.items()},
                "delivered": self.delivered,
                "expired": self.expired,
                "refused": self.refused,
                "damaged": self.damaged,
            }
        }

    # The index ---------------------------------------------------------------------------------------

    def _load(self) -> Procedure[None]:
        """Rebuilds the index, page by page."""
        self._loaded = yield from walk(self._node, HINT, self._load_one, count=PAGE_HINTS)
        self._round_later()

    def _load_one(self, target_and_key: str) -> int:
        target, _, key = target_and_key.partition("/")
        hint = self._read(target, key)
        if hint is not None:
            self._remember(key, hint, None)
        return size_of(hint)

    def _read(self, target: str, key: str) -> Hint | None:
        storage_key = self.storage_key(target, key)
        try:
            held = self._node.journal.get(storage_key)
        except DamagedRecord:
            self.drop(storage_key)
            return None
        return held if isinstance(held, Hint) else None

    def _remember(self, key: str, hint: Hint, since: int | None) -> None:
        of_target = self._kept.setdefault(hint.target, {})
        known = of_target.get(key) or Kept(hint.kept_ms, since, 0)
        of_target[key] = known._replace(wall_ms=hint.kept_ms, bytes=size_of(hint))
        self._bytes += of_target[key].bytes - known.bytes
        self._round_later()

    def _forget(self, target: str, key: str) -> None:
        self._node.journal.put(self.storage_key(target, key), None)
        of_target = self._kept.get(target, {})
        known = of_target.pop(key, None)
        if known is None:
            return
        self._bytes -= known.bytes
        if not of_target:
            del self._kept[target]

    # Delivery ----------------------------------------------------------------------------------------

    def _round_later(self) -> None:
        if self._kept and self._loaded and not self._in_round:
            self._in_round = True
            self._node.after(ROUND_NANOS, self._round)

    def _round(self) -> None:
        self._in_round = False
        for target in list(self._kept):
            self._begin(target)
        self._round_later()

    def _begin(self, target: str) -> None:
        """Delivers the hints for `target`, unless that is in progress."""
        if target not in self._delivering:
            self._delivering.add(target)
            self._node.run(self._deliver(target), 3600 * SECOND, lambda done: self._delivering.remove(target))

    def _deliver(self, target: str) -> Procedure[None]:
        """Delivers batches that grow with each success. After a failure the rest waits for the next round."""
        keys, count = list(self._kept[target]), 1
        for start in range(0, len(keys), self._node.page(PAGE_HINTS)):
            ready = self._ready(target, keys[start : start + self._node.page(PAGE_HINTS)])
            while ready and count:
                batch: list[tuple[str, Hint]] = []
                size = 0
                while ready and len(batch) < count and size < PAGE_BYTES:
                    hint = self._read(target, ready[0])
                    if hint is not None:
                        batch.append((ready[0], hint))
                        size += size_of(hint)
                    del ready[0]
                well = yield from self._hand_over(target, batch)
                count = min(2 * count, self._node.page(BATCH_HINTS_MAX)) if well else 0
            yield from rest(self._node)

    def _ready(self, target: str, keys: list[str]) -> list[str]:
        """Those of `keys` whose hints can be delivered now. Outdated ones are dropped."""
        ready, agreed = [], self._node.clocks.agreed()
        for key in keys:
            kept = self._kept.get(target, {}).get(key)
            is_young = None if kept is None else self._is_young(kept, agreed)
            if is_young is False:
                sometimes("a hint expired", key)
                self.expired += 1
                self._forget(target, key)
            elif is_young and all(map(self._node.alive, self._takers(target, key))):
                ready.append(key)
        return ready

    def _is_young(self, kept: Kept, agreed: int | None) -> bool | None:
        """Whether a hint may be used: its age by the clock that the nodes agree on, and by the time in this
        process, whichever is greater. None: not known yet. A hint from the future comes from a wrong clock,
        so its age is unknown."""
        own_age = 0 if kept.since is None else self._node.now - kept.since
        if agreed is None:
            return None if kept.since is None else own_age < self._life
        age = agreed - kept.wall_ms * MS
        return age > -self._clock_error_max and max(age, own_age) < self._life

    def _takers(self, target: str, key: str) -> tuple[str, ...]:
        """The nodes that receive the hints for `target`."""
        owners = union(self._node.placement.replicas(key))
        return (target,) if target in owners else owners

    def _hand_over(self, target: str, batch: list[tuple[str, Hint]]) -> Procedure[bool]:
        if not self._node.epoch:
            return False
        size = size_of([hint.record for _, hint in batch])
        confirmed = yield from run_all(
            [self._store(self._takers(target, key), key, hint) for key, hint in batch],
            DELIVERY_NANOS + allowance_nanos(size),
        )
        for (key, sent), well in zip(batch, confirmed, strict=True):
            if well:
                sometimes("a hint was delivered", key)
                self.delivered += 1
                hint = self._read(target, key)
                if hint is not None and hint.record == sent.record:  # it has not changed since
                    self._forget(target, key)
            elif kept := self._kept.get(target, {}).pop(key, None):
                self._kept[target][key] = kept  # at the end, so that it does not delay others
        yield from self._pace.spend(size)
        return all(confirmed)

    def _store(self, takers: tuple[str, ...], key: str, hint: Hint) -> Procedure[bool]:
        question = Store(self._node.next_rid(), self._node.epoch, key, hint.record, since_ms=hint.kept_ms)
        answers = yield Ask((Group(takers, len(takers)),), question)
        return sum([isinstance(answer, Stored) for _, answer in answers]) == len(takers)
