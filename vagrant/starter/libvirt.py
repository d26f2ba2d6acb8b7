"""The lab's own libvirtd, with its settings, images and networks in memory."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from .settings import LAB, LOGS, MANAGEMENT, PRIVATE, Machine
from .steps import Steps

VIRSH: Final = ("virsh", "--quiet", "--keepalive-interval=0")
"""Without keepalive messages, which would end the connection after half a minute on a busy computer."""
STATE: Final = (Path("/etc/libvirt"), Path("/var/lib/libvirt"), Path("/var/cache/libvirt"), LAB)
"""The directories that hold everything about machines that are stopped."""

_SETTINGS: Final = {
    "qemu.conf": """\
user = "root"
group = "root"
security_driver = "none"
stdio_handler = "file"
cgroup_controllers = []
namespaces = []
remember_owner = 0
""",
    "libvirtd.conf": """\
unix_sock_group = "root"
unix_sock_rw_perms = "0700"
auth_unix_ro = "none"
auth_unix_rw = "none"
keepalive_interval = -1
""",
}
_BRIDGES: Final = {"stormcellar-management": "lab-management", "stormcellar": "lab-private"}
"""By the names that the Vagrantfile gives the networks."""
_DAEMON: Final = (
    *("unshare", "--pid", "--fork", "--kill-child", "--mount-proc"),
    *("sh", "-c", "trap exit TERM; libvirtd & wait"),
)
"""libvirtd has a process namespace of its own, so that its machines and DHCP servers end with it."""


class Libvirt:
    def __init__(self, steps: Steps) -> None:
        self._steps = steps
        self._daemon: subprocess.Popen[bytes] | None = None
        self._mounted: list[Path] = []

    def reset(self) -> None:
        """Ends all machines and networks, whatever their state, and provides empty directories."""
        steps = self._steps
        steps.begin("preparing libvirt")
        if self._daemon is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._daemon.pid, signal.SIGTERM)
            daemon = self._daemon
            steps.wait_until(lambda: daemon.poll() is not None)
            self._daemon = None
            for bridge in _BRIDGES.values():
                steps.attempt("ip", "link", "delete", bridge)
        while self._mounted:
            steps.run("umount", "--lazy", self._mounted.pop())
        for directory in (*STATE, Path("/run/libvirt")):
            directory.mkdir(exist_ok=True)
            steps.run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", directory)
            self._mounted.append(directory)

    def start(self) -> None:
        """Starts libvirtd and the networks, which are defined unless they came with saved machines."""
        steps = self._steps
        steps.begin("starting libvirt")
        for name, text in _SETTINGS.items():
            Path("/etc/libvirt", name).write_text(text)
        log = LOGS / "libvirtd.log"
        with log.open("ab") as output:
            self._daemon = daemon = subprocess.Popen(
                _DAEMON, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )

        def check() -> None:
            if daemon.poll() is not None:
                raise steps.failure("libvirtd exited", output=last_line(log))

        defined = steps.retry(*VIRSH, "net-list", "--all", "--name", check=check)
        steps.begin("starting the networks")
        for name in _BRIDGES:
            if name not in map(str.strip, defined):
                (LAB / "network.xml").write_text(network_xml(name, steps.settings.machines))
                steps.run(*VIRSH, "net-define", LAB / "network.xml")
            steps.run(*VIRSH, "net-start", name)


def network_xml(name: str, machines: Sequence[Machine]) -> str:
    """The definition of an isolated network, which Vagrant finds and uses instead of making its own.

    Vagrant's networks use the spanning tree protocol, so a new port drops all packets for its first seconds.
    Their DHCP server also probes each address before it offers it, and ignores other machines meanwhile. Here
    every machine has a reserved address, and its lease never expires, because it may be saved for months.
    """
    network, dhcp = PRIVATE, ""
    if name == "stormcellar-management":
        hosts = "".join(
            f"<host mac='{machine.mac}' ip='{machine.address(MANAGEMENT)}'><lease expiry='0'/></host>"
            for machine in machines
        )
        network, dhcp = MANAGEMENT, f"<dhcp>{hosts}</dhcp>"
    return (
        f"<network ipv6='yes'><name>{name}</name><bridge name='{_BRIDGES[name]}' stp='off'/>"
        f"<ip address='{network}.1' netmask='255.255.255.0'>{dhcp}</ip></network>"
    )


def last_line(log: Path) -> str:
    """The last line of text, without the control sequences that systemd writes to a console."""
    text = re.sub(r"\x1b(\[[0-9;?]*)?[A-Za-z]", "", log.read_text(errors="replace"))
    return text.strip().rpartition("\n")[2].strip()
