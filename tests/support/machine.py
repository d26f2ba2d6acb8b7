"""The state of this machine that tests must not change: its network, mounts and processes."""

from __future__ import annotations

import subprocess
from pathlib import Path

from stormcellar.harness.hosts.agent.linux.proc import running_processes

NETWORK = (
    ("ip", "netns", "list"),
    ("ip", "-o", "link"),
    ("ip", "-o", "addr"),
    ("ip", "route", "show", "table", "all"),
    ("ip", "rule"),
    ("iptables-save",),
    ("ip6tables-save",),
)


def network_and_mounts() -> dict[str, list[str]]:
    """Without the counters, times and comments that change by themselves."""
    seen = {" ".join(argv): _said(argv) for argv in NETWORK if argv[0] == "ip" or _exists(argv[0])}
    seen["mounts"] = Path("/proc/self/mountinfo").read_text().splitlines()
    seen["/run"] = sorted(entry.name for entry in Path("/run").iterdir() if entry.name != "stormcellar")
    return seen


def living() -> dict[int, int]:
    """Every process that is no zombie, and its parent."""
    return {pid: process.parent for pid, process in running_processes().items()}


def family(pid: int) -> set[int]:
    """A process and all that descend from it."""
    parents = living()
    found = {pid} & parents.keys()
    while more := {child for child, parent in parents.items() if parent in found} - found:
        found |= more
    return found


def _said(argv: tuple[str, ...]) -> list[str]:
    output = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    return [line for line in output.splitlines() if not line.startswith("#")]


def _exists(program: str) -> bool:
    return any((Path(folder) / program).exists() for folder in ("/usr/sbin", "/sbin", "/usr/bin"))
