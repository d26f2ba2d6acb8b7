"""The unit for systemd, with its paths moved to this installation."""

from __future__ import annotations

import json
import os
import shlex
import socket
import subprocess
import sys
from configparser import ConfigParser
from pathlib import Path

import pytest

from stormcellar.store.cli.commands import EXIT_BAD_ARGUMENTS
from stormcellar.store.net.server import CONNECTIONS_MAX
from stormcellar.store.node_process import FILES_NEEDED
from stormcellar.store.stopping import KILL_S
from tests.support.nodes import ROOT

UNIT = ROOT / "examples/systemd/stormcellar-node.service"


def installed(directory: Path) -> Path:
    text = UNIT.read_text().replace("/opt/stormcellar/bin", str(Path(sys.executable).parent))
    (directory / UNIT.name).write_text(text.replace("/etc/stormcellar", str(directory)))
    return directory / UNIT.name


def service_of(unit: Path) -> dict[str, str]:
    parser = ConfigParser(interpolation=None)
    parser.read(unit)
    return dict(parser["Service"])


def test_unit_fits_the_node() -> None:
    service = service_of(UNIT)
    assert int(service["limitnofile"]) >= FILES_NEEDED + CONNECTIONS_MAX
    assert int(service["timeoutstopsec"].removesuffix("s")) > KILL_S
    assert int(service["restartpreventexitstatus"]) == EXIT_BAD_ARGUMENTS
    assert "\nStartLimitIntervalSec=0\n" in UNIT.read_text()


@pytest.mark.real
@pytest.mark.needs("systemd-analyze")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    done = subprocess.run(["systemd-analyze", "verify", installed(tmp_path)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert UNIT.name not in done.stderr


@pytest.mark.real
def test_commands_of_the_unit(tmp_path: Path) -> None:
    service = service_of(installed(tmp_path))
    start = shlex.split(service["execstart"])
    assert subprocess.run(start, capture_output=True).returncode == int(service["restartpreventexitstatus"])
    (tmp_path / "node.toml").write_text(
        'name = "n1"\ncluster = "demo"\nlisten = "127.0.0.1:0"\ndata = "n1"\n'
    )
    assert (service["type"], "watchdogsec" in service) == ("notify", True)
    systemd, name = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM), str(tmp_path / "n")
    systemd.bind(name)
    env, pipe = os.environ | {"NOTIFY_SOCKET": name, "WATCHDOG_USEC": "100000"}, subprocess.PIPE
    with systemd, subprocess.Popen(start, stdout=pipe, stderr=pipe, text=True, env=env) as node:
        try:
            assert b"READY=1" in iter(lambda: systemd.recv(100), b"")
            assert [systemd.recv(100) for _ in range(3)] == [b"WATCHDOG=1"] * 3
            assert json.loads(node.stdout.readline())["event"] == "ready"
            subprocess.run(shlex.split(service["execreload"].replace("$MAINPID", str(node.pid))), check=True)
            assert any("SIGHUP" in line for line in node.stderr)
        finally:
            node.terminate()
        assert node.wait() == 0
