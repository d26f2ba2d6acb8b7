"""Hosts on which somebody else listens at a port of the system under test."""

import json
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import AsyncMock

import pytest
import trio

from stormcellar.harness import cli
from stormcellar.harness.cluster.hosts import processes
from stormcellar.harness.cluster.hosts.cluster import HostCluster
from stormcellar.harness.cluster.taken_ports import PortTaken
from stormcellar.harness.core.interfaces.cluster import ClusterError, NotSent
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.harness.definitions.database.loader import on_hosts
from stormcellar.harness.hosts.agent.command import find
from stormcellar.harness.hosts.netns import lab
from tests.support.given_hosts import GivenHosts
from tests.support.lodgers import ADMINISTER, PEER_PORT, PORT, WRITE, Lodger, enter_network, stranger

pytestmark = [pytest.mark.real, pytest.mark.needs("root", "sshd")]
LABS = "ports-test-"
NAME = f"{LABS}{os.getpid()}"
N1 = "10.77.0.1"


@pytest.fixture(scope="module")
def made():
    lab.sweep(LABS)
    lifetime_pipe = lab.Pipe(*os.pipe())
    try:
        yield lab.up(NAME, 2, lifetime_pipe=lifetime_pipe)
    finally:
        lab.down(NAME)
        for end in lifetime_pipe:
            os.close(end)


def listening_at(made, address, host="n1"):
    family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    with ThreadPoolExecutor(1, initializer=enter_network, initargs=[made.client.path.parent / host]) as there:
        return stranger(there.submit(socket.create_server, address, family=family).result())


def play(made, tmp_path, scene=None, database=None, nodes=("n1", "n2"), spares=0):
    system = on_hosts("lodger", database or Lodger())
    cluster = HostCluster(GivenHosts(made.hosts), nodes, spares, system, silence_s=60)

    async def main():
        try:
            await cluster.setup(tmp_path)
            if scene is not None:
                await scene(cluster)
        finally:
            await cluster.teardown()

    trio.run(main)


@pytest.mark.parametrize("address", [(N1, PORT), ("0.0.0.0", PEER_PORT), ("::", PORT)])
def test_refusal_precedes_all_rules(made, tmp_path, monkeypatch, address):
    monkeypatch.setattr(HostCluster, "prepare", lambda cluster: pytest.fail("the hosts were prepared"))
    monkeypatch.setattr(HostedDatabase, "teardown", lambda *_: pytest.fail("the system was torn down"))
    with listening_at(made, address), pytest.raises(PortTaken, match=f"^n1: port {address[1]} is taken"):
        play(made, tmp_path)


def test_taken_port_of_spare(made, tmp_path):
    with listening_at(made, ("0.0.0.0", PORT), "n2"), pytest.raises(PortTaken, match=r"^n2: "):
        play(made, tmp_path, nodes=("n1",), spares=1)


def test_forwarded_port_is_taken(made, tmp_path):
    """As if the host had published the port of a container."""

    def forward(action):
        rule = f"-t nat {action} PREROUTING -p tcp --dport {PORT} -j REDIRECT --to-ports 7399"
        network = f"--net={made.client.path.parent / 'n1'}"
        subprocess.run(["nsenter", network, find("iptables"), *rule.split()], check=True)

    forward("-A")
    try:
        with listening_at(made, (N1, 7399)), pytest.raises(PortTaken, match=f"^n1: port {PORT} is taken"):
            play(made, tmp_path)
    finally:
        forward("-D")


def test_server_on_loopback_is_tolerated(made, tmp_path):
    """Debian's packages start one."""
    with listening_at(made, ("127.0.0.1", PORT)):
        play(made, tmp_path)


@pytest.mark.parametrize("way", ["daemonizes", "other user"])
def test_own_server_is_recognized(made, tmp_path, way):
    play(made, tmp_path, database=Lodger(way))


def test_ports_of_down_node_are_reserved(made, tmp_path):
    async def scene(cluster):
        await cluster.kill(("n1",))
        await cluster.run_beside("n1", Lodger.binding(cluster.own_node("n1")))
        for port in (PORT, PEER_PORT):
            with pytest.raises(OSError, match="in use"), listening_at(made, ("0.0.0.0", port)):
                pass
        await cluster.start(("n1",))
        assert (cluster.states()["n1"], cluster.unexpected_deaths()) == ("up", [])

    play(made, tmp_path, scene)


def test_temporary_server_is_no_stranger(made, tmp_path):
    async def scene(cluster):
        await cluster.kill(("n1",))
        async with cluster._processes.ports.released("n1", is_down=True):
            with listening_at(made, (N1, PORT)):
                await cluster.look_after("n1")
        assert cluster.unexpected_deaths() == []

    play(made, tmp_path, scene)


@pytest.mark.parametrize("noticed_by", ["start", "watch", "fault"])
def test_stranger_during_run_gets_nothing(made, tmp_path, monkeypatch, noticed_by):
    monkeypatch.setattr(processes, "WATCH_S", 3600)
    database = Lodger()

    async def scene(cluster):
        await cluster.kill(("n1",))
        await cluster.ask("n1", "release-ports", {"node": "n1"})
        with listening_at(made, (N1, PORT)):
            if noticed_by == "start":
                with pytest.raises(PortTaken):
                    await cluster.start(("n1",))
            elif noticed_by == "watch":
                await cluster.look_after("n1")
                assert cluster.unexpected_deaths()
            with pytest.raises(ClusterError, match="is taken"):
                await cluster.own_fault(ADMINISTER, ["n1"], None)
            with pytest.raises(NotSent):
                await cluster.connect("n2")
        assert f"port {PORT} is taken" in cluster.unexpected_deaths()[0]
        assert (cluster.stayed_down(), database.administered) == ({}, [])

    play(made, tmp_path, scene, database)


def test_stranger_is_no_started_node(made, tmp_path, monkeypatch):
    """It takes the port after the node's launch."""
    monkeypatch.setattr(processes, "WATCH_S", 3600)
    database = Lodger()

    async def scene(cluster):
        await cluster.kill(("n1",))
        database.way = "never listens"
        await cluster.start_without_waiting(["n1"])
        with listening_at(made, (N1, PORT)), pytest.raises(PortTaken):
            await cluster.start(("n1",))
        assert cluster.states()["n1"] == "down"

    play(made, tmp_path, scene, database)


def test_clients_of_starting_node(made, tmp_path, monkeypatch):
    """Nobody waits for the node, and its clients still have their sessions."""
    monkeypatch.setattr(processes.Processes, "watch", AsyncMock())
    database = Lodger()

    async def scene(cluster):
        sessions = [await cluster.connect(node) for node in ("n1", "n2")]
        await cluster.kill(("n1",))
        database.way = "never listens"
        await cluster.start_without_waiting(["n1"])
        with listening_at(made, (N1, PORT)):
            for session in sessions:
                with pytest.raises(NotSent, match="is taken"):
                    await session.call(WRITE, 60)
                await session.close()

    play(made, tmp_path, scene, database)


def test_doctor_names_taken_port(made, capsys):
    words = ["doctor", "--cluster", "netns", "--lab", NAME, "--system", "tests.support.lodgers:Lodger"]
    with listening_at(made, (N1, PEER_PORT)), listening_at(made, ("127.0.0.1", PORT), "n2"):
        assert cli.main([*words, "--json"]) == 255
    n1, n2 = [row for row in json.loads(capsys.readouterr().out)["checks"] if row["check"] == "ports"]
    assert (n1["state"], n2["state"]) == ("missing", "ok")
    assert f"port {PEER_PORT} is taken" in n1["detail"]
