"""The probes of a host: one `sh` script of constants for all, as Python may be missing there."""

from __future__ import annotations

import shlex
import sys
import time
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from stormcellar.harness.cluster.agent_bundle import PROGRAM, STATE_DIR
from stormcellar.harness.hosts.agent.command import PATH
from stormcellar.harness.hosts.agent.faults.kernel_clock import TIME_SERVICE_PROGRAMS
from stormcellar.harness.hosts.agent.lock import LOCK
from stormcellar.harness.hosts.agent.undo import LOG
from stormcellar.harness.hosts.ssh.connection import Connection

LIMIT_S: Final = 60.0
"""An emulated machine is a hundred times slower than others."""
_RECORD, _UNIT = "\x1e", "\x1f"
_HAND_IMPORTS: Final = "ctypes, dataclasses, fcntl, hashlib, ipaddress, json, mmap, pkgutil, select"
_TRACING: Final = """\
import ctypes, os, sys
if os.uname().machine not in ("x86_64", "aarch64"):
    sys.exit("the processor is neither x86-64 nor arm64")
if "Seccomp:" not in open("/proc/self/status").read():
    sys.exit("the kernel has no seccomp")
libc, (wait, _) = ctypes.CDLL(None, use_errno=True), os.pipe()
child = os.fork()
if not child:
    os.close(_), os.read(wait, 1)
elif libc.ptrace(*map(ctypes.c_long, (0x4206, child, 0, 0))):
    sys.exit("ptrace: " + os.strerror(ctypes.get_errno()))
"""
"""Attaches to a child of its own, which exits with it."""

SNIPPETS: Final[Mapping[str, str]] = {
    "kernel": "read -r boot </proc/sys/kernel/random/boot_id && echo $boot && readlink /proc/self/ns/net",
    "python": "python3 -V",
    "modules": f"python3 -I -c 'import _imp, {_HAND_IMPORTS}; print(_imp.extension_suffixes()[0])'",
    "interpreter": 'for file in /opt/stormcellar/bin/python "$1"; do [ ! -x "$file" ] || echo "$file"; done',
    "ip": "command -v ip",
    "iptables": "command -v iptables-save && command -v iptables-restore && iptables -w 5 -S INPUT",
    "nftables": "command -v nft && unshare -n nft 'add table inet t; add chain inet t c; "
    "add rule inet t c numgen random mod 2 0 reject with tcp reset'",
    "statistic": "unshare -n iptables -w 5 -A INPUT -m statistic --mode random --probability 0.5 -j DROP",
    "htb": "command -v tc && unshare -n tc qdisc add dev lo root htb",
    "netem": "command -v tc && unshare -n tc qdisc add dev lo root netem delay 1ms",
    "tracer": f"python3 -I -c {shlex.quote(_TRACING)}",
    "loop": "command -v mkfs.ext4 && command -v mount && losetup -f",
    "ext4": "grep -w ext4 /proc/filesystems || modprobe -n ext4",
    "mounts": "unshare -m true",
    "compiler": "command -v cc",
    "headers": "echo '#include <pthread.h>' | cc -fsyntax-only -x c -",
    "space": "df -Pk /srv || df -Pk /",
    "memory": "while read -r name kib _; do [ $name != MemAvailable: ] || echo $kib; done </proc/meminfo",
    "time-daemons": "command -v systemctl; cat /proc/[0-9]*/comm 2>/dev/null "
    f"| grep -xE '{'|'.join(TIME_SERVICE_PROGRAMS)}'",
    "lock": f"cd {STATE_DIR} && [ -f {LOCK} ] && cat {LOCK} && echo && cat /proc/sys/kernel/random/boot_id "
    f"&& stat -c %i {LOCK} && cat /proc/locks && cat /proc/$(tr -dc '0-9,' <{LOCK} | cut -d, -f1)/stat",
    "leftovers": f"cat {STATE_DIR}/{LOG} && echo .",  # marks a complete last line
    "hand": f"sha256sum {PROGRAM}",
}
"""The shell commands by name; the exit status is part of the answer."""


class Probe(NamedTuple):
    """`output`: both streams, without the last newlines."""

    exit: int
    output: str

    @property
    def ok(self) -> bool:
        return self.exit == 0


class Offset(NamedTuple):
    """The offset of the host's clock from ours, known to within `uncertainty_s`."""

    seconds: float
    uncertainty_s: float


class Facts(NamedTuple):
    """Of one host. `offset`: None if its clock could not be read. `suffix`: that of compiled modules of our
    own Python; `sha256`: the digest of our fault agent."""

    probes: Mapping[str, Probe]
    offset: Offset | None = None
    suffix: str = ""
    sha256: str = ""


async def ask(host: Connection, names: Collection[str]) -> Facts:
    """Raises a `RemoteError`; `NoRoot` without root on the host."""
    await host.connect()
    sent = time.time()
    completed = await host.run(
        ["sh", "-c", script(names), "sh", sys.executable], sudo=True, timeout_s=LIMIT_S
    )
    return answers(completed.text, sent, time.time())


def script(names: Collection[str]) -> str:
    lines = [f"PATH={PATH}; LC_ALL=C; export PATH LC_ALL", "date +%s%N"]
    for name in names:
        lines += [
            f"printf '\\036%s\\037' {name}",
            f"{{ {SNIPPETS[name]}; }} </dev/null 2>&1",
            "printf '\\037%s' $?",
        ]
    return "\n".join([*lines, "printf '\\036'; date +%s%N"])


def answers(output: str, sent: float, received: float) -> Facts:
    """Parses the output of a script; `sent` and `received` are times by our clock."""
    first, *records, last = output.split(_RECORD)
    probes = {}
    for record in records:
        name, output, status = record.split(_UNIT)
        probes[name] = Probe(int(status), output.rstrip("\n"))
    return Facts(probes, offset(first.strip(), last.strip(), sent, received))


def offset(first: str, last: str, sent: float, received: float) -> Offset | None:
    """The offset, from two readings of the host's clock in ns between `sent` and `received`."""
    if not (first.isdigit() and last.isdigit()):  # a `date` without nanoseconds
        return None
    most, least = int(first) / 1e9 - sent, int(last) / 1e9 - received
    return Offset((most + least) / 2, abs(most - least) / 2)
