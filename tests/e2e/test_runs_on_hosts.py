"""`harness run` on hosts that the harness knows by SSH only, with their real faults."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from stormcellar.checkers.formats import read_history
from stormcellar.harness.cluster.hosts.host_providers import RUN_LABS
from stormcellar.harness.hosts.netns import lab, state
from stormcellar.harness.hosts.netns.lab import Lab
from stormcellar.harness.hosts.netns.layout import RUNTIME, directory_of
from stormcellar.workloads.register import RegisterWorkload
from tests.support.command import Running, call_harness, doubts, eventually, long_enough, part, result_of
from tests.support.machine import family, living, network_and_mounts

pytestmark = [
    pytest.mark.real,
    pytest.mark.needs("root", "sshd"),
]
NETNS = ("--cluster", "netns", "--fault-interval", "3", "--seed", "1", "--rate", "50", "--json")
SILENCE_S = 5
ASK_S = 0.3
"""Between two questions by `ssh`, which costs processor time."""


@pytest.fixture
def standing() -> Iterator[Lab]:
    name = f"e2e-{os.getpid()}"
    try:
        yield lab.up(name, 3)
    finally:
        lab.down(name)


def on(made: Lab, host: str, *words: str) -> str:
    """The output of a command on a host."""
    enter = ["nsenter", f"--net={made.client.path}", "ssh", "-F", str(made.layout.ssh_config), host]
    return subprocess.run([*enter, *words], capture_output=True, text=True, check=True, timeout=30).stdout


def connects(made: Lab, host: str, port: int) -> bool:
    """Whether a host can open a connection to n1."""
    command = f"timeout 2 bash -c '</dev/tcp/{made.hosts[0].address}/{port}' 2>&1 || echo refused"
    return on(made, host, command) == ""


def keeper_of(run: int) -> int:
    """The init process of the lab's namespace, which holds the other end of a pipe."""
    labs = [state.read(directory_of(name, RUNTIME)) for name in state.names(RUNTIME)]
    inits = {pid: links(pid) for pid in [there.init.pid for there in labs if there is not None]}
    pipes = {link for link in links(run) if link.startswith("pipe:")}
    (init,) = [pid for pid, held in inits.items() if held & pipes]
    return init


def links(pid: int) -> set[str]:
    """The open files of a process."""
    found = set()
    with suppress(FileNotFoundError):  # it has ended, or closed one
        for entry in Path(f"/proc/{pid}/fd").iterdir():
            found.add(os.readlink(entry))
    return found


@pytest.mark.slow
def test_hosts_survive_every_fault(tmp_path: Path) -> None:
    before = network_and_mounts()
    words = ("run", *NETNS, "--time-limit")
    result = long_enough(lambda seconds: result_of(call_harness(tmp_path, *words, seconds)), 12)
    assert doubts(result) == {}, result
    assert {entry["fault"] for entry in result["faults"] if entry["observed"]} == {
        "partition",
        "kill",
        "pause",
        "clock",
    }
    assert part(result, "stats")["details"]["operations"]["write"]["ok"] > 20
    assert {log.name for log in (tmp_path / "runs/latest/nodes").iterdir()} == {
        f"n{i}.log" for i in range(1, 6)
    }
    assert network_and_mounts() == before


@pytest.mark.slow
@pytest.mark.needs("nft")
def test_resets_reach_clients(tmp_path: Path) -> None:
    faults = ("--faults", "reset:request=0.1@all,reset:response=0.1@all,disconnect:all=0.1", "--nodes", "1")
    result = result_of(call_harness(tmp_path, "run", *NETNS, *faults, "--time-limit", "6"))
    assert part(result, "faults")["status"] == part(result, "linearizable")["status"] == "valid", result
    assert part(result, "stats")["details"]["operations"]["write"]["info"] > 0


def test_level_one_with_real_firewall(tmp_path: Path) -> None:
    faults = ("--faults", "partition:halves,clock")
    words = ("--level", "one", *faults, "--time-limit", "30", "--stop-on-violation")
    done = call_harness(tmp_path, "run", *NETNS, *words)
    assert done.returncode == 1, done.stdout + done.stderr
    assert part(result_of(done), "linearizable")["status"] == "invalid"


@pytest.mark.slow
def test_ineffective_faults_make_run_vacuous(standing: Lab, tmp_path: Path) -> None:
    blind = tmp_path / "does-nothing"
    blind.write_text("#!/bin/sh\ncat >/dev/null\n")
    blind.chmod(0o755)
    for number in range(1, 4):
        for program in ("iptables-restore", "ip6tables-restore"):
            assert on(standing, f"n{number}", "mount", "--bind", str(blind), f"/usr/sbin/{program}") == ""
    words = ("--lab", standing.name, "--nodes", "3", "--faults", "partition", "--time-limit", "6")
    done = call_harness(tmp_path, "run", *NETNS, *words)
    assert done.returncode == 3, done.stdout + done.stderr
    result = result_of(done)
    assert result["status"] == "vacuous"
    assert {entry["observed"] for entry in result["faults"]} == {False}


def test_hosts_recover_after_harness_is_killed(standing: Lab, tmp_path: Path) -> None:
    words = ("--lab", standing.name, "--nodes", "3", "--faults", "partition", "--time-limit", "600")
    before = {host.name: on(standing, host.name, "iptables-save") for host in standing.hosts}

    def cut() -> bool:
        return any("STORMCELLAR" in on(standing, host.name, "iptables-save") for host in standing.hosts)

    with Running(tmp_path, *NETNS, *words, "--heal-after", str(SILENCE_S)) as running:
        eventually(cut, every_s=ASK_S)
        running.send(signal.SIGKILL)
        running.ended()
        assert cut()
        eventually(lambda: not cut(), every_s=ASK_S)
    for host in standing.hosts:
        processes = on(standing, host.name, "ps", "-e", "-o", "args=")
        assert "sshd" in processes
        assert "hand.pyz" not in processes
        assert "store" not in processes
    assert {name: _rules(text) for name, text in before.items()} == {
        host.name: _rules(on(standing, host.name, "iptables-save")) for host in standing.hosts
    }
    done = call_harness(tmp_path, "heal", "--lab", standing.name)
    assert (done.returncode, done.stdout) == (0, "".join(f"n{i}: nothing was left\n" for i in range(1, 4)))


@pytest.mark.needs("etcd")
def test_other_hosts_cannot_reach_database(standing: Lab, tmp_path: Path) -> None:
    words = ("--lab", standing.name, "--nodes", "n1,n2", "--system", "etcd", "--faults", "none")
    with Running(tmp_path, *NETNS, *words, "--time-limit", "600", "--heal-after", str(SILENCE_S)) as running:
        running.recorded(50)
        for port in (2379, 2380):
            eventually(partial(connects, standing, "n2", port), every_s=ASK_S)
            assert not connects(standing, "n3", port)
        running.send(signal.SIGKILL)
        running.ended()
    eventually(lambda: "STORMCELLAR" not in on(standing, "n1", "iptables-save"), every_s=ASK_S)


@pytest.mark.needs("etcd")
def test_host_without_iptables_is_noted(standing: Lab, tmp_path: Path) -> None:
    on(standing, "n1", "mount", "--bind", "/dev/null", "/usr/sbin/iptables-save")
    words = ("--lab", standing.name, "--nodes", "n1,n2", "--system", "etcd", "--faults", "none")
    until = ("--time-limit", "1", "--min-operations", "100", "--op-timeout", "10")
    result = result_of(call_harness(tmp_path, "run", *NETNS, *words, *until))
    assert doubts(result) == {}, result
    assert ["on n1: iptables-save is missing" in note for note in result["notes"]] == [True]


def test_lab_removed_after_harness_is_killed(tmp_path: Path) -> None:
    with Running(tmp_path, *NETNS, "--nodes", "3", "--faults", "none", "--time-limit", "600") as running:
        running.succeeded(read=5, write=5, cas=1)
        everybody = {running.process.pid, *family(keeper_of(running.process.pid))}
        assert len(everybody) > 12
        running.send(signal.SIGKILL)
        running.ended()
    eventually(lambda: not everybody & living().keys())
    lab.sweep(RUN_LABS)  # as the next run does
    result = result_of(call_harness(tmp_path, "analyze", "latest", "--json"))
    history = tmp_path / "runs/latest/history.jsonl"  # by chance, it may end with a read of each key
    unread = RegisterWorkload("linearizable").unread(read_history(history, allow_torn_tail=True))
    assert doubts(result) == ({} if unread is None else {"unread": "unknown"}), result


def test_run_on_hosts_of_file(standing: Lab, tmp_path: Path) -> None:
    """Run inside the lab's namespace, as its addresses are not reachable elsewhere."""
    inside = ["nsenter", f"--net={standing.client.path}", sys.executable, "-m", "harness", "run"]
    words = ["--cluster", "ssh", "--nodes-file", str(standing.layout.ssh_config), *NETNS[2:]]
    faults = ["--faults", "kill,restart:graceful,partition", "--fault-interval", "1.5"]

    def run(seconds: str) -> dict[str, Any]:
        command = [*inside, *words, *faults, "--time-limit", seconds]
        return result_of(
            subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=240)
        )

    result = long_enough(run, 9)
    assert doubts(result) == {}, result
    assert result["plan"]["nodes"] == ["n1", "n2", "n3"]


def _rules(saved: str) -> list[str]:
    return [line for line in saved.splitlines() if line.startswith("-")]
