"""Somebody else listens at a port of a node on this machine."""

import socket
from contextlib import ExitStack, asynccontextmanager, contextmanager

import pytest
import trio

from stormcellar.harness.cluster.local.cluster import OF_LINKS, LocalCluster
from stormcellar.harness.cluster.local.single_node import SingleNode
from stormcellar.harness.cluster.taken_ports import PortTaken
from stormcellar.harness.core.interfaces.cluster import ClusterError, NotSent
from tests.support.lodgers import ADMINISTER, PEER_PORT, PORT, WRITE, Lodger, stranger

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]
relayed_or_not = pytest.mark.parametrize("abilities", [(), OF_LINKS], ids=["direct", "relayed"])


@asynccontextmanager
async def running(database, tmp_path, abilities=()):
    cluster = LocalCluster(database, ("n1", "n2"))
    cluster.abilities = abilities
    try:
        await cluster.setup(tmp_path)
        yield cluster
    finally:
        await cluster.teardown()


def listening_at(address):
    return stranger(socket.create_server(address))


@contextmanager
def single(database, tmp_path):
    with ExitStack() as stack:
        yield SingleNode(database, "n1", str(tmp_path), stack)


async def until_serving(node):
    with trio.fail_after(120):
        while not await node.serves():  # noqa: ASYNC110 -- it has no event
            await trio.sleep(0.01)


@pytest.mark.parametrize("way", ["forks", "daemonizes", "other user"])
async def test_own_server_is_recognized(tmp_path, way):
    async with running(Lodger(way), tmp_path) as cluster:
        await cluster.own_fault(ADMINISTER, ["n1"], None)
        assert cluster.unexpected_deaths() == []


@relayed_or_not
async def test_ports_of_down_node_are_reserved(tmp_path, abilities):
    async with running(Lodger(), tmp_path, abilities) as cluster:
        addresses = {address for route in cluster.place("n1").routes for address in route}
        await cluster.kill(("n1",))
        await cluster.run_beside("n1", Lodger.binding(cluster.own_node("n1")))
        for address in addresses:
            with pytest.raises(OSError, match="in use"):
                socket.create_server(address)
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address)
        await cluster.start(("n1",))
        assert (cluster.states()["n1"], cluster.unexpected_deaths()) == ("up", [])
    for address in addresses:
        socket.create_server(address).close()


@relayed_or_not
@pytest.mark.parametrize("noticed_by", ["start", "watch", "fault"])
async def test_stranger_during_run_gets_nothing(tmp_path, abilities, noticed_by):
    database = Lodger()
    async with running(database, tmp_path, abilities) as cluster:
        front = cluster.place("n1").routes[0].front
        await cluster.kill(("n1",))
        cluster._ports._of_node["n1"].release()
        with listening_at(front):
            if noticed_by == "start":
                with pytest.raises(PortTaken, match=rf"^n1: port {PORT} is taken by .+ \(process"):
                    await cluster.start(("n1",))
            elif noticed_by == "watch":
                assert cluster.unexpected_deaths()
            with pytest.raises(ClusterError, match="is taken"):
                await cluster.own_fault(ADMINISTER, ["n1"], None)
            with pytest.raises(NotSent):
                await cluster.connect("n2")
        assert "is taken" in cluster.unexpected_deaths()[0]
        assert (cluster.stayed_down(), database.administered) == ({}, [])


@relayed_or_not
@pytest.mark.parametrize(("way", "port"), [("never listens", PORT), ("listens", PEER_PORT)])
async def test_stranger_is_no_started_node(tmp_path, monkeypatch, abilities, way, port):
    """It takes the port after the node's launch."""
    launch = LocalCluster._launch
    with ExitStack() as strangers:

        def launch_and_take(cluster, node):
            programs = launch(cluster, node)
            strangers.enter_context(listening_at((cluster.own_node(node).listen, port)))
            return programs

        monkeypatch.setattr(LocalCluster, "_launch", launch_and_take)
        with pytest.raises(PortTaken, match=f"port {port} is taken"):
            async with running(Lodger(way), tmp_path, abilities):
                pass


@relayed_or_not
async def test_clients_of_starting_node(tmp_path, abilities):
    """Nobody waits for the node, and its clients still have their sessions."""
    database = Lodger()
    async with running(database, tmp_path, abilities) as cluster:
        sessions = [await cluster.connect(node) for node in ("n1", "n2")]
        await cluster.kill(("n1",))
        database.way, cluster.is_needed_elsewhere = "never listens", lambda: True
        await cluster.start(("n1",))
        with listening_at((cluster.own_node("n1").listen, PORT)):
            for session in sessions:
                with pytest.raises(NotSent, match="is taken"):
                    await session.call(WRITE, 60)
                await session.close()


async def test_single_node_reserves_its_ports(tmp_path):
    with single(Lodger("forks"), tmp_path) as node:
        await node.prepare()
        for _ in range(2):
            with pytest.raises(OSError, match="in use"):
                socket.create_server((node.node.host, PORT))
            node.start("nothing")
            await until_serving(node)
            node.kill()


async def test_stranger_is_no_single_node(tmp_path):
    with single(Lodger("never listens"), tmp_path) as node:
        await node.prepare()
        node.start("nothing")
        with listening_at((node.node.host, PORT)):
            with pytest.raises(PortTaken):
                await node.serves()
            node.kill()
            with pytest.raises(PortTaken):
                node.start("nothing")
