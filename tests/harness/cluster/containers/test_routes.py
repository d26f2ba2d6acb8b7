"""Clients use only addresses that are known to lead to the container."""

import os
import socket
from unittest.mock import AsyncMock, Mock

import pytest

from stormcellar.harness.cluster.containers import routes
from stormcellar.harness.cluster.containers.container import parse
from stormcellar.harness.cluster.containers.engine import Engine, remote_host
from stormcellar.harness.cluster.containers.helper import Command, Helper
from stormcellar.harness.cluster.containers.routes import Socket, confirm, parse_sockets, route_to
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.node import Node
from tests.support.fake_engine import container

LISTENING = "0: 00000000:1538 00000000:0000 0A\n"
CONNECTED = "1: 0200090A:1538 0141A8C0:D431 01\n"


def publishing(**addresses):
    """A container without a reachable address. `p5432="::"` publishes that port, at 15432."""
    found = container("db")
    bindings = {
        f"{name[1:]}/tcp": [{"HostIp": ip, "HostPort": f"1{name[1:]}"}] for name, ip in addresses.items()
    }
    found["NetworkSettings"] = {"Ports": bindings}
    return parse(found)


@pytest.mark.parametrize(
    ("bound", "remote", "address"),
    [("0.0.0.0", "", "127.0.0.1:15432"), ("127.0.0.5", "", "127.0.0.5:15432"), ("::", "dind", "dind:15432")],
)
def test_published_port_is_unconfirmed(bound, remote, address):
    route = route_to("db", publishing(p5432=bound), 5432, remote)
    assert (route.node.address, route.sources) == (address, ())


def test_other_published_port_is_refused():
    with pytest.raises(ClusterError, match="does not publish port 5432"):
        route_to("db", publishing(p9187=""), 5432, "")
    with pytest.raises(ValueError, match="does not publish port 9187"):
        route_to("db", publishing(p5432=""), 5432, "").node.port_for(9187)


def test_remote_engine_has_no_local_address():
    assert route_to("db", parse(container("db")), 5432, "").node.address == "127.0.0.1:5432"
    for found in (parse(container("db")), publishing(p5432="127.0.0.1")):
        with pytest.raises(ClusterError, match="dind"):
            route_to("db", found, 5432, "dind")


@pytest.mark.parametrize(
    ("url", "host"),
    [
        ("unix:///run/docker.sock", ""),
        ("tcp://localhost:2375", ""),
        ("dind:2375", "dind"),
        ("ssh://me@far", "far"),
    ],
)
def test_host_of_engine(url, host):
    assert remote_host(url) == host


def test_sockets_of_both_families():
    mapped = "0: 0000000000000000FFFF00000200090A:0050 00000000000000000000000001000000:0001 01\n"
    assert parse_sockets(f"sl local_address rem_address st\n{CONNECTED}{mapped}") == [
        Socket("10.9.0.2", 5432, "192.168.65.1", 54321, "01"),
        Socket("10.9.0.2", 80, "::1", 1, "01"),
    ]


@pytest.fixture
def node():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield Node("db", *listener.getsockname())


async def test_source_of_clients_is_observed(node):
    helper = Mock(enter=AsyncMock(side_effect=[[LISTENING], [LISTENING + CONNECTED]]))
    assert await confirm(helper, publishing(), 5432, node, ()) == ("192.168.65.1",)


async def test_stranger_at_the_port_is_refused(node, monkeypatch):
    monkeypatch.setattr(routes, "LOOK_AGAIN_S", 0)
    helper = Mock(enter=AsyncMock(return_value=[LISTENING + CONNECTED]))
    with pytest.raises(ClusterError, match="did not arrive"):
        await confirm(helper, publishing(), 5432, node, ())


@pytest.mark.real
@pytest.mark.needs("linux")
async def test_foreign_process_is_not_entered(monkeypatch):
    """The container's process id is that of a program on this machine, as with a remote engine."""
    monkeypatch.setenv("STORMCELLAR_ENTER", "root")
    foreign = parse(container("f" * 64))._replace(pid=os.getpid())
    assert await Helper(Engine("none"), "").enter([Command(foreign, "echo entered")]) == [""]
