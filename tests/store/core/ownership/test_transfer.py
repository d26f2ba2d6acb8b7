"""The transfer of data to new owners, and the cleanup on the old ones."""

from __future__ import annotations

import pytest
from msgspec.msgpack import Decoder, Encoder
from msgspec.structs import replace

from stormcellar.store.core.data.hlc import HybridClock
from stormcellar.store.core.data.record import written_since
from stormcellar.store.core.machine import Effect, FromPeer, Happened, Persist, Send
from stormcellar.store.core.messages import (
    Cell,
    Count,
    Delete,
    Done,
    Fields,
    Found,
    Get,
    Pull,
    Pulled,
    Put,
    Record,
)
from stormcellar.store.core.options import MS, QUIET, SECOND
from stormcellar.store.core.ownership import transfer
from stormcellar.store.core.replica import ACCEPTOR, DATA
from stormcellar.store.net.peer_wire import decode_message
from tests.support.random_driver import MemoryDisk, RandomDriver, calm
from tests.support.register_clients import MembershipRun

encode = Encoder().encode
decode_record = Decoder(Record).decode

LEVELS = ("quorum", "linearizable")


def filled(cluster: RandomDriver, keys: int) -> None:
    for i in range(keys):
        for level in LEVELS:
            assert isinstance(cluster.call("n1", Put(f"k{i}", b"%d" % i, level), 5_000), Done)


def read(cluster: RandomDriver, key: str, level: str, at: str = "n2") -> bytes | None:
    """Repeats the read if it timed out by chance: timers may fire before messages arrive."""
    answers = [cluster.call(at, Get(key, level))]
    while not isinstance(answers[-1], Found):
        assert len(answers) < 4, answers
        answers.append(cluster.call(at, Get(key, level)))
    return answers[-1].value


def joined(cluster: RandomDriver, name: str) -> None:
    """Wait until `name` is an owner, and all owners know that."""

    def there() -> bool:
        newest = cluster.newest()
        informed = all(cluster.placement(node).epoch == newest.epoch for node in newest.names)
        return not newest.joint and name in newest.names and informed

    cluster.run_until(there)


def kept(cluster: RandomDriver, name: str, family: str) -> set[str]:
    return {key[len(family) :] for key in cluster.disks[name] if key.startswith(family) and "\x00" not in key}


def test_new_node_gets_exactly_its_keys() -> None:
    cluster = calm(4, early_timers=0.0)
    filled(cluster, 30)
    assert isinstance(cluster.call("n1", Delete("k0", "quorum")), Done)
    cluster.add("n5")
    joined(cluster, "n5")
    place = cluster.newest()
    mine = {key for key in (f"k{i}" for i in range(30)) if "n5" in place.replicas(key)[0]}
    assert mine
    assert kept(cluster, "n5", DATA) == mine
    assert kept(cluster, "n5", ACCEPTOR) == mine
    while cluster.advance():
        assert cluster.now < 100 * SECOND
    for name in cluster.names:
        own = {f"k{i}" for i in range(30) if name in place.replicas(f"k{i}")[0]}
        assert kept(cluster, name, ACCEPTOR) <= own
        assert kept(cluster, name, DATA) <= own
    for i in range(1, 30):
        for level in LEVELS:
            assert read(cluster, f"k{i}", level) == b"%d" % i
    assert read(cluster, "k0", "quorum") is None


def test_transfer_resumes_after_crash(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transfer, "PAGE", 8)
    cluster = calm(3)
    filled(cluster, 60)
    cluster.add("n4")
    node = cluster.nodes["n4"]
    cluster.run_until(lambda: node._transfer._records > 80)
    while cluster.unsynced["n4"]:
        cluster.advance()
    cluster.crash("n4")
    resumed = cluster.nodes["n4"]._transfer
    assert any(source.after for source in resumed._sources.values())
    joined(cluster, "n4")
    for i in range(60):
        for level in LEVELS:
            assert read(cluster, f"k{i}", level) == b"%d" % i


def test_transfer_rate_limit() -> None:
    cluster = calm(3)
    filled(cluster, 50)
    cluster.options = replace(QUIET, transfer_per_second=50)
    cluster.add("n4")
    cluster.run_until(lambda: cluster.newest().joint)
    began = cluster.now
    cluster.run_until(lambda: not cluster.newest().joint)
    moved = len(kept(cluster, "n4", ACCEPTOR))
    assert moved > 30
    assert cluster.now - began >= (moved + 3 * moved) * SECOND // 50  # each old owner sends the data records


def test_pull_returns_only_moving_keys() -> None:
    cluster = calm(3)
    filled(cluster, 20)
    cluster.add("n4")
    cluster.run_until(lambda: cluster.placement("n2").joint and not cluster.nodes["n2"].journal.writes)
    epoch, after, found = cluster.placement("n2").epoch, "", []
    for _ in range(20):
        effects = cluster.nodes["n2"].step(FromPeer("n4", Pull(1, epoch, after, 3)), cluster.now, cluster.now)
        page = next(
            effect.message
            for effect in effects
            if isinstance(effect, Send) and isinstance(effect.message, Pulled)
        )
        assert len(page.data) <= 3
        found += [key for key, _ in page.data]
        after = page.through
        if not page.more:
            break
    place = cluster.placement("n2")
    assert found == sorted(key for key in (f"k{i}" for i in range(20)) if "n4" in place.pullers(key))


@pytest.mark.parametrize(("level", "family"), [("quorum", DATA), ("linearizable", ACCEPTOR)])
def test_pages_that_are_cut_by_size(level: str, family: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transfer, "PAGE_BYTES", 1_000)
    cluster = calm(3)
    keys = [f"k{i}" for i in range(20)]
    for key in keys:
        assert isinstance(cluster.call("n1", Put(key, b"x" * 400, level), 5_000), Done)
    cluster.add("n4")
    joined(cluster, "n4")
    assert kept(cluster, "n4", family) == {key for key in keys if "n4" in cluster.newest().replicas(key)[0]}


def test_transfer_of_large_values() -> None:
    cluster = calm(3)
    for i in range(6):
        cluster.call("n1", Put(f"k{i}", b"x" * 300_000, "quorum"))
    cluster.add("n4")
    joined(cluster, "n4")
    assert cluster.newest().names == ("n1", "n2", "n3", "n4")
    for i in range(6):
        assert read(cluster, f"k{i}", "quorum") == b"x" * 300_000


def test_former_owner_sends_data_back() -> None:
    cluster = calm(4)
    place = cluster.newest()
    key = next(f"k{i}" for i in range(100) if place.replicas(f"k{i}")[0][0] == "n4")
    cell = Cell((cluster.clock_offsets["n4"] // 1000, 0, "n4"), b"only here")
    while cluster.unsynced["n4"]:
        cluster.advance()
    cluster.disks["n4"][DATA + key] = cell
    cluster.stop("n4")
    assert isinstance(cluster.admin("n1", "leave", node="n4"), Done)
    assert read(cluster, key, "quorum", "n1") is None
    cluster.restart("n4")
    gossip(cluster, "n4")
    while cluster.advance():
        assert cluster.now < 200 * SECOND
    assert read(cluster, key, "quorum", "n1") == b"only here"
    assert not kept(cluster, "n4", DATA)


def gossip(cluster: RandomDriver, name: str) -> None:
    """Send the node's epoch to n1, as SWIM's pings do."""
    cluster.nodes["n1"]._layout_state.observe_epoch(name, 1)
    cluster.run_until(lambda: cluster.placement(name).epoch > 1)


@pytest.mark.parametrize(("age_s", "older"), [(10, False), (100, True)])
def test_old_data_are_not_sent_back(age_s: int, older: bool) -> None:
    wall = 1_000 * SECOND
    cell = Cell(((wall - age_s * SECOND) // 1_000, 0, "n1"), b"v")
    assert written_since(cell, wall - 50 * SECOND) is (None if older else cell)
    count = Count((("n1", 1, 0),))
    assert written_since(count, wall - 50 * SECOND) is count


def test_young_map_fields_are_sent_back() -> None:
    old, young = ("name", (1_000, 0, "n1"), b"Ann"), ("age", (60_000_000, 0, "n1"), b"31")
    assert written_since(Fields((young, old)), 50 * SECOND) == Fields((young,))
    assert written_since(Fields((old,)), 50 * SECOND) is None


def test_leftover_records_stay_deleted() -> None:
    cluster = calm(3)
    cluster.options = replace(QUIET, tombstone_grace_nanos=QUIET.hint_life_nanos + SECOND)
    cluster.add("n4", with_seeds=False)
    old = Cell((1, 0, "n1"), b"deleted long ago")
    for i in range(20):
        cluster.disks["n4"][f"{DATA}k{i}"] = old
    cluster.clock_offsets["n4"] = 24 * 3600 * SECOND
    cluster.admin("n1", "join", node="n4", birth=cluster.instance_id("n4"))
    joined(cluster, "n4")
    assert [read(cluster, f"k{i}", "quorum") for i in range(20)] == [None] * 20


def test_transfer_status_and_events() -> None:
    cluster = calm(3)
    filled(cluster, 20)
    cluster.options = replace(QUIET, transfer_per_second=20)
    told: list[Happened] = []
    carry_out = cluster.carry_out

    def listening(name: str, effect: object) -> None:
        if isinstance(effect, Happened):
            told.append(effect)
        carry_out(name, effect)  # type: ignore[arg-type]

    cluster.carry_out = listening  # type: ignore[method-assign]
    cluster.add("n4")
    cluster.run_until(lambda: cluster.nodes["n4"].status().get("transfer", {}).get("records_pulled", 0) > 0)
    status = cluster.nodes["n4"].status()["transfer"]
    assert 0 <= status["arcs_done"] <= status["arcs"]
    joined(cluster, "n4")
    assert {"layout-adopted", "transfer-done"} <= {effect.kind for effect in told}


def test_clock_after_transfer() -> None:
    """So a write by the new owner wins over the data that it pulled."""
    cluster = calm(3)
    late = (10**15, 0, "n1")
    for name in ("n1", "n2", "n3"):
        cluster.disks[name][DATA + "k"] = Cell(late, b"old")
    cluster.add("n4")
    joined(cluster, "n4")
    assert isinstance(cluster.nodes["n4"].clock, HybridClock)
    assert cluster.nodes["n4"].stamp() > late
    assert cluster.now < 10**15 * MS


@pytest.mark.slow
def test_runs_with_encoded_records_and_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Notes have free formats, which msgpack changes: tuples become lists."""
    keep, carry_out = MemoryDisk.keep, RandomDriver.carry_out

    def keep_coded(self: MemoryDisk, persist: Persist) -> None:
        record = persist.record and decode_record(encode(persist.record))
        keep(self, Persist(persist.token, persist.key, record))

    def carry_out_coded(self: RandomDriver, name: str, effect: Effect) -> None:
        if isinstance(effect, Send):
            effect = Send(effect.peer, decode_message(encode(effect.message)))
        carry_out(self, name, effect)

    monkeypatch.setattr(MemoryDisk, "keep", keep_coded)
    monkeypatch.setattr(RandomDriver, "carry_out", carry_out_coded)
    for seed in range(3):
        voyage = MembershipRun(seed)
        voyage.run(30, crashes=0.2, wipes=0.05)
        assert voyage.lost == []
        assert all(clients.is_linearizable() for clients in voyage.clients)
