from functools import partial

import pytest

from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.core.interfaces.cluster import (
    ClientPartition,
    Clock,
    ClusterError,
    Disk,
    Drift,
    Evidence,
    Kill,
    Lost,
    Membership,
    NotSent,
    PacketConditions,
    Packets,
    Partition,
    Pause,
    Power,
    Rot,
    Strobe,
)
from stormcellar.harness.core.world.clock import EPOCH_NS
from stormcellar.harness.core.world.world import MS, SECOND
from stormcellar.store.core.machine import Input
from stormcellar.store.core.messages import Done, Put, Status
from tests.support.echo import Echo

NODES = ("n1", "n2", "n3")


def a_cluster(seed: int = 1) -> SimCluster:
    """One of echo nodes, started."""
    heard: list[Input] = []
    cluster = SimCluster(NODES, 1, seed, make=partial(Echo, heard))
    assert cluster.world.complete(cluster.start(NODES)).took_effect
    return cluster


def request(cluster: SimCluster, node: str, body, timeout_s: float = 1.0):
    async def main():
        session = await cluster.connect(node)
        return await session.request(body, timeout_s)

    return cluster.world.complete(main())


def test_capabilities_of_simulated_cluster():
    cluster = a_cluster()
    for capability in (
        Kill,
        Pause,
        Partition,
        ClientPartition,
        Packets,
        Clock,
        Strobe,
        Drift,
        Disk,
        Membership,
    ):
        assert isinstance(cluster, capability)


def test_setup_and_teardown(tmp_path):
    cluster = SimCluster(NODES, 2, 1)
    run = cluster.world.complete
    run(cluster.setup(tmp_path))
    assert cluster.states() == dict.fromkeys(NODES, "up")
    cluster_id = cluster.peek_status("n1")["cluster_id"]
    run(cluster.pause(("n1",)))
    run(cluster.bump({"n2": -500}))
    run(cluster.kill(("n3",)))
    run(cluster.teardown())
    run(cluster.teardown())
    assert cluster.states() == dict.fromkeys(NODES, "down")
    logs = {node: (tmp_path / "nodes" / f"{node}.log").read_text().splitlines() for node in NODES}
    assert logs["n1"][0].startswith("   0.200000000 ")
    said = {node: [line[15:] for line in lines] for node, lines in logs.items()}
    serves = "serves {'why': ''}"
    identified = f"cluster-identified {{'cluster_id': '{cluster_id}'}}"
    assert said == {
        "n1": ["start, boot 1", serves, identified, "paused", "stop"],
        "n2": ["start, boot 1", serves, "clock bumped by -500 ms", "stop"],
        "n3": ["start, boot 1", serves, "killed; requests broken: 0; records lost: 0"],
    }


def test_teardown_without_setup():
    cluster = SimCluster(NODES, 2, 1)
    cluster.world.complete(cluster.teardown())


def test_logs_cannot_be_written(tmp_path):
    (tmp_path / "nodes").write_text("in the way")
    cluster = SimCluster(NODES, 2, 1)
    with pytest.raises(ClusterError, match="cannot write node logs to"):
        cluster.world.complete(cluster.setup(tmp_path))


def test_connection_to_killed_node():
    cluster = a_cluster()
    evidence = cluster.world.complete(cluster.kill(("n2", "n1")))
    assert evidence == Evidence(True, "refusing connections: n1, n2; 0 requests broken, 0 records lost")
    before = cluster.world.now
    with pytest.raises(NotSent, match="n1 refused the connection"):
        request(cluster, "n1", Status())
    assert before < cluster.world.now < before + 10 * MS
    assert cluster.states() == {"n1": "down", "n2": "down", "n3": "up"}


def test_kill_and_start_without_effect():
    cluster = a_cluster()
    run = cluster.world.complete
    run(cluster.kill(("n1",)))
    assert not run(cluster.kill(("n1",))).took_effect
    assert run(cluster.start(NODES)) == Evidence(True, "answering again: n1")
    assert run(cluster.start(NODES)) == Evidence(False, "answering again: none")


def test_start_keeps_durable_records():
    cluster = a_cluster()
    run = cluster.world.complete
    assert request(cluster, "n1", Put("x", b"1", "one")) == Done(1)
    run(cluster.kill(("n1",)))
    before = cluster.world.now
    assert run(cluster.start(("n1",))).took_effect
    assert cluster.world.now >= before + 200 * MS
    assert request(cluster, "n1", Status()).status["boot"] == 2


def test_evidence_of_pause_and_resume():
    cluster = a_cluster()
    run = cluster.world.complete
    assert run(cluster.pause(("n3",))) == Evidence(True, "silent for 0.1 s: n3")
    assert cluster.states()["n3"] == "paused"
    assert not run(cluster.pause(("n3",))).took_effect
    evidence = run(cluster.resume(NODES))
    assert evidence.took_effect
    assert evidence.detail == "answering again: n3; 2 inputs were held back"
    assert not run(cluster.resume(NODES)).took_effect


def test_kill_of_paused_node():
    cluster = a_cluster()
    run = cluster.world.complete
    run(cluster.pause(("n1",)))
    assert run(cluster.kill(("n1",))).took_effect
    assert not run(cluster.resume(("n1",))).took_effect
    assert run(cluster.start(("n1",))).took_effect
    assert cluster.states()["n1"] == "up"


def test_evidence_of_cut_and_healing():
    cluster = a_cluster()
    run = cluster.world.complete
    evidence = run(cluster.cut({"n1": frozenset({"n2", "n3"}), "n3": frozenset({"n1"})}))
    assert evidence == Evidence(
        True,
        "3 links cut; 0 probes crossed them, and 3 crossed the other links",
    )
    request(cluster, "n1", Put("x", b"1", "one"))
    cluster.world.run_until(cluster.world.now + 100 * MS)
    assert run(cluster.heal()) == Evidence(True, "1 of 3 cut links dropped 1 messages")
    assert run(cluster.heal()) == Evidence(False, "0 of 0 cut links dropped 0 messages")


def test_healing_of_cut_without_traffic():
    cluster = a_cluster()
    run = cluster.world.complete
    run(cluster.cut({"n1": frozenset({"n2"})}))
    assert run(cluster.heal()) == Evidence(False, "0 of 1 cut links dropped 0 messages")


def test_grudge_without_enemies_cuts_nothing():
    cluster = a_cluster()
    assert not cluster.world.complete(cluster.cut({"n1": frozenset()})).took_effect


def test_clients_cut_off_from_node():
    cluster = SimCluster(NODES, 3, 1)
    run = cluster.world.complete
    run(cluster.start(NODES))

    async def main():
        session = await cluster.connect("n1")
        assert await session.request(Put("x", b"1", "all"), 1.0) == Done(1)
        evidence = await cluster.cut_clients(("n1",))
        assert evidence == Evidence(True, "do not answer clients: n1")
        with pytest.raises(Lost, match="n1 did not answer in time"):
            await session.request(Put("x", b"2", "all"), 1.0)
        with pytest.raises(NotSent, match="n1 did not answer in time"):
            await cluster.connect("n1")
        other = await cluster.connect("n2")
        assert isinstance(await other.request(Put("x", b"3", "all"), 1.0), Done)
        assert (await cluster.heal_clients()).detail.startswith("3 messages from and to clients were")
        again = await cluster.connect("n1")
        assert isinstance(await again.request(Put("x", b"4", "all"), 1.0), Done)
        assert not (await cluster.heal_clients()).took_effect

    run(main())


def test_response_in_flight_during_client_cut():
    cluster = a_cluster()

    async def main():
        session = await cluster.connect("n1")
        cluster.world.at(cluster.world.now + 100_000, cluster._network.part_clients, ["n1"])
        with pytest.raises(Lost, match="n1 did not answer in time"):
            await session.request(Status(), 0.5)

    cluster.world.complete(main())


def test_kill_during_client_cut():
    cluster = a_cluster()
    run = cluster.world.complete

    async def main():
        session = await cluster.connect("n1")
        await cluster.cut_clients(("n1",))
        assert (await cluster.kill(("n1",))).took_effect
        assert (await cluster.start(("n1",))).took_effect
        await cluster.heal_clients()
        before = cluster.world.now
        with pytest.raises(Lost, match="n1 reset the connection"):
            await session.request(Status(), 5.0)
        assert cluster.world.now < before + 10 * MS

    run(main())


def test_probes_pass_client_cut():
    cluster = a_cluster()
    run = cluster.world.complete
    run(cluster.cut_clients(NODES))
    assert run(cluster.kill(("n1",))).took_effect
    assert run(cluster.start(("n1",))) == Evidence(True, "answering again: n1")
    assert run(cluster.pause(("n2",))).took_effect
    assert run(cluster.resume(("n2",))).took_effect


@pytest.mark.parametrize(
    "behaviour",
    [
        PacketConditions(delay_ms=50, jitter_ms=10),
        PacketConditions(loss=0.2),
        PacketConditions(duplicate=0.2),
        PacketConditions(delay_ms=50, reorder=0.2),
        PacketConditions(corrupt=0.2),
        PacketConditions(rate_kbit=500),
    ],
)
def test_evidence_of_packet_conditions(behaviour):
    cluster = SimCluster(NODES, 3, 1)
    run = cluster.world.complete
    run(cluster.start(NODES))
    evidence = run(cluster.shape(("n1", "n2"), behaviour))
    assert evidence.took_effect
    assert evidence.detail.startswith("before: probes took ")
    request(cluster, "n1", Put("x", b"1", "one"))
    evidence = run(cluster.unshape())
    assert evidence.took_effect
    assert evidence.detail.startswith("of ")
    assert run(cluster.unshape()) == Evidence(False, "no messages")


def test_packet_fault_without_effect():
    cluster = a_cluster()
    assert not cluster.world.complete(cluster.shape((), PacketConditions(loss=1))).took_effect
    assert not cluster.world.complete(cluster.shape(("n1",), PacketConditions())).took_effect


def test_clock_bump_and_reset():
    cluster = a_cluster()
    run = cluster.world.complete
    evidence = run(cluster.bump({"n2": 250, "n1": -100}))
    assert evidence == Evidence(True, "clocks moved: n1 by -100 ms, n2 by +250 ms")
    skew = request(cluster, "n2", Status()).status["wall_ms"] - (EPOCH_NS + cluster.world.now) // MS
    assert skew in (249, 250)
    assert run(cluster.reset()).detail == "clocks moved: n1 by +100 ms, n2 by -250 ms"
    assert run(cluster.reset()) == Evidence(False, "clocks moved: none")


def test_strobe_until_reset():
    cluster = a_cluster()
    run = cluster.world.complete
    began = cluster.world.now
    evidence = run(cluster.strobe({"n2": -70_000, "n1": 5}, 3))
    assert evidence == Evidence(True, "in 6 ms clocks moved: n1 by +5 and -5 ms, n2 by -70000 and +70000 ms")
    assert cluster.world.now == began + 6 * MS
    before = cluster.world.events
    cluster.world.run_until(began + 6 * MS + 3600 * SECOND)
    assert cluster.world.events < before + 100, "jumps cost nothing"
    assert run(cluster.reset()).detail.startswith("clocks moved: n1 by -5 ms after 1200003 jumps, ")
    assert run(cluster.reset()) == Evidence(False, "clocks moved: none")


def test_reset_of_drift_without_gain():
    cluster = a_cluster()
    cluster._hosts["n1"].clock.drift(50_000, cluster.world.now)
    assert cluster.world.complete(cluster.reset()).took_effect
    cluster.world.run_until(cluster.world.now + SECOND)
    assert cluster._hosts["n1"].clock.offset_ms(cluster.world.now) == 0


def test_unknown_node_is_named():
    cluster = a_cluster()
    for coroutine in (
        cluster.connect("n9"),
        cluster.kill(("n9",)),
        cluster.cut({"n1": frozenset({"n9"})}),
        cluster.bump({"n9": 5}),
        cluster.set_apart({"n1": {"n9": 5.0}}),
    ):
        with pytest.raises(ClusterError, match="no node 'n9'; the nodes are n1, n2, n3"):
            cluster.world.complete(coroutine)


def test_power_loses_unsynced_records() -> None:
    cluster = a_cluster()
    assert isinstance(cluster, Power)
    evidence = cluster.world.complete(cluster.power_off(("n1", "n2")))
    assert evidence.took_effect
    assert "records lost" in evidence.detail
    assert cluster.states()["n1"] == "down"
    assert cluster.world.complete(cluster.start(("n1", "n2"))).took_effect


def test_rot_and_its_survey() -> None:
    cluster = a_cluster()
    assert isinstance(cluster, Rot)
    assert isinstance(cluster, Disk)
    assert cluster.world.complete(cluster.survey()) == Evidence(False, "records damaged: 0")
