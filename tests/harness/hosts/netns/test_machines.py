"""Labs of virtual machines. A script in place of `vagrant/lab.sh` has an sshd at each of their addresses."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from stormcellar.harness import cli
from stormcellar.harness.cluster.hosts.host_providers import OwnLab, standing_lab
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.hosts.netns import lab, state
from stormcellar.harness.hosts.netns.layout import MACHINES_MAX, LabError, layout_of
from tests.support.command import eventually
from tests.support.machine import family, living, network_and_mounts

real = [pytest.mark.real, pytest.mark.needs("root", "sshd")]

BEGINNING = """#!/bin/sh
set -eu
[ "$1" = --inside ]
shift
mount -t tmpfs tmpfs /run
export VAGRANT_HOME=/run/vagrant STORMCELLAR_KNOWN_HOSTS=/run/known_hosts
mkdir /run/sshd /run/vagrant
ip link set lo up
"""
MACHINES = """
ssh-keygen -q -t ed25519 -N '' -f /run/host_key
ssh-keygen -q -t ed25519 -N '' -f "$VAGRANT_HOME/insecure_private_key"
for number in $(seq "$STORMCELLAR_NODES"); do
    ip address add "192.168.60.$((100 + number))/32" dev lo
    echo "192.168.60.$((100 + number)) $(cat /run/host_key.pub)" >>/run/known_hosts
done
"$(command -v sshd)" -f /dev/null -h /run/host_key -o UsePAM=no -o StrictModes=no -o PidFile=none \\
    -o AuthorizedKeysFile="$VAGRANT_HOME/insecure_private_key.pub"
until ssh-keyscan -t ed25519 192.168.60.101 2>/dev/null | grep -q .; do sleep 0.05; done
exec "$@"
"""

REPORT = """echo '{"steps": {"n1": "booting"}, "failure": "%s"}' >"$STORMCELLAR_LOGS/progress.json"\n"""
FAILURE = "n1 failed while booting: no progress for 180 s"
FAILING = REPORT % FAILURE + 'echo panic >"$STORMCELLAR_LOGS/n1.console.log"; echo details >&2; exit 2'


@pytest.fixture
def lab_script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], Path]:
    def make(text: str) -> Path:
        path = tmp_path / "lab.sh"
        path.write_text(BEGINNING + text)
        path.chmod(0o755)
        monkeypatch.setattr(lab, "LAB_SCRIPT", path)
        return path

    return make


def test_machines_have_addresses_of_vagrantfile(tmp_path: Path) -> None:
    layout = layout_of("blue", MACHINES_MAX, tmp_path, machines=True)
    assert (layout.hosts[0].address, layout.hosts[-1].address) == ("192.168.60.101", "192.168.60.199")
    with pytest.raises(LabError, match="a lab has 1 to 99 virtual machines, not 100"):
        layout_of("blue", MACHINES_MAX + 1, tmp_path, machines=True)


@pytest.mark.parametrize("mark", [pytest.param(None, marks=real)])
def test_lab_of_machines_by_command(
    lab_script: Callable[[str], Path], capfd: pytest.CaptureFixture[str], mark: None
) -> None:
    lab_script(MACHINES)
    name, before = f"test-machines-{os.getpid()}", network_and_mounts()
    try:
        assert cli.main(["lab", "up", "--vagrant", "--name", name]) == 0
        assert capfd.readouterr().out == f"lab {name} is up: n1, n2, n3\n"
        assert cli.main(["lab", "status"]) == 0
        assert f"{name}: up, hosts: 3\n" in capfd.readouterr().out
        words = [sys.executable, "-m", "harness", "lab", "ssh", "--name", name, "n2", "echo $SSH_CONNECTION"]
        done = subprocess.run(words, capture_output=True, text=True, timeout=30)
        assert (done.returncode, done.stdout.split()[2:]) == (0, ["192.168.60.102", "22"])
        assert [host.name for host in standing_lab(name, "vagrant").hosts(("n3",), 1)] == ["n3", "n1"]
        with pytest.raises(ClusterError, match=f"lab {name} is for --cluster vagrant, and this is netns"):
            standing_lab(name, "netns").hosts(("n1",), 0)
    finally:
        assert cli.main(["lab", "down", "--name", name]) == 0
    assert network_and_mounts() == before


@pytest.mark.parametrize("mark", [pytest.param(None, marks=real)])
def test_failed_run_keeps_logs(
    lab_script: Callable[[str], Path],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    mark: None,
) -> None:
    lab_script(FAILING)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        "stormcellar.harness.core.runner.processors.describe_shortages", lambda *_: "processors were busy"
    )
    assert cli.main(["run", "--cluster", "vagrant", "--json"]) == 255
    (failure,) = json.loads(capfd.readouterr().out)["failures"]
    logs = Path(failure.rpartition(" are in ")[2])
    assert FAILURE in failure
    assert logs.resolve() == (tmp_path / "runs/latest/lab").resolve()
    assert [(logs / name).read_text() for name in ("lab.log", "n1.console.log")] == ["details\n", "panic\n"]


@pytest.mark.parametrize("mark", [pytest.param(None, marks=real)])
def test_failed_lab_keeps_logs(
    lab_script: Callable[[str], Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mark: None
) -> None:
    lab_script(FAILING)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with pytest.raises(LabError, match=FAILURE) as raised:
        lab.up("blue", 1, tmp_path / "runtime", machines=True)
    assert Path(str(raised.value).rpartition(" are in ")[2], "n1.console.log").read_text() == "panic\n"
    assert not (tmp_path / "runtime").exists()


@pytest.mark.parametrize("mark", [pytest.param(None, marks=real)])
def test_lab_for_run_reports_failure(lab_script: Callable[[str], Path], mark: None) -> None:
    lab_script("echo 'there is no box' >&2; exit 2")
    provider = OwnLab("vagrant")
    with pytest.raises(ClusterError, match=r"cannot be set up: .*there is no box"):
        provider.hosts(("n1",), 0)
    provider.leave()


@pytest.mark.parametrize("mark", [pytest.param(None, marks=real)])
def test_leave_while_machines_start(lab_script: Callable[[str], Path], tmp_path: Path, mark: None) -> None:
    lab_script(REPORT % "" + "sleep 600")
    provider = OwnLab("vagrant")
    provider.logs = tmp_path / "logs"
    with ThreadPoolExecutor(1) as thread:
        hosts = thread.submit(provider.hosts, ("n1",), 0)
        eventually(lambda: provider.steps == {"n1": "booting"})
        provider.leave()
        with pytest.raises(ClusterError, match="cannot be set up"):
            hosts.result(timeout=30)


@pytest.mark.parametrize("mark", [pytest.param(None, marks=real)])
def test_killed_run_ends_starting_machines(
    lab_script: Callable[[str], Path], tmp_path: Path, mark: None
) -> None:
    script = lab_script("sleep 600")
    runtime = tmp_path / "runtime"
    program = (
        "import os, sys; from pathlib import Path; from stormcellar.harness.hosts.netns import lab\n"
        "lab.LAB_SCRIPT = Path(sys.argv[1])\n"
        "lab.up('blue', 2, Path(sys.argv[2]), lab.Pipe(*os.pipe()), machines=True)"
    )

    def processes() -> set[int]:
        there = state.read(runtime / "labs/blue")
        return set() if there is None else family(there.init.pid)

    with subprocess.Popen([sys.executable, "-c", program, str(script), str(runtime)]) as holder:
        eventually(lambda: len(processes()) > 3)
        everybody = processes()
        holder.send_signal(signal.SIGKILL)
    eventually(lambda: not everybody & living().keys())
    assert lab.down("blue", runtime)
