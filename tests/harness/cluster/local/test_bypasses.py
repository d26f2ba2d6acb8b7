"""Connections that go around the relays of a partition."""

import sys

import pytest
import trio

from stormcellar.checkers.verdict import Status
from stormcellar.harness.cluster.local import bypasses
from stormcellar.harness.cluster.local.cluster import LocalCluster
from stormcellar.harness.core.interfaces.cluster import AROUND_RELAY
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry, judge
from stormcellar.nemesis.partition import PartitionFault
from stormcellar.systems import Client, Database

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

PORT = 7431
ISOLATED = {"n1": frozenset({"n2", "n3"}), "n2": frozenset({"n1"}), "n3": frozenset({"n1"})}
DIALER = f"""
import socket, socketserver, sys
links = []
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            host, how = line.decode().split()
            links.append(socket.create_connection((host, {PORT})))
            if how == "close":
                links.pop().close()
            self.wfile.write(b"done")
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((sys.argv[1], {PORT}), Handler).serve_forever()
"""


class Dialer(Database):
    client, port, peer_ports = Client, PORT, (PORT,)

    def commands(self, node, nodes):
        return {"dialer": [sys.executable, "-S", "-c", DIALER, node.listen]}


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(bypasses, "LOOK_S", 3600)
    started = LocalCluster(Dialer(), ("n1", "n2", "n3"))
    try:
        await started.setup(tmp_path)
        yield started
    finally:
        await started.teardown()


async def dial(cluster, source, host, how):
    async with await trio.open_tcp_stream(cluster.own_node(source).host, PORT) as stream:
        await stream.send_all(f"{host} {how}\n".encode())
        assert await stream.receive_some() == b"done"


async def test_open_connection_is_a_leak(cluster):
    await dial(cluster, "n2", cluster.own_node("n1").listen, "keep")
    await cluster.cut(ISOLATED)
    healed = await cluster.heal()
    assert (healed.took_effect, healed.remedy) == (False, AROUND_RELAY)
    assert healed.detail.startswith("n2 was connected to n1")


async def test_closed_connection_is_a_doubt(cluster):
    await cluster.cut(ISOLATED)
    await dial(cluster, "n2", cluster.own_node("n1").listen, "close")
    healed = await cluster.heal()
    assert (healed.took_effect, healed.remedy) == (False, bypasses.PERHAPS_AROUND_RELAY)


async def test_connection_to_itself_is_harmless(cluster):
    n1 = cluster.own_node("n1")
    await dial(cluster, "n2", n1.host, "close")
    await cluster.cut(ISOLATED)
    await dial(cluster, "n2", n1.host, "keep")
    await dial(cluster, "n1", n1.listen, "close")
    healed = await cluster.heal()
    assert (healed.took_effect, healed.remedy) == (True, "")


async def test_client_behind_relay_is_a_leak(cluster):
    async with await trio.open_tcp_stream(cluster.own_node("n1").listen, PORT):
        await cluster.cut_clients(("n1",))
        assert (await cluster.heal_clients()).remedy == AROUND_RELAY


async def test_other_connections_are_harmless(cluster):
    n1, n3 = cluster.own_node("n1"), cluster.own_node("n3")
    await dial(cluster, "n2", n1.listen, "close")
    await cluster.cut(ISOLATED)
    await dial(cluster, "n2", n1.host, "keep")
    await cluster.kill(("n3",))
    await cluster.start(("n3",))
    await dial(cluster, "n1", n1.listen, "keep")
    await dial(cluster, "n2", n3.listen, "keep")
    await dial(cluster, "n2", n3.host, "close")
    healed = await cluster.heal()
    assert (healed.took_effect, healed.remedy) == (True, "")


def test_one_leak_makes_run_vacuous():
    tight = FaultEntry("partition", "partition", None, 0, 0, True)
    leaky = FaultEntry("partition", "partition", None, 1, 1, False, remedy=AROUND_RELAY)
    assert judge([leaky, tight], [PartitionFault(("n1", "n2")).requested]).status is Status.VACUOUS
