"""A request that is cut on a host. The host and the client each have a network namespace of their own."""

import ctypes
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from stormcellar.harness.hosts.agent.context import Context
from stormcellar.harness.hosts.agent.faults import disconnect
from stormcellar.harness.hosts.agent.undo_log import UndoLog

pytestmark = [pytest.mark.real, pytest.mark.needs("linux", "root", "nft")]

CLONE_NEWNET = 0x40000000
REQUEST = b"SET key " + b"v" * 3000
LIMIT_S = 30


def leave_network():
    """Only the calling thread does, with the threads and processes that it starts."""
    assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0


def ip(*lines):
    subprocess.run(["ip", "-batch", "-"], input="\n".join([*lines, ""]), text=True, check=True)


@pytest.mark.parametrize(
    ("family", "network", "rest"),
    [(socket.AF_INET, "10.9.0.", "24"), (socket.AF_INET6, "fd09::", "64 nodad")],
    ids=["4", "6"],
)
def test_server_gets_beginning_and_end(tmp_path, monkeypatch, family, network, rest):
    monkeypatch.setattr(disconnect, "CUT_SHARE", 1.0)
    monkeypatch.setattr(disconnect, "find_controller", lambda: None)
    context, address = Context(tmp_path, UndoLog(tmp_path / "undo.jsonl")), (f"{network}1", 7000)
    with (
        ThreadPoolExecutor(1, initializer=leave_network) as host,
        ThreadPoolExecutor(1, initializer=leave_network) as outside,
    ):
        thread = outside.submit(threading.get_native_id).result()
        host.submit(ip, "link set lo up", f"link add wire type veth peer name wire netns {thread}").result()
        for number, side in enumerate((host, outside), 1):
            side.submit(ip, f"address add {network}{number}/{rest} dev wire", "link set wire up").result()
        with (
            host.submit(socket.create_server, address, family=family).result() as listener,
            outside.submit(socket.create_connection, address, LIMIT_S).result() as client,
            listener.accept()[0] as server,
        ):
            for nodes, request in ([f"{network}2"], b"of a node"), ([], REQUEST):
                rule = {"port": 7000, "fraction": 1, "nodes": nodes}
                host.submit(disconnect.disconnect_clients, context, rule).result()
                client.sendall(request)
            server.settimeout(LIMIT_S)
            received = b"".join(iter(lambda: server.recv(10_000), b""))
            with pytest.raises(ConnectionResetError):
                client.recv(1)
        assert host.submit(disconnect.stop_disconnecting, context, {}).result() == {"left": 1, "cut": 1}
    assert received.startswith(b"of a nodeS")
    assert (b"of a node" + REQUEST[:-1]).startswith(received)
    assert not context.undo.open()
