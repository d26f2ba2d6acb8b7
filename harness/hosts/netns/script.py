"""The shell scripts that run inside a lab, and the configuration of sshd. Pure.

The lab's init is the first process of a process namespace, with its own mounts, in a network namespace that
contains only the switch. Each host is a nested process namespace with its sshd as first process. When the
lab's init ends, the kernel ends all processes of the lab, and with them its namespaces, interfaces and
mounts; so nothing has to be undone, however the lab ends.
"""

from __future__ import annotations

import re
from pathlib import Path
from shlex import quote
from typing import Final

from stormcellar.harness.hosts.netns.layout import PREFIX, LabHost, LabLayout

_NAMESPACES: Final = "unshare --mount --propagation slave --net --pid sh -e -c"
_HOST: Final = (
    "unshare --mount --propagation slave --uts --ipc --pid --fork --kill-child --mount-proc sh -e -c"
)
ETC: Final = ("hosts", "hostname", "passwd", "shadow")
"""Files in `/etc` that each host has for itself."""
SHADOW: Final = "root:*:20000:0:99999:7:::\n"
"""Root has no password. The account is not locked either, as it may be on the machine, since then it would
accept no key."""

SSHD: Final = """\
HostKey /run/lab/host_key
AuthorizedKeysFile /run/lab/authorized_keys
PidFile none
StrictModes no
UsePAM no
UseDNS no
PermitRootLogin prohibit-password
PasswordAuthentication no
KbdInteractiveAuthentication no
PermitUserRC no
PrintMotd no
PrintLastLog no
LogLevel INFO
Subsystem sftp internal-sftp
MaxStartups 100
"""


def init_argv(layout: LabLayout, sshd: str, has_lifetime_pipe: bool) -> list[str]:
    """The command that starts the lab's init, prints its process id as seen outside the lab, and ends. The
    init waits for a line on its input, so that it does nothing before it is recorded. It ends if the input
    ends first, and with a lifetime pipe also if it ends later."""
    switch = ["link set lo up", "link add br0 type bridge", "link set br0 up"]
    for i, station in enumerate(layout.stations):
        switch += [f"link add p{i} type veth peer name eth0 netns {station.name}"]
        switch += [f"link set p{i} master br0 up"]
    lines = [
        "read -r _ <&3" if has_lifetime_pipe else "read -r _ <&3; exec 3<&-",
        "mount -t proc -o nosuid,nodev,noexec proc /proc",
        f"mount --bind {quote(str(layout.directory))} /run",
        "mkdir /run/netns",
        _batch("ip", [f"netns add {station.name}" for station in layout.stations]),
        _batch("ip", switch),
    ]
    for station in layout.stations:
        plug = ["link set lo up", f"addr add {station.address}/{PREFIX} dev eth0", "link set eth0 up"]
        lines.append(_batch(f"ip -n {station.name}", plug))
    for host in layout.hosts:
        entered = f"nsenter --net=/run/netns/{host.name} {_HOST} {quote(_host(host, sshd))}"
        lines.append(f"{entered} >/run/hosts/{host.name}/log 2>&1 &")
    lines.append("read -r _ <&3 || exit 0" if has_lifetime_pipe else "wait")
    return _init("\n".join(lines))


def machines_argv(layout: LabLayout, lab_script: Path, has_lifetime_pipe: bool) -> list[str]:
    """The same for virtual machines. `lab_script` (`vagrant/lab.sh`) starts them, then runs a command that
    writes the key to enter them, and their own keys, to the lab's files."""
    ready = """
        cat "$VAGRANT_HOME/insecure_private_key" >&4
        cat "$STORMCELLAR_KNOWN_HOSTS" >&5
        exec sleep infinity"""
    files = f"4>{quote(str(layout.identity))} 5>{quote(str(layout.known_hosts))}"
    lines = [
        "read -r _ <&3",
        "mount -t proc -o nosuid,nodev,noexec proc /proc",
        # All but the init, which ends with its command, and then the kernel ends the lab
        "{ read -r _ <&3 || kill -KILL -1; } &" if has_lifetime_pipe else "exec 3<&-",
        f"{quote(str(lab_script))} --inside sh -c {quote(ready)} {files}",
    ]
    return _init("\n".join(lines))


def _init(body: str) -> list[str]:
    return [*_NAMESPACES.split(), f"exec 3<&0; sh -e -c {quote(body)} >&2 & echo $!"]


def sshd_config(host: LabHost) -> str:
    return f"ListenAddress {host.address}:22\n{SSHD}"


def etc_hosts(layout: LabLayout) -> str:
    return "127.0.0.1 localhost\n" + "".join(f"{host.address} {host.name}\n" for host in layout.hosts)


def etc_passwd(of_machine: str) -> str:
    """The machine's users, but with a shell for root that reads no startup file."""
    return re.sub(r"^(root:.*:).*$", r"\1/bin/sh", of_machine, flags=re.MULTILINE)


def ssh_config(layout: LabLayout) -> str:
    """For OpenSSH inside the client namespace."""
    common = (
        f'Host *\n  User root\n  IdentityFile "{layout.identity}"\n  IdentitiesOnly yes\n'
        f'  UserKnownHostsFile "{layout.known_hosts}"\n  StrictHostKeyChecking yes\n  LogLevel ERROR\n'
    )
    return "".join(f"Host {host.name}\n  HostName {host.address}\n" for host in layout.hosts) + common


def _host(host: LabHost, sshd: str) -> str:
    """Turns the process into a host, and executes its sshd. `/run` is replaced last, as the other files are
    there."""
    own = f"/run/hosts/{host.name}"
    covers = [f"[ ! -e /etc/{file} ] || mount --bind {own}/etc/{file} /etc/{file}" for file in ETC]
    return "\n".join(
        [
            f"echo {host.name} >/proc/sys/kernel/hostname",
            *covers,
            f"mount --bind {own}/srv /srv",
            f"mount --bind {own}/run /run",
            f"exec {quote(sshd)} -D -e -f /run/lab/sshd_config",
        ]
    )


def _batch(ip: str, commands: list[str]) -> str:
    return f"{ip} -batch - <<END\n" + "".join(f"{command}\n" for command in commands) + "END"
