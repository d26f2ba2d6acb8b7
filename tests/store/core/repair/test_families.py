"""Anti-entropy repairs linearizable keys, and keeps them linearizable."""

import pytest
from msgspec.structs import replace

from stormcellar.store.core.machine import DamagedRecord, FromPeer
from stormcellar.store.core.messages import Compared, Delete, Done, Failed, Merge, Obtained, Prepare, Put
from stormcellar.store.core.options import MS, QUIET, SECOND
from stormcellar.store.core.repair import antientropy
from tests.support.register_clients import ForgetfulRun
from tests.support.scripted_driver import FORGETFUL, ScriptedDriver
from tests.support.seeds import seeds

COMPARING = replace(QUIET, compare_nanos=SECOND)
LEVEL = "linearizable"
LATEST = {"changed": b"new", "deleted": None, "created": b"new"}


def after_outage(options):
    """A cluster in which n3 has missed a change, a deletion and a new key."""
    cluster = ScriptedDriver(3, options)
    for key in ("changed", "deleted"):
        cluster.call("n1", Put(key, b"old", LEVEL))
    cluster.run_for(0.1)
    cluster.stop("n3")
    for body in (Put("changed", b"new", LEVEL), Delete("deleted", LEVEL), Put("created", b"new", LEVEL)):
        assert isinstance(cluster.call("n1", body), Done)
    cluster.run_for(0.1)
    cluster.restart("n3")
    return cluster


def values(cluster, name):
    disk = cluster.disks[name]
    return {key: disk[f"p/{key}"].state.value for key in LATEST if f"p/{key}" in disk}


def converged(cluster):
    return [node.status()["repair"]["converged"] for node in cluster.nodes.values()]


def test_missed_changes_need_no_ballot():
    cluster = after_outage(COMPARING)
    cluster.is_lost = lambda source, peer, message: isinstance(message, Prepare)
    cluster.run_until(lambda: all(converged(cluster)))
    assert values(cluster, "n3") == LATEST


@pytest.mark.parametrize("asked", ["n1", "n3"])
def test_repair_respects_higher_promise(asked):
    cluster = after_outage(QUIET)
    cluster.nodes["n3"]._replica.raise_floor((10_000, "n3"))
    assert isinstance(cluster.admin(asked, "repair"), Done)
    assert values(cluster, "n3") == LATEST
    assert cluster.disks["n3"]["p/changed"].accepted > (10_000, "n3")


def test_missing_registers_are_not_converged():
    cluster = after_outage(COMPARING)
    cluster.is_lost = lambda source, peer, message: isinstance(message, Obtained | Merge)
    assert isinstance(cluster.admin("n3", "repair"), Failed)
    cluster.run_for(10)
    assert not any(converged(cluster))


def test_unaligned_registers_fail_repair():
    cluster = after_outage(QUIET)
    cluster.nodes["n3"]._replica.raise_floor((10_000, "n3"))
    cluster.is_lost = lambda source, peer, message: isinstance(message, Prepare)
    assert "could not be repaired: 3" in cluster.admin("n3", "repair").text


def test_earlier_release_is_not_converged():
    cluster = ScriptedDriver(2, COMPARING)

    def as_before(source, peer, message):
        if isinstance(message, Compared):
            cluster.step(peer, FromPeer(source, replace(message, bulk=False)))
        return isinstance(message, Compared)

    cluster.is_lost = as_before
    assert "n2 (its release cannot repair linearizable keys" in cluster.admin("n1", "repair").text
    assert not converged(cluster)[0]


def test_late_repair_revives_nothing():
    cluster = ScriptedDriver(3, FORGETFUL)
    cluster.call("n1", Put("k", b"old", LEVEL))
    late = Merge(1, 1, (("k", cluster.disks["n1"]["p/k"]),))
    cluster.call("n1", Delete("k", LEVEL))
    cluster.run_until(lambda: not any("p/k" in disk for disk in cluster.disks.values()))
    cluster.step("n2", FromPeer("n1", late))
    cluster.run_for(1)
    assert "p/k" not in cluster.disks["n2"]


def test_status_counts_keys_and_bytes():
    cluster = after_outage(COMPARING)
    for body in (Put("é", b"12345", "all"), Put("gone", b"1", "all"), Delete("gone", "all")):
        cluster.call("n1", body)
    expected = {"keys": 3, "bytes": len("changednew" + "creatednew") + 2 + 5, "counted": True}
    assert cluster.nodes["n1"].status()["data"] == expected
    cluster.crash("n1")
    assert cluster.nodes["n1"].status()["data"] == expected


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "replication"), [(4, 3), (3, 2), (5, 5)])
def test_repairs_and_moves_stay_linearizable(nodes, replication, monkeypatch):
    """Repairs race with changes, with moves, with creations in bulk and with forgetting."""
    monkeypatch.setattr(antientropy, "SETTLE_NANOS", 20 * MS)
    options = replace(QUIET, compare_nanos=100 * MS)
    repaired = 0
    for seed in seeds(4):
        run = ForgetfulRun(seed, nodes=nodes, replication=replication, options=options, loss=0.08)
        for clients in run.clients:
            clients.kinds.append("create")
        run.run()
        assert all(clients.is_linearizable() for clients in run.clients), seed
        repaired += sum([node.status()["repair"]["keys_mended_here"] for node in run.cluster.nodes.values()])
    assert repaired


def test_damaged_acceptor_keeps_up_with_ballots():
    """The others prepare ever higher ballots while they wait for it, and must not outbid its repair."""
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"1", LEVEL))
    cluster.run_for(0.1)
    disk = cluster.disks["n1"]
    damaged = disk["p/k"]

    def get(key):
        if dict.get(disk, key) is damaged:
            raise DamagedRecord(key)
        return dict.get(disk, key)

    disk.get = get
    for name in ("n2", "n3", "n1"):
        cluster.step(name, FromPeer("n2", Prepare(1, 1, "k", (1_000_000, "n2"))))
    cluster.run_until(lambda: disk["p/k"] is not damaged)
    assert not cluster.nodes["n1"].counters["event_record-not-mended"]
