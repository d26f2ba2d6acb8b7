"""A drill takes its start of a former leader back. The engine is fake, and the tests decide who leads."""

from __future__ import annotations

import socket
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
import trio

from stormcellar.harness.cluster.attached import rivals
from stormcellar.harness.cluster.containers import cluster as cluster_module
from stormcellar.harness.cluster.containers.cluster import ContainerCluster
from stormcellar.harness.cluster.containers.stopping import NEVER_S
from stormcellar.harness.one_run.analysis.notes import aftermath_lines
from stormcellar.systems import Client, Database
from tests.support.fake_engine import FakeEngine, container

pytestmark = pytest.mark.real


class Pair(Database):
    """A node claims to lead whenever it runs and is among the `claimants`."""

    client = Client

    def __init__(self, engine, port):
        self.engine, self.port = engine, port
        self.claimants = {"a"}
        self.samples = 0
        self.cleaned_at = []

    def running(self):
        return [name for name in "ab" if self.engine.containers[name]["State"]["Status"] == "running"]

    def healthy(self, node):
        return node.name in self.running()

    def primaries(self, nodes):
        self.samples += 1
        return [name for name in self.running() if name in self.claimants]

    def clean_up(self, nodes, prefix):
        self.cleaned_at = self.primaries(nodes)


@pytest.fixture
def pair(tmp_path, monkeypatch):
    monkeypatch.setattr(cluster_module, "Guard", Mock())
    monkeypatch.setattr(rivals, "DEMOTION_S", 0)
    monkeypatch.setattr(rivals, "PROMOTION_S", 0)
    monkeypatch.setenv("STORMCELLAR_ENGINE", str(tmp_path / "podman"))
    for name in ("STORMCELLAR_ENTER", "STORMCELLAR_COMPOSE", "CONTAINER_HOST", "CONTAINER_CONNECTION"):
        monkeypatch.delenv(name, raising=False)
    file = tmp_path / "compose.yaml"
    file.touch()
    nodes = [container(name, project="shop", service=name, file=str(file)) for name in "ab"]
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as listener:
        yield Pair(FakeEngine(tmp_path, *nodes), listener.getsockname()[1])


@asynccontextmanager
async def drill(pair, folder):
    (folder / "drill.json").touch()
    cluster = ContainerCluster(pair, {"a": "a", "b": "b"}, folder / "compose.yaml", ("a", "b"))
    try:
        await cluster.setup(folder)
        cluster.deaths.is_supervised = cluster.deaths.has_had_fault = True
        await cluster.roles()
        with trio.fail_after(60):
            yield cluster
    finally:
        await cluster.teardown()


async def until(holds):
    while not holds():  # noqa: ASYNC110 -- it has no event
        await trio.sleep(0.05)


async def until_sampled_twice(pair):
    before = pair.samples
    await until(lambda: pair.samples >= before + 2)


@pytest.mark.parametrize("fault", ["kill", "stop"])
async def test_rival_of_successor_is_stopped(pair, tmp_path, fault):
    async with drill(pair, tmp_path) as cluster:
        await getattr(cluster, fault)(("a",))
        pair.claimants.add("b")
        await cluster.start(("a",))
        await until(lambda: cluster.deaths.departures)
        await cluster.start(cluster.nodes)
        await cluster.settle()
    (departure,) = cluster.deaths.departures
    assert (departure.node, departure.successor, departure.stays_down) == ("a", "b", True)
    assert (pair.running(), pair.cleaned_at) == (["b"], ["b"])
    assert pair.engine.commands("stop")[-1] == ["stop", "-t", str(NEVER_S), "a"]
    assert (cluster.deaths, cluster.deaths.unhandled) == ({}, [])
    assert cluster.aftermath.taken_back == (departure,)
    assert "as a follower of b" in aftermath_lines(cluster.aftermath)[-1]


@pytest.mark.parametrize("is_started", [False, True])
async def test_interrupted_drill_leaves_one_leader(pair, tmp_path, monkeypatch, is_started):
    monkeypatch.setattr(rivals, "DEMOTION_S", 1)
    async with drill(pair, tmp_path) as cluster:
        await cluster.kill(("a",))
        pair.claimants.add("b")
        if is_started:
            await cluster.start(("a",))
    assert (pair.running(), pair.cleaned_at) == (["b"], ["b"])
    assert [each.node for each in cluster.aftermath.taken_back] == ["a"]


@pytest.mark.parametrize("leader", ["a", "b"])
async def test_demotion_keeps_both_running(pair, tmp_path, monkeypatch, leader):
    monkeypatch.setattr(rivals, "DEMOTION_S", 600)
    async with drill(pair, tmp_path) as cluster:
        await cluster.kill(("a",))
        pair.claimants.add("b")
        await cluster.start(("a",))
        await until_sampled_twice(pair)
        pair.claimants = {leader}
    assert (pair.running(), cluster.aftermath.taken_back) == (["a", "b"], ())


async def test_late_promotion_is_noticed(pair, tmp_path, monkeypatch):
    monkeypatch.setattr(rivals, "PROMOTION_S", 600)
    async with drill(pair, tmp_path) as cluster:
        await cluster.stop(("a",))
        await cluster.start(("a",))
        await until_sampled_twice(pair)
        pair.claimants.add("b")
    assert pair.running() == ["b"]


@pytest.mark.parametrize("has_our_start", [False, True])
async def test_foreign_start_is_left_alone(pair, tmp_path, monkeypatch, has_our_start):
    monkeypatch.setattr(rivals, "PROMOTION_S", 600)
    async with drill(pair, tmp_path) as cluster:
        await cluster.kill(("a",))
        if has_our_start:
            await cluster.start(("a",))
        await trio.run_process([pair.engine.program, "start", "a"])
        pair.claimants.add("b")
        await cluster.start(("a",))
    assert (pair.running(), cluster.aftermath.taken_back) == (["a", "b"], ())


async def test_killed_successor_keeps_its_start(pair, tmp_path):
    async with drill(pair, tmp_path) as cluster:
        await cluster.kill(("a",))
        pair.claimants.add("b")
        await cluster.roles()
        await cluster.kill(("b",))
        await cluster.start(("a", "b"))
    assert pair.running() == ["b"]


async def test_leaders_by_design_are_left_alone(pair, tmp_path):
    pair.claimants.add("b")
    async with drill(pair, tmp_path) as cluster:
        await cluster.kill(("a",))
        await cluster.start(("a",))
    assert pair.running() == ["a", "b"]
