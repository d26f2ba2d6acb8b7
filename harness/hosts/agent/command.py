"""Runs programs of the host with a time limit, never through a shell."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence

from stormcellar.harness.hosts.agent.context import HostError

LIMIT_S = 10.0
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PACKAGES = {
    "cc": "gcc libc6-dev",
    "iptables": "iptables",
    "iptables-save": "iptables",
    "iptables-restore": "iptables",
    "ip6tables-save": "iptables",
    "ip6tables-restore": "iptables",
    "nft": "nftables",
    "systemctl": "systemd",
    "systemd-run": "systemd",
    "journalctl": "systemd",
    "ss": "iproute2",
    "tc": "iproute2",
    "ip": "iproute2",
    "mkfs.ext4": "e2fsprogs",
    "mount": "mount",
    "umount": "mount",
    "losetup": "mount",
}
"""The Debian package of each program that an operation needs."""


def find(program: str) -> str:
    """The program's path; raises `HostError` with the command that installs it."""
    found = shutil.which(program, path=PATH)
    if found is None:
        raise HostError(f"{program} is missing: apt-get install {PACKAGES.get(program, program)}")
    return found


def run(words: Sequence[str], stdin: str = "", limit_s: float = LIMIT_S) -> str:
    """Returns standard output; raises `HostError` if the program fails, is missing or takes too long."""
    code, output, errors = attempt(words, stdin, limit_s)
    if code != 0:
        reason = " ".join(errors.split()) or f"exit status {code}"
        raise HostError(f"{' '.join(words)}: {reason}")
    return output


def attempt(words: Sequence[str], stdin: str = "", limit_s: float = LIMIT_S) -> tuple[int, str, str]:
    """Returns exit status, standard output and standard error; raises `HostError` if the program is missing
    or takes too long."""
    argv = [find(words[0]), *words[1:]]
    try:
        ended = subprocess.run(
            argv,
            input=stdin.encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={"PATH": PATH, "LC_ALL": "C"},
            timeout=limit_s,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise HostError(f"{' '.join(words)}: still running after {limit_s:g} s") from None
    return ended.returncode, ended.stdout.decode(errors="replace"), ended.stderr.decode(errors="replace")
