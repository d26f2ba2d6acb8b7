"""Samples of the nodes' status during a run."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimCluster, SimOptions
from stormcellar.harness.core.interfaces.cluster import Lost
from stormcellar.harness.core.records.run_dir import read_lines
from stormcellar.harness.core.runner import node_status
from stormcellar.harness.core.runner.node_status import StatusRecorder, StatusSample, sample_of
from stormcellar.store.core.messages import Report


class Node:
    def __init__(self, told: dict[str, Any] | Exception | None) -> None:
        self.told = told

    async def request(self, body: object, timeout_s: float) -> Report:
        await trio.lowlevel.checkpoint()
        if isinstance(self.told, Exception):
            raise self.told
        if self.told is None:
            await trio.sleep(timeout_s)
            raise Lost("no answer")
        return Report(1, self.told)

    async def close(self) -> None:
        await trio.lowlevel.checkpoint()


class Three:
    """A cluster of a node with a status, one without an answer, one with an invalid answer, and a stopped
    one."""

    name = "three"
    nodes = ("tells", "silent", "odd", "down")

    def __init__(self) -> None:
        self.connected: list[str] = []

    async def connect(self, node: str) -> Node:
        await trio.lowlevel.checkpoint()
        self.connected.append(node)
        told = {"wall_ms": 5, "epoch": 3, "members": {"tells": {"state": "alive"}, "odd": {"state": "dead"}}}
        return Node({"tells": told, "silent": None, "odd": RuntimeError("what?")}[node])

    def states(self) -> dict[str, str]:
        return {node: "down" if node == "down" else "up" for node in self.nodes}


def test_sample_of_each_node_state(tmp_path: Path) -> None:
    seen = {each.node: each for each in asked(tmp_path / "nodes.jsonl", 0.9)}
    assert {node: each.state for node, each in seen.items()} == {
        "tells": "up",
        "silent": "silent",
        "odd": "silent",
        "down": "down",
    }
    assert seen["tells"].members == {"tells": "alive", "odd": "dead"}
    assert seen["tells"].epoch == 3
    assert seen["tells"].clock_ms is not None
    assert seen["tells"].clock_ms < -1e9
    assert 0.5 <= seen["tells"].within_ms < 400
    assert seen["silent"].members == {}


def test_clock_uncertainty_grows_with_latency(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def request(self: Node, body: object, timeout_s: float) -> Report:
        await trio.sleep(0.05)
        return Report(1, {"wall_ms": 5})

    monkeypatch.setattr(Node, "request", request)
    seen = {each.node: each for each in asked(tmp_path / "nodes.jsonl", 0.5)}
    assert seen["tells"].within_ms >= 25.5


def test_silent_node_gets_new_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A late response must not be taken for that to the next request."""
    monkeypatch.setattr(node_status, "TIMEOUT_S", 0.01)
    three = Three()
    asked(tmp_path / "nodes.jsonl", 0.2, three, interval_s=0.03)
    assert three.connected.count("silent") >= 2
    assert three.connected.count("tells") == 1


def asked(
    path: Path, for_s: float, three: Three | None = None, interval_s: float = node_status.INTERVAL_S
) -> list[StatusSample]:
    async def main() -> None:
        began = trio.current_time()
        seen = StatusRecorder(path, 10)
        seen.interval_s = interval_s
        with trio.move_on_after(for_s):
            await seen.poll(three or Three(), lambda: trio.current_time() - began)  # type: ignore[arg-type]

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    return read_lines(path, StatusSample)


def test_reading_simulated_nodes_changes_nothing(tmp_path: Path) -> None:
    cluster = SimCluster(("n1", "n2", "n3"), 3, 1, SimOptions(core=PACE))
    world = cluster.world
    world.complete(cluster.setup(tmp_path))
    world.complete(cluster.bump({"n2": 1500}))
    world.complete(cluster.kill(("n3",)))
    before = (world.now, world.events)
    status_samples = StatusRecorder(tmp_path / "nodes.jsonl", 60)
    status_samples.read(cluster, 0.0)
    status_samples.read(cluster, 0.5)
    status_samples.read(cluster, 1.0)
    assert (world.now, world.events) == before
    seen = read_lines(tmp_path / "nodes.jsonl", StatusSample)
    assert [(each.time_s, each.node, each.state, each.clock_ms) for each in seen[:3]] == [
        (0.0, "n1", "up", 0.0),
        (0.0, "n2", "up", 1500.0),
        (0.0, "n3", "down", None),
    ]
    assert len(seen) == 6
    assert set(seen[0].members) == {"n1", "n2", "n3"}


def test_long_run_has_longer_interval(tmp_path: Path) -> None:
    assert StatusRecorder(tmp_path / "a", 60).interval_s == 1.0
    assert StatusRecorder(tmp_path / "b", 86_400).interval_s == 86.4


def test_unwritable_file_is_ignored(tmp_path: Path) -> None:
    cluster = SimCluster(("n1",), 1, 1)
    status_samples = StatusRecorder(tmp_path / "no" / "nodes.jsonl", 60)
    status_samples.read(cluster, 0.0)
    assert read_lines(tmp_path / "no" / "nodes.jsonl", StatusSample) == []


def test_read_with_torn_last_line(tmp_path: Path) -> None:
    path = tmp_path / "nodes.jsonl"
    path.write_bytes(b'{"time_s":1,"node":"n1","state":"up"}\n{"time_s":2,"no')
    assert read_lines(path, StatusSample) == [StatusSample(1.0, "n1", "up")]


@pytest.mark.parametrize("told", [{}, {"members": 3}, {"members": {"n1": "alive"}, "epoch": "x"}])
def test_sample_from_partial_status(told: dict[str, Any]) -> None:
    seen = sample_of(1.0, "n1", "up", told, None)
    assert seen.epoch is None
    assert seen.members in ({}, {"n1": "alive"})
