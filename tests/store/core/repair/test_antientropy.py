"""Differing replicas converge under all network faults, within their bandwidth."""

from __future__ import annotations

import random
from typing import Any

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from stormcellar.harness.core.world.world import SECOND
from stormcellar.store.core import pages
from stormcellar.store.core.data.record import merge
from stormcellar.store.core.machine import FromPeer
from stormcellar.store.core.messages import (
    Admin,
    Cell,
    Compare,
    Compared,
    DataRecord,
    Delete,
    Done,
    Failed,
    Itemize,
    Itemized,
    Member,
    Obtain,
    Obtained,
    Put,
    Siblings,
)
from stormcellar.store.core.node import Node
from stormcellar.store.core.options import QUIET
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.store.core.repair import merkle
from stormcellar.store.core.repair.inventory import others
from stormcellar.store.net.peer_wire import decode_message
from stormcellar.store.net.wire import frame
from tests.support.repair_bench import COMPARING, FAST, RepairBench, cell
from tests.support.scripted_driver import ScriptedDriver
from tests.support.seeds import seeds


def planted(bench: RepairBench, rng: random.Random, keys: int) -> dict[str, DataRecord]:
    """Gives each node its own version of some keys; returns the merged records."""
    whole: dict[str, DataRecord] = {}
    for i in range(keys):
        for node in rng.sample(bench.names, rng.randint(1, len(bench.names))):
            record: DataRecord
            if i % 5 == 0:
                record = Siblings((i, 0, "n1"), ((node, rng.randint(1, 2), (b"%d" % i,)),))
            else:
                record = cell(rng.randint(1, 3), rng.choice([None, b"value %d" % i]), node)
            bench.plant(node, f"v/key {i}", record)
            whole[f"key {i}"] = merge(whole.get(f"key {i}"), record)
    return whole


@pytest.mark.parametrize("seed", seeds(4))
def test_replicas_converge_from_any_state(seed: int) -> None:
    bench = RepairBench(seed, loss=0.05, twice=0.05, core=COMPARING)
    whole = planted(bench, random.Random(seed), 300)
    bench.start()
    bench.until(lambda: all(bench.data(node) == whole for node in bench.names), 30)
    bench.until(lambda: all(bench.status(n)["repair"]["converged"] for n in bench.names), 30)


def test_messages_between_equal_replicas() -> None:
    """One question and its answer for the data, and the same for the registers."""
    bench = RepairBench(core=COMPARING)
    for node in bench.names:
        for i in range(500):
            bench.plant(node, f"v/key {i}", cell(1, b"x"))
    sent: list[Any] = []
    send = bench.cluster._network.send
    bench.cluster._network.send = lambda *message: (sent.append(message[2]), send(*message))[1]  # type: ignore[method-assign]
    bench.start()
    bench.run(5)
    kinds = [message for message in sent if isinstance(message, Compare | Compared) and not message.registers]
    assert len(kinds) <= 4 * 3 * 5 / 0.2
    assert not any(isinstance(message, Itemize | Obtain) for message in sent)


def test_repair_between_replicas_only() -> None:
    bench = RepairBench(nodes=5, replication=2, core=COMPARING)
    place = Placement(first_layout(bench.names, 2))
    for i in range(200):
        key = f"key {i}"
        bench.plant(place.replicas(key)[0][i % 2], f"v/{key}", cell(1, b"%d" % i))
    bench.start()
    bench.run(10)
    for node in bench.names:
        kept = [f"key {i}" for i in range(200) if node in place.replicas(f"key {i}")[0]]
        assert sorted(bench.data(node)) == sorted(kept)


def test_repair_while_keys_move() -> None:
    layout = first_layout(("a", "b", "c"), 2)
    joint = Placement(replace(layout, epoch=2, next=(*layout.owners, Member("d", 7))))
    moving = [key for key in map(str, range(200)) if len(joint.replicas(key)) == 2]
    assert moving
    for key in moving:
        old, new = joint.replicas(key)
        for node in {*old, *new}:
            assert set(others(joint, node, key)) == {*old, *new} - {node}
        for node in {"a", "b", "c", "d"} - {*old, *new}:
            assert others(joint, node, key) == ()


def test_repair_after_node_left() -> None:
    core = replace(FAST, tombstone_grace_nanos=2 * SECOND, hint_life_nanos=SECOND)
    bench = RepairBench(3, nodes=5, replication=3, core=core, loss=0.02)
    bench.start()
    bench.run(1)
    for i in range(60):
        assert isinstance(bench.ask("n1", Put(f"k{i}", b"v", "quorum")), Done)
        if i < 20:
            assert isinstance(bench.ask("n2", Delete(f"k{i}", "quorum")), Done)
    assert isinstance(bench.ask("n1", Admin("leave", {"node": "n5"}), 30), Done)
    rest = bench.names[:4]
    place = Placement(first_layout(rest, 3))
    lost = next(f"k{i}" for i in range(20, 60) if place.replicas(f"k{i}")[0][2] == "n1")
    bench.run(3)
    bench.kill("n1")
    bench.plant("n1", f"v/{lost}", None)
    bench.start("n1")
    bench.run(15)
    for node in rest:
        kept = [f"k{i}" for i in range(20, 60) if node in place.replicas(f"k{i}")[0]]
        assert sorted(bench.data(node)) == sorted(kept)


def test_repair_after_partition() -> None:
    bench = RepairBench(nodes=5, replication=5, loss=0.02)
    bench.start()
    bench.run(2)
    bench.cut_off("n4", "n5")
    bench.run(1)
    for i in range(40):
        for node in ("n1", "n5"):
            assert isinstance(bench.ask(node, Put(f"k{i % 30}", f"{node} {i}".encode(), "one")), Done)
    bench.ask("n2", Delete("k0", "one"))
    bench.run(3)
    assert not bench.alike()
    before = {node: len([e for e in bench.events("converged") if e.startswith(node)]) for node in bench.names}
    bench.heal()
    bench.until(bench.alike, 20)
    bench.run(8)
    for node in bench.names:
        said = [event for event in bench.events("converged") if event.startswith(node)]
        assert len(said) > before[node], node
        assert "'divergent_keys': 0" in said[-1]
    # The last write to each key has won, everywhere.
    held = bench.data("n1")
    assert set(held) == {f"k{i}" for i in range(30)}


def test_repair_with_crashes() -> None:
    bench = RepairBench(7, core=COMPARING, loss=0.05)
    whole = planted(bench, random.Random(7), 400)
    bench.start()
    rng = random.Random(1)
    for _ in range(6):
        bench.run(rng.random())
        victim = rng.choice(bench.names)
        bench.kill(victim)
        bench.run(rng.random())
        bench.start(victim)
    bench.until(lambda: all(bench.data(node) == whole for node in bench.names), 30)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_convergence_after_many_faults(seed: int) -> None:
    """Loss, duplicates, partitions, crashes and bit rot. Each key is written once, so that an acknowledged
    one must be there."""
    core = replace(FAST, scrub_nanos=2 * SECOND)
    bench = RepairBench(seed, nodes=5, replication=3, core=core, loss=0.03, twice=0.03)
    place = Placement(first_layout(bench.names, 3))
    rng = random.Random(seed)
    bench.start()
    bench.run(1)
    acknowledged: dict[str, bytes] = {}
    for turn in range(12):
        down = rng.choice(bench.names)
        match turn % 4:
            case 0:
                bench.cut_off(*rng.sample(bench.names, 2))
            case 1:
                bench.kill(down)
            case 2:
                disk = bench.disk(down)
                disk.rot([key for key in disk.readable("v/") if rng.random() < 0.3])
        for i in range(25):
            key, value = f"key {turn} {i}", b"%d" % rng.getrandbits(30)
            answer = bench.ask(rng.choice(bench.names), Put(key, value, "quorum"), 0.3)
            if isinstance(answer, Done):
                acknowledged[key] = value
        if turn % 4 == 0:
            bench.heal()
        elif turn % 4 == 1:
            bench.start(down)
        else:
            bench.run(4)  # so that the next damaged record has copies
    bench.run(20)
    assert len(acknowledged) > 150
    held = {node: bench.data(node) for node in bench.names}
    for key, value in acknowledged.items():
        assert {node for node in bench.names if key in held[node]} == set(place.replicas(key)[0])
        assert all(held[node][key].value == value for node in place.replicas(key)[0]), key
    for key in {key for kept in held.values() for key in kept}:
        assert len({held[node].get(key) for node in place.replicas(key)[0]}) == 1


def test_repair_within_bandwidth() -> None:
    rate, size = 100_000, 5_000
    bench = RepairBench(core=replace(COMPARING, repair_bytes_per_second=rate))
    for i in range(400):
        bench.plant("n1", f"v/key {i}", cell(1, bytes(size)))
    bench.start()
    began = bench.world.now
    bench.until(bench.alike, 60)
    took_s = (bench.world.now - began) / SECOND
    # Each of three nodes moves at most this much and a page; 2 MB have to reach two nodes.
    assert took_s > (2 * 400 * size - 3 * 600_000) / (3 * rate)


class Earlier(Node):
    """n3 has a release without slots: it sends no `splits`, and ignores those of others."""

    def step(self, event: Any, now: int, wall: int) -> list[Any]:
        if isinstance(event, FromPeer):
            match event.message:
                case Compared(rid, digests) if "n3" in (self.name, event.peer):
                    event = FromPeer(event.peer, Compared(rid, digests))
                case Compare(splits=splits) | Itemize(splits=splits) if splits:
                    assert "n3" not in (self.name, event.peer)
                    self.counters["asked_for_slots"] += 1
        return super().step(event, now, wall)


@pytest.mark.slow
def test_comparison_with_earlier_release(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(merkle, "SLOT_KEYS", 1)
    bench = RepairBench(core=COMPARING, make=Earlier)
    for i in range(9_000):
        for node in bench.names:
            if i % 500 or node != bench.names[i // 500 % 3]:
                bench.plant(node, f"v/key {i}", cell(1, b"x"))
    bench.start()
    bench.until(bench.alike, 30)
    nodes: list[Any] = [bench.cluster._hosts[node].process for node in bench.names]
    assert any(node._machine.counters["asked_for_slots"] for node in nodes)


def test_repair_messages_are_compatible() -> None:
    """As arrays without later fields, and with them."""
    for message, earlier in (
        (Compare(7, 1, (3,)), [120, 7, 1, [3]]),
        (Compared(7, (5, 6)), [121, 7, [5, 6]]),
        (Itemize(7, 1, (4095,), "k"), [122, 7, 1, [4095], "k"]),
    ):
        assert decode_message(msgpack.encode(earlier)) == message
        assert msgpack.decode(frame(message)[4:])[: len(earlier)] == earlier


@pytest.mark.parametrize("level", ["one", "linearizable"])
def test_repair_only_sends_durable_records(level: str) -> None:
    """After a crash, the node could make another record with the same stamp."""
    cluster = ScriptedDriver(3, replace(QUIET, compare_nanos=1_000 * SECOND))
    cluster.ask("n1", Put("k", b"v", level), lambda response: None)
    cluster.run_until(lambda: any(persist.key.endswith("/k") for persist in cluster.unsynced["n1"]))
    question = Obtain(1, cluster.nodes["n2"].epoch, ("k",), level == "linearizable")
    cluster.step("n1", FromPeer("n2", question, sender=cluster.nodes["n2"].identity))

    def has_answered() -> bool:
        return any(isinstance(send.message, Obtained) for _, _, send in cluster.messages)

    assert not has_answered()
    cluster.run_until(has_answered)


def test_admin_repair_runs_at_once() -> None:
    bench = RepairBench(core=replace(FAST, compare_nanos=0))
    whole = planted(bench, random.Random(3), 200)
    bench.start()
    bench.run(1)
    for node in bench.names:
        answer = bench.ask(node, Admin("repair"), 10)
        assert isinstance(answer, Done), answer
    assert all(bench.data(node) == whole for node in bench.names)
    assert bench.ask("n1", Admin("repair"), 10) == Done(
        1, "compared with 2 other nodes; 0 keys repaired here, 0 at others"
    )


@pytest.mark.parametrize("core", [replace(FAST, compare_nanos=0), replace(COMPARING, compare_nanos=0)])
def test_admin_repair_with_silent_node(core: Any) -> None:
    bench = RepairBench(core=core)
    bench.start()
    bench.plant("n1", "v/k", cell(1, b"x"))
    bench.run(2)
    bench.kill("n3")
    bench.run(8)
    answer = bench.ask("n1", Admin("repair"), 8)
    assert isinstance(answer, Failed)
    assert "not compared to the end with n3; " in answer.text


def test_admin_repair_waits_for_trees(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each node takes 8 s from its start."""
    monkeypatch.setattr(pages, "PAUSE_NANOS", SECOND)
    bench = RepairBench(core=replace(COMPARING, compare_nanos=0))
    whole = planted(bench, random.Random(3), 1_500)
    bench.start()
    bench.run(1)
    answer = bench.ask("n1", Admin("repair"), 3)
    assert isinstance(answer, Failed)
    assert answer.text == "this node has not built its hash trees yet"
    bench.kill("n2")
    bench.start("n2")
    answer = bench.ask("n1", Admin("repair"), 6)
    assert isinstance(answer, Failed)
    assert "n2 (has not built its hash trees yet)" in answer.text
    assert isinstance(bench.ask("n1", Admin("repair"), 60), Done)
    assert bench.data("n1") == whole


class Liar(Node):
    """Answers comparisons with unrequested, unknown or foreign data."""

    def send(self, peer: str, message: Any) -> None:
        rng = self.rng
        if self.name == "n3" and peer != self.name:
            match message:
                case Compared(rid, digests):
                    wrong = [(), digests[1:], tuple([rng.getrandbits(64) for _ in digests])]
                    message = Compared(rid, rng.choice(wrong))
                case Itemized(rid, entries):
                    keys = [(f"key {rng.randrange(400)}", rng.getrandbits(64)) for _ in range(5)]
                    message = Itemized(rid, rng.choice([entries, tuple(keys)]), rng.random() < 0.5)
                case Obtained(rid):
                    data = ((f"key {rng.randrange(400)}", Cell((1 << 60, 0, "n3"), b"a lie")),)
                    message = Obtained(rid, data, rng.randint(1, 50))
        super().send(peer, message)


@pytest.mark.slow
def test_repair_with_invalid_answers() -> None:
    """The reported records of a replica are accepted, and nothing else."""
    bench = RepairBench(2, nodes=4, replication=2, core=COMPARING, make=Liar)
    place = Placement(first_layout(bench.names, 2))
    rng = random.Random(2)
    for i in range(300):
        key = f"key {i}"
        bench.plant(rng.choice(place.replicas(key)[0]), f"v/{key}", cell(1, b"true"))
    bench.start()
    bench.run(20)
    for node in ("n1", "n2", "n4"):
        for key, record in bench.data(node).items():
            keepers = place.replicas(key)[0]
            assert node in keepers
            assert record.value == b"true" or "n3" in keepers
    kept_by_honest = [f"key {i}" for i in range(300) if "n3" not in place.replicas(f"key {i}")[0]]
    for key in kept_by_honest:
        assert all(key in bench.data(node) for node in place.replicas(key)[0])


def test_converged_needs_all_comparisons() -> None:
    bench = RepairBench(core=replace(FAST, compare_nanos=10 * SECOND))
    bench.start()
    bench.run(1)
    assert [bench.status(node)["repair"]["converged"] for node in bench.names] == [False] * 3
    bench.run(30)
    assert [bench.status(node)["repair"]["converged"] for node in bench.names] == [True] * 3


@pytest.mark.slow
def test_repair_while_disk_hangs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("stormcellar.store.core.node.UNSYNCED_BYTES_MAX", 1 << 20)
    bench = RepairBench()
    for i in range(100):
        for node in ("n1", "n2"):
            bench.plant(node, f"v/k{i}", cell(i + 1, b"x" * 100_000))
    bench.start()
    bench.disk("n3").slow(1e9)
    bench.run(10)
    process = bench.cluster._hosts["n3"].process
    assert process is not None
    assert process._machine.journal.backlog_bytes < 2 << 20  # type: ignore[attr-defined]
    bench.disk("n3").slow(1)
    bench.kill("n3")
    bench.start("n3")
    bench.until(bench.alike, 30)
