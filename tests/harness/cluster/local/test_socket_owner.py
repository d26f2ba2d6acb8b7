"""The process that has opened a connection."""

import os
import socket
import subprocess
import sys

import pytest

from stormcellar.harness.cluster.local.socket_owner import holder


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_owner_of_connection(monkeypatch, platform):
    if platform == "darwin":
        pytest.importorskip("psutil")
    monkeypatch.setattr(sys, "platform", platform)
    with socket.create_server(("127.0.0.1", 0)) as server:
        opened = socket.create_connection(server.getsockname())
        source = opened.getsockname()
        holds = holder(source, server.getsockname())
        assert holds(os.getpid())
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
            assert not holds(other.pid)
            other.stdin.close()
        assert not holds(other.pid)  # it has ended


@pytest.mark.needs("linux")
def test_owner_of_closed_connection():
    with socket.create_server(("127.0.0.1", 0)) as server:
        opened = socket.create_connection(server.getsockname())
        source = opened.getsockname()
        opened.close()
        assert holder(source, server.getsockname()) is None
