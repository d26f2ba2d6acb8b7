"""Damaged records are found and repaired, and acceptors keep their promises."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.verdict import Status
from stormcellar.store.core.machine import DamagedRecord, FromPeer, Persist
from stormcellar.store.core.messages import (
    NO_BALLOT,
    Acceptor,
    Admin,
    Ballot,
    Done,
    Failed,
    Found,
    Get,
    Hint,
    Member,
    Note,
    Prepare,
    Put,
    Record,
    Register,
)
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.store.core.procedure import Group
from stormcellar.store.core.repair import scrub
from stormcellar.store.core.replica import Replica
from tests.support.random_driver import MemoryDisk, RandomDriver
from tests.support.register_clients import RegisterClients
from tests.support.repair_bench import FAST, RepairBench, cell
from tests.support.seeds import seeds

STILL = replace(FAST, compare_nanos=0)


def written(
    seed: int = 1, nodes: int = 3, replication: int = 3, core: Any = STILL, **network: float
) -> RepairBench:
    bench = RepairBench(seed, nodes, replication, core, **network)
    bench.start()
    bench.run(1)
    for i in range(40):
        assert isinstance(bench.ask("n1", Put(f"k{i}", b"v%d" % i, "all"), 10), Done)
        if i % 4 == 0:
            assert isinstance(bench.ask("n2", Put(f"r{i}", b"r%d" % i, "linearizable"), 10), Done)
    bench.run(1)
    return bench


def rot(bench: RepairBench, node: str, prefix: str, share: float = 1.0) -> list[str]:
    rng = random.Random(1)
    disk = bench.disk(node)
    return disk.rot([key for key in disk.readable(prefix) if rng.random() < share])


@pytest.mark.parametrize(("nodes", "replication"), [(3, 3), (5, 3), (5, 5), (2, 2)])
def test_damaged_data_is_repaired(nodes: int, replication: int) -> None:
    bench = written(nodes=nodes, replication=replication, loss=0.02)
    before = bench.data("n1")
    rotten = rot(bench, "n1", "v/", 0.5)
    assert len(rotten) > 3
    assert bench.data("n1") != before
    answer = bench.ask("n1", Admin("scrub"), 30)
    assert isinstance(answer, Done), answer
    assert f"{len(rotten)} damaged, {len(rotten)} mended" in answer.detail
    assert bench.data("n1") == before
    assert bench.status("n1")["scrub"]["not_mended"] == {}


def test_read_triggers_repair() -> None:
    bench = written()
    rot(bench, "n1", "v/k1")
    assert bench.ask("n3", Get("k1", "quorum")) == Found(1, b"v1")
    bench.run(1)
    assert bench.data("n1")["k1"].value == b"v1"


def test_refused_repair_is_repeated_soon() -> None:
    """The first ballot of a node may be too low, and it cannot serve the key until the second attempt."""
    bench = written()
    for node in bench.names:
        bench.plant(node, "p/late", Acceptor((10**9, "n2"), NO_BALLOT, None))
    bench.disk("n1").rot(["p/late"])
    bench.ask("n1", Admin("scrub"), 0.1)
    bench.run(1)
    assert bench.status("n1")["scrub"]["mended"] == 1


def test_scrub_covers_all_records() -> None:
    bench = RepairBench(core=replace(STILL, scrub_nanos=20 * SECOND))
    for node in bench.names:
        for i in range(1000):
            bench.plant(node, f"v/k{i}", cell(1, b"x"))
    bench.disk("n1").rot(["v/k999"])
    bench.start()
    bench.run(8)
    assert 0 < bench.status("n1")["scrub"]["scanned"] < 900
    bench.kill("n1")
    bench.start("n1")
    bench.run(14)
    assert "k999" in bench.data("n1")
    assert bench.status("n1")["scrub"]["scanned"] < 1000


def test_all_copies_are_damaged() -> None:
    bench = written()
    for node in bench.names:
        bench.disk(node).rot(["v/k3"])
    bench.disk("n1").rot(["v/k4"])
    answer = bench.ask("n1", Admin("scrub"), 10)
    assert isinstance(answer, Failed)
    assert "1 left, 'v/k3' 0 of the 2 other replicas needed have answered, n2, n3 cannot" in answer.text
    assert "k4" in bench.data("n1")
    assert "v/k3" in bench.status("n1")["scrub"]["not_mended"]


def test_one_undamaged_copy_left() -> None:
    bench = written()
    for node in ("n1", "n2"):
        bench.disk(node).rot(["v/k3"])
    assert isinstance(bench.ask("n1", Admin("scrub"), 10), Done)
    assert isinstance(bench.ask("n2", Admin("scrub"), 10), Done)
    assert bench.alike()
    assert bench.status("n1")["scrub"]["doubtful"] == 1


def test_too_many_damaged_acceptors() -> None:
    """Their common value may have been chosen, and no other node knows it."""
    bench = written()
    for node in ("n1", "n2"):
        bench.disk(node).rot(["p/r4"])
    answer = bench.ask("n1", Admin("scrub"), 10)
    assert isinstance(answer, Failed)
    assert "'p/r4'" in answer.text
    assert "n2 cannot" in answer.text
    assert isinstance(bench.ask("n3", Get("r4", "linearizable")), Failed)


def test_lost_record_is_reported() -> None:
    bench = written()
    bench.plant("n1", "v/only here", cell(1, b"x"))
    bench.disk("n1").rot(["v/only here"])
    assert isinstance(bench.ask("n1", Admin("scrub"), 10), Done)
    assert bench.status("n1")["scrub"]["lost"] == 1
    assert not bench.disk("n1").scan("v/only", "", 1)


def test_repair_waits_for_replicas() -> None:
    """The replica that answers may have missed a write that the damaged one had confirmed."""
    bench = written()
    rot(bench, "n1", "v/k1")
    bench.kill("n3")
    answer = bench.ask("n1", Admin("scrub"), 8)
    assert isinstance(answer, Failed)
    assert "1 of the 2 other replicas needed have answered" in answer.text
    assert "k1" not in bench.data("n1")
    bench.start("n3")
    bench.until(lambda: "k1" in bench.data("n1"), 20)


@pytest.mark.parametrize(("nodes", "replication"), [(3, 3), (5, 5), (5, 3)])
def test_damaged_acceptor_rejoins(nodes: int, replication: int) -> None:
    bench = written(nodes=nodes, replication=replication, loss=0.02)
    before = bench.data("n1", "p/")
    rotten = rot(bench, "n1", "p/r")
    assert rotten
    answer = bench.ask("n1", Admin("scrub"), 60)
    assert isinstance(answer, Done), answer
    for key, acceptor in bench.data("n1", "p/").items():
        if f"p/{key}" in rotten:
            assert acceptor.promised > before[key].promised
            assert acceptor.accepted == acceptor.promised
            # This replica may have missed a write in a lost message.
            assert acceptor.state is not None
            assert acceptor.state.value == key.encode()
    for i in range(0, 40, 4):
        assert bench.ask("n1", Get(f"r{i}", "linearizable"), 5) == Found(1, b"r%d" % i)


def promised_and_forgotten() -> Ballot:
    """Only n1 has promised a high ballot, whose proposer may return to it. Then it restarts, loses the record
    and repairs it. Returns its promise."""
    bench = written()
    ballot = (1_000, "n2")
    process = bench.cluster._hosts["n1"].process
    assert process is not None
    process.feed(FromPeer("n2", Prepare(1, 1, "r4", ballot)))
    bench.run(0.1)
    assert bench.data("n1", "p/")["r4"].promised == ballot
    bench.kill("n1")
    bench.start("n1")
    bench.disk("n1").rot(["p/r4"])
    assert isinstance(bench.ask("n1", Admin("scrub"), 10), Done)
    promised: Ballot = bench.data("n1", "p/")["r4"].promised
    return promised


def test_promise_survives_damage() -> None:
    assert promised_and_forgotten() > (1_000, "n2")


def test_promise_without_ballot_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scrub.Scrub, "_ballot", lambda self: self._node.proposer.ballot())
    assert promised_and_forgotten() < (1_000, "n2")


def test_damaged_record_of_former_replica() -> None:
    bench = RepairBench(nodes=5, replication=2, core=STILL)
    place = Placement(first_layout(bench.names, 2))
    foreign = next(key for key in map(str, range(100)) if "n1" not in place.replicas(key)[0])
    bench.plant("n1", f"v/{foreign}", cell(1, b"x"))
    bench.plant("n1", f"p/{foreign}", Acceptor((1, "n1"), (1, "n1"), Register(b"x", 1, ())))
    bench.plant("n1", "p/\x00layout/1", Acceptor((1, "n1"), NO_BALLOT, None))
    bench.plant("n1", "h/n2/k", Hint("n2", cell(1, b"x"), 1))
    bench.plant("n1", "m/scrub", Note("v/k"))
    planted = [f"v/{foreign}", f"p/{foreign}", "p/\x00layout/1", "h/n2/k", "m/scrub"]
    bench.start()
    bench.disk("n1").rot(planted)
    assert isinstance(bench.ask("n1", Admin("scrub"), 10), Done)
    bench.run(1)
    assert not set(planted) & set(bench.disk("n1").scan("", "", 1000))


def test_damaged_note_ends_node() -> None:
    bench = written()
    bench.disk("n1").rot(["m/ballots"])
    bench.ask("n1", Admin("scrub"), 2)
    bench.run(1)
    assert bench.cluster.states()["n1"] == "down"
    assert "'m/ballots' is damaged" in bench.cluster._hosts["n1"].damage or ""


@pytest.mark.parametrize("n", range(2, 9))
def test_enough_replicas_meet_majorities(n: int) -> None:
    """Not counting the damaged node; they also meet each other."""
    nodes = tuple([f"n{i}" for i in range(n)])
    peers, need = scrub._without("n0", nodes)
    majority = n // 2 + 1
    assert peers == nodes[1:]
    assert need <= len(peers)
    assert need + (majority - 1) > len(peers)
    assert 2 * need > len(peers)
    assert scrub._without("x", nodes) == Group(nodes, majority)


def test_scrub_while_keys_move() -> None:
    layout = first_layout(("a", "b", "c", "d"), 3)
    place = Placement(replace(layout, epoch=2, next=(*layout.owners, Member("e", 7))))

    class Stub:
        class _node:
            name = "a"

    for key in map(str, range(100)):
        lists = place.replicas(key)
        groups = scrub.Scrub._others(Stub, place, key)  # type: ignore[arg-type]
        if not any("a" in nodes for nodes in lists):
            assert groups == ()
        else:
            assert [group.need for group in groups] == [2] * len(lists)
            assert all("a" not in group.peers for group in groups)


# Acceptors are damaged at any moment, and registers stay linearizable.


class Rotting(MemoryDisk):
    def __init__(self) -> None:
        super().__init__()
        self.rotten: dict[str, None] = {}

    def get(self, key: str, default: Any = None) -> Record | None:
        if key in self.rotten:
            raise DamagedRecord(key)
        return super().get(key, default)

    def keep(self, persist: Persist) -> None:
        self.rotten.pop(persist.key, None)
        super().keep(persist)


class RottingSoup(RandomDriver):
    """Damages one acceptor at a time, as promises of a majority would be lost for good."""

    def start(self, name: str) -> None:
        if not isinstance(self.disks[name], Rotting):
            self.disks[name] = Rotting()
        super().start(name)

    def rot(self, key: str) -> bool:
        disks = [disk for disk in self.disks.values() if isinstance(disk, Rotting)]
        if any(disk.rotten for disk in disks):
            return False
        disk = self.rng.choice(disks)
        if f"p/{key}" in disk:
            disk.rotten[f"p/{key}"] = None
        return True


def brewed(seed: int, nodes: int) -> tuple[RegisterClients, int]:
    """A run with damaged acceptors, and the number of repairs."""
    cluster = RottingSoup(seed, nodes=nodes, replication=nodes, loss=0.1, duplicates=0.1)
    clients = RegisterClients(cluster, "linearizable")
    for _ in range(50):
        clients.invoke()
        for _ in range(cluster.rng.choice((0, 5, 30, 60))):
            cluster.advance()
        if cluster.rng.random() < 0.3:
            cluster.rot(clients.key)
        if cluster.rng.random() < 0.03:
            cluster.crash(cluster.rng.choice(cluster.names))
    for _ in range(3000):
        if not cluster.advance():
            break
    return clients, sum([node._scrub.counts["mended"] for node in cluster.nodes.values()])


def judged(clients: RegisterClients) -> Status:
    return Linearizable(CasRegister()).check(clients.history).status


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, 5])
def test_linearizable_with_damaged_acceptors(nodes: int) -> None:
    mended = 0
    played = seeds(15)
    for seed in played:
        clients, count = brewed(seed, nodes)
        assert judged(clients) is Status.VALID, seed
        mended += count
    assert mended > len(played)


def _forgets_its_promises(monkeypatch: pytest.MonkeyPatch) -> None:
    restore = Replica.restore_acceptor
    monkeypatch.setattr(
        Replica,
        "restore_acceptor",
        lambda self, key, acceptor: restore(self, key, Acceptor(NO_BALLOT, NO_BALLOT, None)),
    )


def _believes_one_other(monkeypatch: pytest.MonkeyPatch) -> None:
    without = scrub._without
    monkeypatch.setattr(scrub, "_without", lambda name, nodes: without(name, nodes)._replace(need=1))


def _asks_with_a_ballot_of_its_own_making(monkeypatch: pytest.MonkeyPatch) -> None:
    """It ignores earlier promises, and stores its data as accepted long ago."""
    restore = Replica.restore_acceptor
    monkeypatch.setattr(
        Replica,
        "restore_acceptor",
        lambda self, key, acceptor: restore(
            self, key, replace(acceptor, promised=NO_BALLOT, accepted=NO_BALLOT)
        ),
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "break_it", [_forgets_its_promises, _believes_one_other, _asks_with_a_ballot_of_its_own_making]
)
def test_wrong_rejoin_is_detected(
    break_it: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    break_it(monkeypatch)
    assert any(judged(brewed(seed, 3)[0]) is Status.INVALID for seed in range(300))
