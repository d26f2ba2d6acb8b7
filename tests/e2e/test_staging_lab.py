"""The hosts on which the tests of existing clusters run."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from tests.support.staging import NEEDS, staging

pytestmark = [pytest.mark.real, NEEDS]


def test_labs_are_apart(tmp_path):
    with staging(tmp_path / "a", ["db1"]) as first, staging(tmp_path / "b", ["db1"]) as second:
        host = first.hosts["db1"]
        host.add_unit("sleeper", "[Service]\nExecStart=sleep infinity\n")
        assert second.hosts["db1"].run("systemctl is-active sleeper", check=False) == "inactive"
        assert host.run("ip route show default; python3 -c ''; iptables -S | grep -c ACCEPT") == "3"
        assert host.run("test -w /usr || test -w /proc/sys/vm/swappiness || echo neither") == "neither"
        with first.entered(), socket.create_connection((host.address, 22), 60) as connection:
            assert connection.recv(4) == b"SSH-"
    assert not list(Path("/sys/fs/cgroup").glob(f"*/{host.cgroup}"))
