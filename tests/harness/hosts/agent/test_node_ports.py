"""The ports of a node: who holds them, and their reservation while the node is down."""

import os
import shutil
import socket
import subprocess
import sys
from contextlib import contextmanager

import pytest

from stormcellar.harness.hosts.agent.linux import sockets
from stormcellar.harness.hosts.agent.node_ports import NodePorts

pytestmark = pytest.mark.needs("linux")
HOST = "127.0.0.1"
SERVER = """
import socket, sys
listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
sys.stdin.read()
"""


def listener(host, port=0, **options):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family, **options)
    except OSError:
        if family == socket.AF_INET:
            raise
        pytest.skip("this machine has no IPv6")


def ports_of(server, directory="/nowhere", **options):
    return NodePorts([(HOST, server.getsockname()[1])], directory, **options)


@contextmanager
def server_in(directory):
    """Yields its process and its port."""
    words = [sys.executable, "-c", SERVER]
    with subprocess.Popen(words, cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        yield server.pid, int(server.stdout.readline())


def test_stranger_is_named():
    with listener(HOST) as server:
        (taken,) = ports_of(server).taken(list)
        assert (taken.host, taken.port, taken.pid) == (*server.getsockname(), os.getpid())
        assert taken.program


def test_own_listener_is_no_stranger():
    with listener(HOST) as server:
        assert ports_of(server).taken(lambda: [os.getpid()]) == []


@pytest.mark.parametrize(
    ("host", "options", "at_address", "on_whole_host"),
    [
        ("0.0.0.0", {}, True, True),
        ("::", {"dualstack_ipv6": True}, True, True),
        ("::", {}, False, True),
        ("127.0.0.2", {}, False, False),
        ("::1", {}, False, False),
    ],
)
def test_listeners_at_other_addresses(host, options, at_address, on_whole_host):
    with listener(host, **options) as server:
        assert bool(ports_of(server).taken(list)) is at_address
        assert bool(ports_of(server, has_whole_host=True).taken(list)) is on_whole_host


def test_time_wait_is_not_taken():
    with listener(HOST) as server, socket.create_connection(address := server.getsockname()) as client:
        server.accept()[0].close()
        assert client.recv(1) == b""
    ports = NodePorts([address], "/nowhere")
    assert ports.taken(list) == []
    assert ports.reserve()
    with pytest.raises(OSError, match="in use"):
        listener(*address)
    ports.release()


@pytest.mark.parametrize("options", [{}, {"reuse_port": True}])
@pytest.mark.parametrize("host", [HOST, "0.0.0.0"])
def test_reserved_port_refuses_everybody(host, options):
    with listener(HOST) as server:
        ports, address = ports_of(server), server.getsockname()
        assert not ports.reserve()
    assert ports.reserve()
    with pytest.raises(OSError, match="in use"):
        listener(host, address[1], **options)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address)
    ports.release()
    listener(*address).close()


def test_kernel_without_sock_diag(monkeypatch):
    def refuse(family, states):
        raise OSError

    with listener(HOST) as one, listener("::1") as other:
        wanted = [one.getsockname()[1], other.getsockname()[1]]
        expected = sockets.listeners(wanted)
        monkeypatch.setattr(sockets, "_from_netlink", refuse)
        assert sorted(sockets.listeners(wanted)) == sorted(expected) != []


@pytest.mark.real
def test_daemonized_server_is_own(tmp_path):
    """Nothing but its directory connects it with the node, as after a Redis has daemonized."""
    (home := tmp_path / "n1").mkdir()
    with server_in(home) as (pid, port):
        assert NodePorts([(HOST, port)], str(home)).taken(list) == []
        assert [one.pid for one in NodePorts([(HOST, port)], str(home)[:-1]).taken(list)] == [pid]
        assert [one.pid for one in NodePorts([(HOST, port)], str(home)).in_use()] == [pid]


@pytest.mark.real
def test_holder_that_cannot_be_inspected(tmp_path, monkeypatch):
    """It runs as another user."""
    with server_in(tmp_path) as (pid, port):
        open_files = sockets.open_files
        monkeypatch.setattr(sockets, "open_files", lambda other: [] if other == pid else open_files(other))
        ports = NodePorts([(HOST, port)], "/nowhere")
        assert ports.taken(lambda: [pid]) == []
        assert [one.pid for one in ports.taken(lambda: [os.getpid()])] == [0]


@pytest.mark.real
def test_port_published_by_docker(tmp_path):
    """The engine listens on behalf of its client."""
    shutil.copy(shutil.which("sh"), docker := tmp_path / "docker")
    words = [docker, "-c", "echo; read line"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        client.stdout.readline()
        with listener(HOST) as server:
            assert ports_of(server).taken(lambda: [client.pid]) == []
