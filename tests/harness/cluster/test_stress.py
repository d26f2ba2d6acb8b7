"""The evidence of stress, and stress on this machine and on hosts of a lab."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from stormcellar.harness.cluster.hosts import agent_client
from stormcellar.harness.cluster.hosts.cluster import HostCluster
from stormcellar.harness.cluster.stress import (
    SHARED_BYTES_MAX,
    OwnStress,
    cpu_evidence,
    healing_evidence,
    memory_evidence,
)
from stormcellar.harness.core.interfaces.cluster import Stress
from stormcellar.harness.hosts.agent.linux.proc import running_processes
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.ssh.connection import Connection

MIB = 1 << 20
TIMEOUT_S = 60


def cpu(used: list[float], processes: int = 2, slowdown: float | None = 2.04) -> dict[str, Any]:
    return {"processes": processes, "cpu_ms": used, "slowdown": slowdown}


def test_evidence_of_cpu_stress() -> None:
    evidence = cpu_evidence({"n1": cpu([20.2, 30]), "n2": cpu([1, 2], slowdown=None)}, ["n3"])
    assert evidence.took_effect
    assert evidence.detail == (
        "n1 2 busy processes, 50 ms of processor time so far, work is 2.0 times as slow; "
        "n2 2 busy processes, 3 ms of processor time so far; also slowed, on the same machine: n3"
    )
    assert not cpu_evidence({"n1": cpu([20, 0])}, []).took_effect
    assert not cpu_evidence({"n1": cpu([20])}, []).took_effect
    assert not cpu_evidence({}, []).took_effect


def held(much: int, wanted: int) -> dict[str, Any]:
    return {"held_bytes": much * MIB, "wanted_bytes": wanted * MIB, "available_bytes": [4096 * MIB, 1]}


def test_evidence_of_memory_stress() -> None:
    evidence = memory_evidence({"n1": held(600, 1000)}, [])
    assert evidence.took_effect
    assert evidence.detail == "n1 600 MiB held of 1,000 MiB, available were 4,096 MiB"
    assert not memory_evidence({"n1": held(600, 1000), "n2": held(400, 1000)}, []).took_effect
    assert not memory_evidence({}, []).took_effect


def ended(**changes: Any) -> dict[str, Any]:
    whole = {"lasted_s": 2.04, "cpu_ms": 3900.0, "ended_before": 0, "left": 0}
    return {**whole, "held_bytes": 600 * MIB, "wanted_bytes": 1000 * MIB, **changes}


def test_healing_evidence_after_stress() -> None:
    evidence = healing_evidence({"n1": {"ended": {"cpu": ended()}}, "n2": {"ended": {"memory": ended()}}})
    assert evidence.took_effect
    assert evidence.detail == (
        "processes left: 0; ended: n1 3.9 s of processor time in 2.0 s; n2 600 MiB held of 1,000 MiB in 2.0 s"
    )


@pytest.mark.parametrize(
    ("kind", "changes", "said"),
    [
        ("cpu", {"left": 2}, "processes left: 2"),
        ("cpu", {"cpu_ms": 0.0}, "0.0 s of processor time"),
        (
            "memory",
            {"held_bytes": 0, "ended_before": 1},
            "0 MiB held of 1,000 MiB in 2.0 s, 1 processes were gone",
        ),
    ],
)
def test_evidence_of_ended_stress(kind: str, changes: dict[str, Any], said: str) -> None:
    evidence = healing_evidence({"n1": {"ended": {kind: ended(**changes)}}})
    assert not evidence.took_effect
    assert said in evidence.detail


def test_nothing_to_end_is_no_evidence() -> None:
    assert not healing_evidence({"n1": {"ended": {}}}).took_effect


class Here(OwnStress):
    name = "here"

    def __init__(self, home: Path) -> None:
        self.nodes = ("n1", "n2")
        self.open_stress(home)


@pytest.mark.real
@pytest.mark.needs("linux")
def test_stress_of_shared_machine(tmp_path: Path) -> None:
    async def main() -> None:
        here = Here(tmp_path)
        assert isinstance(here, Stress)
        before = running_processes().keys()
        try:
            burning = await here.burn_cpu(("n1", "n2"))
            assert burning.took_effect, burning
            assert "also slowed" not in burning.detail
            busy = len(running_processes().keys() - before)
            assert (await here.burn_cpu(("n1",))).detail.endswith("also slowed, on the same machine: n2")
            assert busy >= len(os.sched_getaffinity(0))
        finally:
            healing_evidence = await here.relax()
        assert healing_evidence.took_effect, healing_evidence
        assert not (await here.relax()).took_effect

    trio.run(main)
    assert not list(tmp_path.iterdir())


def with_agents(agents: dict[str, agent_client.AgentClient]) -> HostCluster:
    """As much of a cluster of hosts as stress needs."""
    cluster = HostCluster(SimpleNamespace(name="stress"), tuple(agents), 0, None, silence_s=30)
    cluster.agents, cluster.shared_kernel = agents, frozenset(agents)
    return cluster


@pytest.fixture(scope="module")
def play(tmp_path_factory: pytest.TempPathFactory) -> Any:
    """Runs a scene on a cluster of three hosts of a lab."""
    runtime = tmp_path_factory.mktemp("runtime")
    made = lab.up("stress", 3, runtime)

    def run(scene: Callable[[HostCluster], Awaitable[None]]) -> None:
        async def main() -> None:
            with trio.fail_after(TIMEOUT_S):
                connections = {host.name: Connection(host) for host in made.hosts}
                agents = {
                    name: agent_client.AgentClient(name, there, 30.0) for name, there in connections.items()
                }
                try:
                    for one in agents.values():
                        await one.start()
                    await scene(with_agents(agents))
                finally:
                    for name, one in agents.items():
                        await one.aclose()
                        await connections[name].aclose()

        trio.run(main)

    try:
        yield run
    finally:
        lab.down("stress", runtime)


def stressors() -> set[int]:
    """The stress processes started by fault agents in any lab of this machine."""
    found = set()
    for pid in running_processes():
        try:
            words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        if b"/srv/stormcellar/hand.pyz" in words and (b"cpu" in words or b"memory" in words):
            found.add(pid)
    return found


@pytest.mark.real
@pytest.mark.needs("root", "sshd")
def test_hosts_are_stressed_and_relaxed(
    play: Callable[[Callable[[HostCluster], Awaitable[None]]], None],
) -> None:
    before = stressors()

    async def scene(cluster: HostCluster) -> None:
        assert isinstance(cluster, Stress)
        burning = await cluster.burn_cpu(("n1", "n3"))
        assert burning.took_effect, burning
        assert burning.detail.endswith("also slowed, on the same machine: n2")
        assert len(stressors() - before) >= 2 * (1 + len(os.sched_getaffinity(0)))
        healing_evidence = await cluster.relax()
        assert healing_evidence.took_effect, healing_evidence
        assert healing_evidence.detail.startswith("processes left: 0; ended: n1 ")
        assert stressors() <= before
        assert not (await cluster.relax()).took_effect

    play(scene)


@pytest.mark.real
@pytest.mark.needs("root", "sshd")
def test_memory_limit_on_shared_machine(
    play: Callable[[Callable[[HostCluster], Awaitable[None]]], None],
) -> None:
    async def scene(cluster: HostCluster) -> None:
        asked = []
        each = cluster._hosts.each

        async def noted(operation: str, args: Any) -> Any:
            asked.append(args)
            return await each(operation, {node: {**order, "bytes_max": MIB} for node, order in args.items()})

        cluster._hosts.each = noted  # type: ignore[method-assign]
        held = await cluster.hog_memory(("n1", "n2"), 0.5)
        assert held.took_effect, held
        share = {"fraction": 0.5, "bytes_max": SHARED_BYTES_MAX // 2}
        assert asked == [{"n1": share, "n2": share}]

    play(scene)


@pytest.mark.real
@pytest.mark.needs("root", "sshd")
def test_stress_ends_with_agent(
    play: Callable[[Callable[[HostCluster], Awaitable[None]]], None],
) -> None:
    before = stressors()

    async def scene(cluster: HostCluster) -> None:
        await cluster.burn_cpu(("n1", "n2", "n3"))
        undone = [words for one in cluster.agents.values() for words in await one.aclose()]
        assert undone == ["cpu stress was ended"] * 3
        assert stressors() <= before

    play(scene)
