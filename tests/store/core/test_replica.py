"""One replica: accepted and refused writes, edits that are made once, and the actor's name."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from stormcellar.store.core.data.actor import Actor
from stormcellar.store.core.data.counters import value
from stormcellar.store.core.data.edits import REMEMBERED_MAX, Edits
from stormcellar.store.core.data.hlc import HybridClock
from stormcellar.store.core.data.record import RECORD_BYTES_MAX
from stormcellar.store.core.journal import Journal
from stormcellar.store.core.machine import Effect, Persist
from stormcellar.store.core.messages import (
    Accept,
    Add,
    AddRemove,
    Answer,
    Assign,
    Cell,
    Count,
    DataRecord,
    Edit,
    Elements,
    Fetch,
    Fetched,
    Fields,
    List,
    Listed,
    Lock,
    PeerMessage,
    Queried,
    Register,
    Session,
    Siblings,
    Stamp,
    Store,
    Stored,
    Unable,
    Update,
    Updated,
)
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.store.core.questions import LargeAnswers
from stormcellar.store.core.replica import Replica
from tests.support.random_driver import MemoryDisk

EPOCH_US = 1_700_000_000_000_000


class Bench:
    """A replica with a fake node context and a disk that confirms at once."""

    def __init__(self, disk: MemoryDisk | None = None, seed: int = 1) -> None:
        self.disk = MemoryDisk() if disk is None else disk
        self.name = "n1"
        self.instance_id = 36**3
        self.boot = 1
        self.rng = random.Random(seed)
        self.now = 0
        self.wall = EPOCH_US * 1_000
        self.placement = Placement(first_layout(["n1"], 1))
        self.sent: list[PeerMessage] = []
        self.events: list[str] = []
        self.large_answers = LargeAnswers()
        self.refuses: str | None = None
        self.journal = Journal(self.disk, self._emit, self.send)
        self.clock = HybridClock(self.name, self.journal)
        self.actor = Actor(self)  # type: ignore[arg-type]
        self.hints = Keeper(room=False)
        self.replica = Replica(self, self.actor)  # type: ignore[arg-type]
        self.edits = Edits(self, self.replica, self.actor)  # type: ignore[arg-type]
        self._rid = 0
        self._session = 0

    @property
    def epoch(self) -> int:
        return self.placement.epoch

    def stamp(self) -> Stamp:
        return self.clock.stamp(self.wall // 1_000)

    def write_refusal(self, uses_reserve: bool = False) -> str | None:
        return self.refuses

    def _emit(self, effect: Effect) -> None:
        assert isinstance(effect, Persist)
        self.disk.keep(effect)
        self._unsynced = effect.token

    def send(self, peer: str, message: PeerMessage) -> None:
        self.sent.append(message)

    def happened(self, kind: str, /, **fields: object) -> None:
        self.events.append(kind)

    def restarted(self) -> Bench:
        return Bench(self.disk, seed=2)

    def answer(self, question: PeerMessage) -> Answer | None:
        self.sent.clear()
        (self.replica.questions | self.edits.questions)[type(question)]("n2", question)
        if hasattr(self, "_unsynced"):
            self.journal.persisted(self._unsynced)
        return self.sent[0] if self.sent else None  # type: ignore[return-value]

    def update(self, edit: Edit, rid: int = 0, session: int | None = None, **more: object) -> Answer | None:
        """Send an edit in the current session; opens one if needed."""
        self._rid += 1
        question = Update(rid or self._rid, 1, "k", edit, session or self._session, None, 100_000)
        if more:
            question = Update(
                *[more.get(name, getattr(question, name)) for name in question.__struct_fields__]
            )
        found = self.answer(question)
        if isinstance(found, Session) and session is None:
            self._session = found.session
            return self.update(edit, rid, **more)
        return found

    @property
    def session(self) -> int:
        return self._session

    def kept(self) -> DataRecord | None:
        return self.replica.record("k")


def stamp(at: int = 0) -> Stamp:
    return EPOCH_US + at, 0, "n2"


def test_edit_without_session() -> None:
    bench = Bench()
    assert isinstance(bench.answer(Update(1, 1, "k", Add(5), 0, None, 1_000)), Session)
    assert bench.kept() is None


@pytest.mark.parametrize("edit", [Add(5), AddRemove((b"x",), ()), Assign(b"", b"v")])
def test_repeated_edit_is_done_once(edit: Edit) -> None:
    bench = Bench()
    first = bench.update(edit, rid=7)
    assert isinstance(first, Updated)
    assert bench.update(edit, rid=7) == first
    assert bench.kept() == first.record


def test_duplicate_edit_after_restart() -> None:
    bench = Bench()
    bench.update(Add(5), rid=7)
    again = bench.restarted()
    assert isinstance(again.update(Add(5), rid=7, session=bench.session), Session)
    held = again.kept()
    assert isinstance(held, Count)
    assert value(held) == 5


def test_duplicate_of_refused_write() -> None:
    """The coordinator has an answer that the write had no effect."""
    bench = Bench()
    bench.update(Add(1))
    bench.refuses = "disk-full"
    assert bench.update(Add(5), rid=7) == Unable(7, "disk-full")
    bench.refuses = None
    assert bench.update(Add(5), rid=7) == Unable(7, "disk-full")
    assert isinstance(bench.update(Add(5), rid=8), Updated)


def test_duplicate_of_declined_write() -> None:
    bench = Bench()
    bench.refuses = "overloaded"
    cell = Cell(stamp(), b"v")
    assert bench.answer(Store(7, 1, "k", cell)) == Unable(7, "overloaded")
    bench.refuses = None
    assert bench.answer(Store(7, 1, "k", cell)) == Unable(7, "overloaded")
    assert bench.answer(Store(8, 1, "k", cell)) == Stored(8)


def test_duplicate_of_stored_write() -> None:
    """The coordinator may not get the first answer, and must not tell its client that there was no effect."""
    bench = Bench()
    cell = Cell(stamp(), b"v")
    assert bench.answer(Store(7, 1, "k", cell)) == Stored(7)
    bench.refuses = "disk-full"
    assert bench.answer(Store(7, 1, "k", cell)) == Stored(7)
    assert bench.answer(Store(8, 1, "k", Cell(stamp(1), b"w"))) == Unable(8, "disk-full")
    assert bench.kept() == cell


def test_forgotten_duplicate_edit_is_ignored() -> None:
    bench = Bench()
    for rid in range(1, REMEMBERED_MAX + 3):
        assert isinstance(bench.update(Add(1), rid=rid), Updated)
    before = bench.kept()
    assert bench.update(Add(1), rid=1) is None
    assert bench.kept() == before


def test_equal_rids_of_two_coordinators() -> None:
    bench = Bench()
    bench.update(Add(1), rid=7)
    other = bench.answer(Update(7, 1, "k", Add(1), 0, None, 1_000))
    assert isinstance(other, Session)
    assert isinstance(bench.update(Add(1), rid=7, session=other.session), Updated)
    held = bench.kept()
    assert isinstance(held, Count)
    assert value(held) == 2


def actors(record: DataRecord | None) -> list[str]:
    match record:
        case Count(entries):
            return [entry[0] for entry in entries]
        case Siblings(_, siblings):
            return [sibling[0] for sibling in siblings]
        case Elements(seen):
            return [actor for actor, _ in seen]
    return []


@pytest.mark.parametrize("edit", [Add(1), AddRemove((b"x",), ()), Assign(b"", b"v")])
def test_actor_name_after_restart(edit: Edit) -> None:
    bench = Bench()
    bench.update(edit)
    again = bench.restarted()
    again.update(edit)
    assert actors(again.kept()) == ["n1#1000.0"]


@pytest.mark.parametrize("edit", [Add(1), AddRemove((b"x",), ()), Assign(b"", b"v")])
def test_edits_after_lost_records(edit: Edit) -> None:
    """New events do not hide the old ones that other replicas still have."""
    bench = Bench()
    bench.update(edit)
    bench.update(edit)
    old = bench.kept()
    assert old is not None
    bench.replica.restore("k", None)
    bench.update(edit)
    bench.replica.merge_in("k", old)
    assert actors(bench.kept()) == ["n1#1000.0", "n1#1000.1"]
    assert bench.restarted().actor.name == "n1#1000.1"


def test_actor_name_changes_once_per_epoch() -> None:
    bench = Bench()
    bench.update(Add(1))
    bench.replica.drop("k")
    bench.replica.merge_in("k", Count((("a", 1, 0),)))
    assert bench.actor.name == "n1#1000.1"
    bench.replica.drop("k")
    assert bench.actor.name == "n1#1000.1"
    bench.placement.epoch = 2
    bench.replica.merge_in("k", Count((("a", 1, 0),)))
    bench.replica.drop("k")
    assert bench.actor.name == "n1#1000.2"


def test_edit_after_forgotten_tombstone() -> None:
    bench = Bench()
    for _ in range(5):
        updated = bench.update(Assign(b"", b"old"))
    assert isinstance(updated, Updated)
    old = updated.record
    assert isinstance(old, Siblings)
    bench.replica.merge_in(
        "k", Siblings(old.stamp, tuple([(actor, seen, ()) for actor, seen, _ in old.entries]))
    )
    bench.replica.drop("k")
    bench.update(Assign(b"", b"new"))
    bench.replica.merge_in("k", old)
    held = bench.kept()
    assert isinstance(held, Siblings)
    assert [values for _, _, values in held.entries] == [(b"new",)]
    assert bench.actor.name == "n1#1000.0"


def test_actor_name_of_long_node_name() -> None:
    bench = Bench()
    bench.name = "x" * 64
    bench.instance_id = (1 << 62) - 1
    assert len(Actor(bench).name) <= 64  # type: ignore[arg-type]


def test_edit_merges_seen_record() -> None:
    bench = Bench()
    seen = Elements((("a", 5),), ((b"x", (("a", 5),)),))
    updated = bench.update(AddRemove((b"y",), (b"x",)), seen=seen)
    assert isinstance(updated, Updated)
    assert isinstance(updated.record, Elements)
    assert [element for element, _ in updated.record.dots] == [b"y"]
    assert dict(updated.record.seen)["a"] == 5


def test_write_to_key_above_limit() -> None:
    bench = Bench()
    many = tuple([b"%04d" % number for number in range(1_000)])
    assert isinstance(bench.update(AddRemove(many, ())), Updated)
    refused = bench.update(AddRemove((b"one more",), ()), bytes_max=5_000)
    assert isinstance(refused, Unable)
    assert refused.code == "too-large"
    assert isinstance(bench.update(AddRemove((), many[:10]), bytes_max=5_000), Updated)


def test_map_size_limit_excludes_repairs() -> None:
    bench = Bench()
    large = Fields((("f", stamp(), bytes(900)),))
    other = Fields((("g", stamp(), bytes(900)),))
    assert bench.answer(Store(1, 1, "k", large, "", 1_000)) == Stored(1)
    refused = bench.answer(Store(2, 1, "k", other, "", 1_000))
    assert isinstance(refused, Unable)
    assert refused.code == "too-large"
    assert bench.answer(Store(3, 1, "k", Fields((("f", stamp(1), None),)), "", 1)) == Stored(3)
    assert bench.answer(Store(4, 1, "k", other)) == Stored(4)


def test_merge_above_message_limit() -> None:
    bench = Bench()
    halves = [Fields(((name, stamp(), bytes(RECORD_BYTES_MAX // 2)),)) for name in "fg"]
    assert bench.answer(Store(1, 1, "k", halves[0])) == Stored(1)
    refused = bench.answer(Store(2, 1, "k", halves[1]))
    assert isinstance(refused, Unable)
    assert bench.kept() == halves[0]
    assert bench.events == ["too-large"]


def test_stored_stamps_move_clock() -> None:
    bench = Bench()
    for at, record in enumerate(
        [
            Cell(stamp(10**9), b"v"),
            Siblings(stamp(2 * 10**9), (("a", 1, (b"v",)),)),
            Fields((("f", stamp(3 * 10**9), b"v"),)),
        ]
    ):
        bench.answer(Store(at, 1, f"k{at}", record))
        assert bench.clock.stamp(EPOCH_US) > (EPOCH_US + (at + 1) * 10**9, 0, "n1")


class Keeper:
    """Fake `Hints`."""

    def __init__(self, room: bool) -> None:
        self.room = room
        self.kept: dict[str, DataRecord] = {}

    def keep(self, target: str, key: str, record: DataRecord, since_ms: int) -> bool:
        self.kept[key] = record
        return self.room

    def storage_key(self, target: str, key: str) -> str:
        return f"h/{target}/{key}"

    def held(self, key: str) -> DataRecord | None:
        return self.kept.get(key)


def test_fallback_node_answers_with_hint() -> None:
    bench = Bench()
    bench.replica._hints = Keeper(room=True)  # type: ignore[assignment]
    cell = Cell(stamp(), b"v")
    assert bench.answer(Store(1, 1, "k", cell, "n3")) == Stored(1)
    assert bench.kept() is None
    assert bench.answer(Fetch(2, 1, "k")) == Fetched(2, cell)
    newer = Cell(stamp(1), b"w")
    bench.answer(Store(3, 1, "k", newer))
    assert bench.answer(Fetch(4, 1, "k")) == Fetched(4, newer)


def test_hint_store_is_full() -> None:
    bench = Bench()
    bench.replica._hints = Keeper(room=False)
    refused = bench.answer(Store(1, 1, "k", Cell(stamp(), b"v"), "n3"))
    assert isinstance(refused, Unable)
    assert refused.code == "overloaded"


def test_list_keys_in_pages() -> None:
    bench = Bench()
    for key in ("b", "a", "c", "ü", "z", "ab", "\x01"):
        bench.answer(Store(1, 1, key, Cell(stamp(), b"v")))
    for question, keys, more in (
        (List(1, 1, "", "", 3, False), ("\x01", "a", "ab"), True),
        (List(2, 1, "", "ab", 10, False), ("b", "c", "z", "ü"), False),
        (List(3, 1, "a", "", 10, False), ("a", "ab"), False),
        (List(4, 1, "", "", 10, True), (), False),
    ):
        listed = bench.answer(question)
        assert isinstance(listed, Listed)
        assert (listed.keys, listed.more, listed.examined) == (keys, more, len(keys) + more)
        assert listed.contents == ()


def test_list_contents_that_fit() -> None:
    bench = Bench()
    cells = [Cell(stamp(number), bytes(size)) for number, size in enumerate((700_000, 700_000, 700_000, 9))]
    for key, cell in zip("abcd", cells, strict=True):
        bench.answer(Store(1, 1, key, cell))
    first, rest = (bench.answer(List(2, 1, "", after, 10, False, True)) for after in ("", "b"))
    assert isinstance(first, Listed)
    assert isinstance(rest, Listed)
    assert (first.keys, first.more, rest.keys, rest.more) == (("a", "b"), True, ("c", "d"), False)
    assert first.contents + rest.contents == tuple([Fetched(0, cell) for cell in cells])


def test_list_registers_without_their_history() -> None:
    bench = Bench()
    state = Register(b"v", 7, (("n1", 3),))
    lock = Lock(("n1", 4), "consensus", ("locked",), False, None)
    bench.answer(Accept(1, 1, "k", (1, "n1"), state, (1, "n1")))
    bench.answer(Accept(2, 1, "locked", (1, "n1"), replace(state, lock=lock), (1, "n1")))
    listed = bench.answer(List(3, 1, "", "", 10, True, True))
    assert isinstance(listed, Listed)
    assert listed.keys == ("k", "locked")
    assert listed.contents == (Queried(0, (1, "n1"), Register(b"v", 0, ())), None)
