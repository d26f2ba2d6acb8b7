"""`vagrant/lab.sh` and `vagrant/starter/`, with fake programs that fail in the ways that real ones do."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from xml.etree import ElementTree

import pytest

from stormcellar.harness.hosts.netns.progress import read_progress
from vagrant.starter import steps
from vagrant.starter.libvirt import network_xml
from vagrant.starter.settings import Machine

VAGRANT = Path(__file__).resolve().parents[4] / "vagrant"

PRELUDE = """#!/bin/sh
happens() { for fault in "$FAULTS/$1".*; do rm "$fault" 2>/dev/null && return; done; return 1; }
cd /var/lib/libvirt
"""
"""A fault happens once for each file with its name."""

PROGRAMS = {
    "vagrant": """
[ "$2" = up ] || exit 0
name=$4 console=$STORMCELLAR_CONSOLES/$4.console.log
[ ! -e "$name.running" ] || { echo 'The domain name is already taken'; exit 1; }
cat /proc/sys/kernel/random/uuid >"$name.running"
echo "$name" >>"$FAULTS/../created"
echo "==> $name: Waiting for domain to get an IP address..."
if happens "$name-hangs"; then printf '\\033[Kudhcpc: no lease, failing\\r\\n' >"$console"; sleep 600; fi
if happens "$name-panics"; then echo '[ 1.2] Kernel panic - not syncing' >"$console"; sleep 600; fi
echo "==> $name: Running provisioner: shell..."
if happens "$name-fails"; then echo 'tar: No space left on device'; exit 1; fi""",
    "virsh": """
shift 2
name=${2#stormcellar-}
case $1 in
    net-list) [ -e /run/libvirt/listening ] ;;
    managedsave) ! happens save-fails && mv "$name.running" "$name.saved" ;;
    start)
        if happens start-hangs; then sleep 600; fi
        ! happens start-fails && mv "$name.saved" "$name.running" ;;
    destroy) rm "$name.running" ;;
esac""",
    "libvirtd": """
[ $# = 0 ] || exit 0
if happens libvirtd-fails; then echo 'cannot read its settings'; exit 1; fi
touch /run/libvirt/listening
exec sleep 600""",
    "ssh": """
if happens no-route || [ -e "$FAULTS/unreachable" ]; then echo 'ssh: No route to host' >&2; exit 255; fi
case $* in *since_epoch*) echo 'ssh-ed25519 KEY root@host' ;; esac""",
    "tar": f"""
if [ "$3" = --create ] && happens disk-full; then echo 'tar: No space left on device'; exit 2; fi
exec {shutil.which("tar")} "$@" """,
    **dict.fromkeys(["qemu-system-x86_64", "qemu-img", "dnsmasq", "iptables", "dpkg-query"], ""),
}
"""A machine is a file with a random identity."""


class FakeLab:
    def __init__(self, directory):
        self.directory = directory
        self.logs = directory / "logs"
        self.cache = directory / "stormcellar/vagrant"
        shutil.copytree(
            VAGRANT, directory / "vagrant", ignore=shutil.ignore_patterns("wheels", "store.*", ".*")
        )
        for folder in (self.cache, self.logs, directory / "faults", directory / "programs"):
            folder.mkdir(parents=True)
        for file in (directory / "vagrant/store.tar.gz", self.cache / "debian12.box"):
            file.write_text("first")
        for name, text in PROGRAMS.items():
            (directory / "programs" / name).write_text(f"{PRELUDE}{text}\n")
            (directory / "programs" / name).chmod(0o755)

    def run(self, *faults, command="cat /var/lib/libvirt/*.running", **env):
        """Runs a lab of two machines. By default its command prints their identities."""
        for number, fault in enumerate(faults):
            (self.directory / "faults" / f"{fault}.{number}").touch()
        (self.directory / "created").write_text("")
        script = """mount -t tmpfs tmpfs /etc && mount -t tmpfs tmpfs /var &&
            mkdir -p /etc/libvirt /var/lib/libvirt /var/cache/libvirt /var/log/libvirt && exec "$@" """
        own = {
            "PATH": f"{self.directory}/programs:{os.environ['PATH']}",
            "XDG_CACHE_HOME": str(self.directory),
            "FAULTS": str(self.directory / "faults"),
            "STORMCELLAR_LOGS": str(self.logs),
            "STORMCELLAR_NODES": "2",
        }
        lab = [self.directory / "vagrant/lab.sh", "sh", "-c", command]
        return subprocess.run(
            ["unshare", "--mount", "sh", "-c", script, "sh", *lab],
            cwd=self.directory,  # The clone may be below /var, which the script covers.
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env={**os.environ, **own, **env},
        )

    def machines(self, *faults, **env):
        done = self.run(*faults, **env)
        assert done.returncode == 0, done.stderr
        assert len(done.stdout.split()) == int(env.get("STORMCELLAR_NODES", 2))
        return done.stdout

    def failure(self, *faults, **env):
        done = self.run(*faults, **env)
        assert (done.returncode, done.stdout) == (2, ""), done.stderr
        return read_progress(self.logs).failure

    @property
    def created(self):
        """The machines that the last lab created, once for each attempt."""
        return sorted((self.directory / "created").read_text().split())

    @property
    def saves(self):
        return [*self.cache.glob("saved*")]


IMPATIENT = {"STORMCELLAR_PATIENCE_S": "3"}


@pytest.fixture
def lab(tmp_path):
    return FakeLab(tmp_path)


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.needs("root")
class TestNewMachines:
    def test_command_gets_hosts_and_keys(self, lab):
        done = lab.run(
            command='grep Host.*[0-9] "$STORMCELLAR_HOSTS"; cat "$STORMCELLAR_KNOWN_HOSTS"; exit 7'
        )
        assert done.returncode == 7
        assert done.stdout.splitlines() == [
            *("Host n1", "  HostName 192.168.59.101", "Host n2", "  HostName 192.168.59.102"),
            *("192.168.60.101 ssh-ed25519 KEY", "192.168.60.102 ssh-ed25519 KEY"),
        ]
        assert read_progress(lab.logs).steps == {"n1": "ready", "n2": "ready"}

    @pytest.mark.parametrize(("fault", "env"), [("hangs", IMPATIENT), ("panics", {}), ("fails", {})])
    def test_only_broken_machine_is_restarted(self, lab, fault, env):
        lab.machines(f"n2-{fault}", **env)
        assert lab.created == ["n1", "n2", "n2"]

    def test_second_hang_fails_the_start(self, lab):
        failure = lab.failure("n2-hangs", "n2-hangs", **IMPATIENT)
        assert failure.startswith("n2 failed while booting for the second time: no progress for ")
        assert failure.endswith('its console ends with "udhcpc: no lease, failing"')
        assert {"n2.console.1.log", "n2.console.log"} <= {path.name for path in lab.logs.iterdir()}
        assert lab.saves == []

    def test_failure_cancels_other_machines(self, lab):
        assert lab.failure("n1-hangs", "n2-fails", "n2-fails") == (
            "n2 failed while installing the store for the second time: vagrant exited with status 1: "
            "tar: No space left on device"
        )

    def test_error_of_ssh_is_reported(self, lab):
        (lab.directory / "faults/unreachable").touch()
        failure = lab.failure(STORMCELLAR_NODES="1", **IMPATIENT)
        assert failure.startswith("n1 failed while being contacted by SSH for the second time: no progress")
        assert failure.endswith(" s: ssh: No route to host")

    def test_error_of_libvirtd_is_reported(self, lab):
        failure = lab.failure("libvirtd-fails")
        assert failure == "the lab failed while starting libvirt: libvirtd exited: cannot read its settings"

    def test_logs_are_kept_by_default(self, lab):
        done = lab.run("n1-panics", "n1-panics", STORMCELLAR_LOGS="", TMPDIR=str(lab.logs))
        (kept,) = lab.logs.iterdir()
        assert (done.returncode, done.stderr.split()[-1]) == (2, str(kept))
        assert "Kernel panic" in (kept / "n1.console.log").read_text()

    def test_invalid_setting_is_refused(self, lab):
        failure = lab.failure(STORMCELLAR_PATIENCE_S="long")
        assert failure == 'STORMCELLAR_PATIENCE_S is "long", but must be a number from 1 to 86400'


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.needs("root")
class TestSavedMachines:
    def test_later_lab_continues_machines(self, lab):
        first = lab.machines()
        lab.machines(STORMCELLAR_NODES="1")
        assert lab.machines("no-route", "no-route", "no-route") == first
        assert (lab.created, len(lab.saves)) == ([], 2)

    @pytest.mark.parametrize("file", ["vagrant/store.tar.gz", "stormcellar/vagrant/debian12.box"])
    def test_new_machines_after_change(self, lab, file):
        before = lab.machines()
        (lab.directory / file).write_text("second")
        assert lab.machines() != before
        assert len(lab.saves) == 1

    @pytest.mark.parametrize(("fault", "env"), [("start-fails", {}), ("start-hangs", IMPATIENT)])
    def test_broken_save_is_replaced(self, lab, fault, env):
        before = lab.machines()
        after = lab.machines(fault, **env)
        assert after != before
        assert lab.machines() == after

    def test_truncated_save_is_replaced(self, lab):
        before = lab.machines()
        os.truncate(lab.saves[0], 700)
        assert lab.machines() != before

    @pytest.mark.parametrize(("fault", "attempts"), [("save-fails", 2), ("start-fails", 2), ("disk-full", 1)])
    def test_failed_saving_is_harmless(self, lab, fault, attempts):
        lab.machines(fault)
        assert (lab.created.count("n1"), lab.saves) == (attempts, [])


@pytest.mark.parametrize(("slowdown", "pause_s", "elapsed_s"), [(1, 1, 10), (4, 1, 40), (1, 1000, 5000)])
def test_deadline_allows_for_load(monkeypatch, slowdown, pause_s, elapsed_s):
    now = [0.0]
    monkeypatch.setattr(steps.time, "monotonic", lambda: now[0])
    monkeypatch.setattr(steps, "slowdown", lambda: slowdown)
    deadline = steps.Deadline(10)
    while not deadline.has_passed():
        now[0] += pause_s
    assert deadline.elapsed_s == elapsed_s


def test_addresses_are_reserved():
    network = ElementTree.fromstring(network_xml("stormcellar-management", [Machine(1), Machine(99)]))
    assert [(host.get("mac"), host.get("ip")) for host in network.iter("host")] == [
        ("52:54:00:59:00:01", "192.168.59.101"),
        ("52:54:00:59:00:63", "192.168.59.199"),
    ]
    assert (network.find("bridge").get("stp"), network.find("forward")) == ("off", None)
