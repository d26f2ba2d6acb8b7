"""Hosts that each boot this machine's `/usr`, read-only, with a systemd of their own.

They share a private network without a way out, so all labs have the same addresses and can run side by side.
This machine cannot reach them either: only what runs in the lab's *hub* can, at `HUB_ADDRESS`. A host can
change neither the clock nor the kernel's global settings. The lab ends with the process that has made it.
"""

from __future__ import annotations

import ctypes
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from secrets import token_hex

import pytest

from stormcellar.harness.hosts.netns.keys import new_key_pair
from tests.support.command import LIMIT_S, environment, eventually
from tests.support.machine import living
from tests.support.requirements import PATH
from tests.support.sshd import write_secret

NEEDS = pytest.mark.needs("root", "systemd-nspawn", "sshd", "ip", "iptables", "sudo")
DATABASE_HOSTS = ("db1", "db2", "db3")
HUB_ADDRESS = "10.88.0.1"
SUDOER = "deploy"
"""Like root, this user can log in with the lab's key."""
CLONE_NEWNET = 0x40000000
COPIED = "passwd group ld.so.cache alternatives pam.d security protocols services os-release login.defs"
"""The files in `/etc` that a host gets from this machine."""
MASKED = """systemd-sysctl.service systemd-binfmt.service systemd-modules-load.service
systemd-random-seed.service systemd-repart.service systemd-firstboot.service systemd-sysusers.service
systemd-logind.service systemd-machine-id-commit.service systemd-pcrphase.service
systemd-pcrphase-sysinit.service systemd-timesyncd.service getty.target console-getty.service
systemd-journald-audit.socket proc-sys-fs-binfmt_misc.automount sys-kernel-config.mount
sys-kernel-debug.mount sys-kernel-tracing.mount sys-fs-fuse-connections.mount dev-hugepages.mount"""
"""The units that concern the kernel or the hardware, which are this machine's."""


@dataclass(frozen=True)
class StagingHost:
    """`root` is the host's `/` as this machine sees it, apart from `/usr`, `/run` and `/tmp`."""

    name: str
    address: str
    root: Path
    cgroup: str

    def run(self, script: str, check: bool = True) -> str:
        """Runs a shell script as root, and returns its output. It needs no network, so it also works during
        a partition."""
        done = subprocess.run(
            ["nsenter", "--all", f"--target={self._init_pid()}", "sh", "-ec", script],
            env={"PATH": "/usr/sbin:/usr/bin", "LANG": "C.UTF-8"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert not (check and done.returncode), f"{self.name}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def write(self, path: str, text: str) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def add_unit(self, name: str, text: str) -> None:
        """Installs and starts a service of the test's own."""
        self.write(f"/etc/systemd/system/{name}.service", text)
        self.run(f"systemctl daemon-reload; systemctl start {name}")

    def journal(self, *units: str) -> str:
        return self.run(f"journalctl --no-pager -o short-unix {' '.join(f'-u {unit}' for unit in units)}")

    def has_booted(self) -> bool:
        return bool(self._init_pid()) and self.run("systemctl is-active ssh", check=False) == "active"

    def _init_pid(self) -> int:
        for hierarchy in ("/sys/fs/cgroup/unified", "/sys/fs/cgroup"):
            for file in Path(hierarchy, self.cgroup, self.name).glob("*/init.scope/cgroup.procs"):
                for pid in file.read_text().split():
                    if _is_init(pid):
                        return int(pid)
        return 0


def _is_init(pid: str) -> bool:
    try:
        status = Path("/proc", pid, "status").read_text().splitlines()
    except OSError:
        return False
    return any(line.startswith("NSpid:") and line.endswith("\t1") for line in status)


@dataclass(frozen=True)
class Staging:
    """`hosts_file` lists the `databases`, which are the hosts whose names begin with `db`."""

    directory: Path
    hosts: Mapping[str, StagingHost]
    hub_pid: int

    @property
    def databases(self) -> list[StagingHost]:
        return [host for name, host in self.hosts.items() if name.startswith("db")]

    @property
    def hosts_file(self) -> Path:
        return self.directory / "hosts"

    def hosts_line(self, host: StagingHost, user: str = "root") -> str:
        login = f"key={self.directory}/key known_hosts={self.directory}/known_hosts"
        return f"{user}@{host.address} name={host.name} {login}\n"

    def in_hub(self, *argv: str) -> list[str]:
        """The command line that runs `argv` in the hub, where the hosts' names resolve, too. The program
        keeps the id of the process that you start."""
        with_names = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"']
        names = str(self.directory / "names")
        return ["nsenter", f"--net=/proc/{self.hub_pid}/ns/net", *with_names, names, *argv]

    def harness(
        self, *words: str, timeout_s: float = LIMIT_S, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Runs `harness` in the hub, with the lab's directory as its working directory."""
        return subprocess.run(
            self.in_hub(sys.executable, "-m", "harness", *words),
            cwd=self.directory,
            env=environment(**variables),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Moves this thread into the hub's network, along with the threads and processes that it starts.
        Threads that exist already, such as trio's idle workers, stay where they are."""
        with open("/proc/thread-self/ns/net") as own, open(f"/proc/{self.hub_pid}/ns/net") as hub:
            _enter_network(hub.fileno())
            try:
                yield
            finally:
                _enter_network(own.fileno())


def _enter_network(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")


@contextmanager
def staging(
    directory: Path, names: Sequence[str] = DATABASE_HOSTS, opt: Mapping[str, Path] | None = None
) -> Iterator[Staging]:
    """Boots the hosts at 10.88.0.11 and up. Each folder in `opt` appears below their `/opt`."""
    cgroup = f"stormcellar-staging-{token_hex(4)}"
    hosts = {
        name: StagingHost(name, f"10.88.0.{number}", directory / name, cgroup)
        for number, name in enumerate(names, 11)
    }
    _write_files(directory, list(hosts.values()), opt or {})
    places = [f"{host.name}={host.address}" for host in hosts.values()]
    log = directory / "boot.log"
    with log.open("w") as errors:
        keeper = subprocess.Popen(
            ["bash", str(Path(__file__).with_name("boot.sh")), str(directory), cgroup, *places],
            env={"PATH": PATH},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
            start_new_session=True,
        )
    try:
        assert keeper.stdout
        assert keeper.stdout.readline() == b"booting\n", log.read_text()
        (hub_pid,) = [pid for pid, parent in living().items() if parent == keeper.pid]
        lab = Staging(directory, hosts, hub_pid)
        lab.hosts_file.write_text("".join(map(lab.hosts_line, lab.databases)))

        def have_booted() -> bool:
            assert "Failed" not in log.read_text(), log.read_text()
            return all(host.has_booted() for host in hosts.values())

        eventually(have_booted, every_s=0.1)
        yield lab
    finally:
        keeper.communicate(timeout=LIMIT_S)


def _write_files(directory: Path, hosts: Sequence[StagingHost], opt: Mapping[str, Path]) -> None:
    (directory / "opt").mkdir(parents=True)
    for name, folder in opt.items():
        (directory / "opt" / name).symlink_to(folder)
    login, host_key = new_key_pair(), new_key_pair()
    write_secret(directory / "key", login.private)
    known = [f"{host.address},{host.name} {host_key.public}\n" for host in hosts]
    (directory / "known_hosts").write_text("".join(known))
    names = "127.0.0.1 localhost\n" + "".join([f"{host.address} {host.name}\n" for host in hosts])
    (directory / "names").write_text(names)
    for host in hosts:
        _make_root(host)
        host.write("/etc/hosts", names)
        host.write("/etc/ssh/authorized_keys", login.public + "\n")
        write_secret(host.root / "etc/ssh/ssh_host_ed25519_key", host_key.private)


def _make_root(host: StagingHost) -> None:
    root, units = host.root, host.root / "etc/systemd/system"
    for folder in ("usr", "root", "srv", "tmp", "var/log", "var/tmp", "var/lib", f"home/{SUDOER}"):
        (root / folder).mkdir(parents=True)
    (root / "var/tmp").chmod(0o1777)
    for folder in ("bin", "sbin", "lib", "lib64"):
        (root / folder).symlink_to(f"usr/{folder}")
    (root / "var/run").symlink_to("../run")
    (units / "multi-user.target.wants").mkdir(parents=True)
    (units / "multi-user.target.wants/ssh.service").symlink_to("/lib/systemd/system/ssh.service")
    for unit in MASKED.split():
        (units / unit).symlink_to(os.devnull)
    for source in [Path("/etc", name) for name in COPIED.split()]:
        if source.is_dir():
            shutil.copytree(source, root / "etc" / source.name, symlinks=True)
        else:
            shutil.copy(source, root / "etc")
    with (root / "etc/passwd").open("a") as users:
        users.write(f"{SUDOER}:x:54321:54321::/home/{SUDOER}:/bin/sh\n")
    os.chown(root / "home" / SUDOER, 54321, 54321)
    host.write("/etc/shadow", f"root:*:19000::::::\n{SUDOER}:*:19000::::::\n")
    host.write("/etc/sudoers", f"Defaults secure_path=/usr/sbin:/usr/bin\n{SUDOER} ALL=(ALL) NOPASSWD: ALL\n")
    host.write("/etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n")
    host.write("/etc/machine-id", token_hex(16) + "\n")
    host.write(
        "/etc/ssh/sshd_config",
        "UsePAM no\nPasswordAuthentication no\nAuthorizedKeysFile /etc/ssh/authorized_keys\n"
        "HostKey /etc/ssh/ssh_host_ed25519_key\nSubsystem sftp internal-sftp\nMaxStartups 100\n",
    )
