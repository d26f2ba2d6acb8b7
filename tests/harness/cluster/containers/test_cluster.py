"""The cluster with a fake engine; `tests/e2e/test_containers.py` has real ones."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from stormcellar.harness.cluster.base import ClusterError, Evidence
from stormcellar.harness.cluster.containers import cluster as cluster_module
from stormcellar.harness.cluster.containers.cluster import ContainerCluster
from stormcellar.harness.cluster.containers.recovery import Guard, heal
from stormcellar.harness.fault import HostNeed
from stormcellar.systems import Client, Database
from tests.support.fake_engine import FakeEngine, container

pytestmark = pytest.mark.real

GUARD = (sys.executable, "-m", "stormcellar.harness.cluster.containers.recovery")


class Silent(Database):
    """Has no port, as the containers are none."""

    client = Client


@pytest.fixture
def file(tmp_path: Path) -> Path:
    found = tmp_path / "compose.yaml"
    found.touch()
    return found


@pytest.fixture
def engine(tmp_path: Path, file: Path, monkeypatch: pytest.MonkeyPatch) -> FakeEngine:
    """Its clusters start no process that guards them."""
    monkeypatch.setattr(cluster_module, "Guard", Mock())
    (tmp_path / "bin").mkdir()
    monkeypatch.setenv("STORMCELLAR_ENGINE", str(tmp_path / "bin" / "podman"))
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    nodes = [container(name, project="shop", service=name, file=str(file)) for name in ("a", "b")]
    return FakeEngine(tmp_path / "bin", *nodes)


def cluster(file: Path, **nodes: str) -> ContainerCluster:
    """No node is for clients but `a`, which never serves: the tests begin after a setup that waits for it."""
    return ContainerCluster(Silent(), nodes or {"a": "a", "b": "b"}, file, ("a",), ready_s=0)


async def set_up(made: ContainerCluster, tmp_path: Path) -> None:
    with pytest.raises(ClusterError, match="do not serve"):
        await made.setup(tmp_path)


def test_kill_and_start_with_guard(
    engine: FakeEngine, file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_module, "Guard", Guard)

    async def run() -> None:
        made = cluster(file)
        await set_up(made, tmp_path)
        assert (await made.kill(("b",))).took_effect
        assert made.states() == {"a": "up", "b": "down"}
        assert (await made.start(("a", "b"))).took_effect
        assert made.unexpected_deaths() == []
        await made.teardown()

    trio.run(run)
    assert engine.containers.keys() == {"a", "b"}


def test_resume_of_running_and_paused_nodes(engine: FakeEngine, file: Path, tmp_path: Path) -> None:
    async def run() -> None:
        made = cluster(file)
        await set_up(made, tmp_path)
        assert (await made.pause(("b",))).took_effect
        assert await made.resume(("a", "b")) == Evidence(True, "resumed: b")
        assert made.states() == {"a": "up", "b": "up"}
        await made.teardown()

    trio.run(run)


@pytest.mark.parametrize("ending", ["exit status 3; last words", "removed"])
def test_container_ends_by_itself(engine: FakeEngine, file: Path, tmp_path: Path, ending: str) -> None:
    async def run() -> None:
        made = cluster(file)
        await set_up(made, tmp_path)
        found = engine.containers
        if ending == "removed":
            del found["b"]
        else:
            found["b"]["State"] |= {"Status": "exited", "Pid": 0, "ExitCode": 3}
        engine.write(found)
        with trio.fail_after(60):
            while not made.unexpected_deaths():  # noqa: ASYNC110 -- it has no event
                await trio.sleep(0.1)
        assert ending in made.unexpected_deaths()[0]
        await made.teardown()

    trio.run(run)


def test_restart_policy_is_no_death(engine: FakeEngine, file: Path, tmp_path: Path) -> None:
    async def run() -> None:
        made = cluster(file)
        await set_up(made, tmp_path)
        found = engine.containers
        found["b"]["State"]["StartedAt"] = "2"
        engine.write(found)
        with trio.fail_after(60):
            while not made.notes():  # noqa: ASYNC110 -- it has no event
                await trio.sleep(0.1)
        assert made.unexpected_deaths() == []
        await made.teardown()

    trio.run(run)


def test_unknown_service_is_named(engine: FakeEngine, file: Path, tmp_path: Path) -> None:
    async def run() -> None:
        made = cluster(file, a="a", c="c")
        with pytest.raises(ClusterError, match=r"'c'.* a, b"):
            await made.setup(tmp_path)
        await made.teardown()

    trio.run(run)


def test_guard_undoes_faults_of_killed_harness(engine: FakeEngine, file: Path, tmp_path: Path) -> None:
    found = engine.containers
    found["a"]["State"]["Status"] = "paused"
    found["b"]["State"] |= {"Status": "exited", "Pid": 0}
    labels = {"stormcellar.run": "shop", "stormcellar.nodes": "a,b"}
    engine.write({**found, "helper": container("helper", **labels)})
    subprocess.run([*GUARD, str(engine.program), "shop"], stdin=subprocess.DEVNULL, check=True, timeout=60)
    assert {id: found["State"]["Status"] for id, found in engine.containers.items()} == {
        "a": "running",
        "b": "running",
    }


def test_dismissed_guard_changes_nothing(engine: FakeEngine) -> None:
    subprocess.run([*GUARD, str(engine.program), "shop"], input=b"done\n", check=True, timeout=60)
    assert not engine.program.with_name("commands").exists()


def test_heal_removes_projects_of_killed_runs(engine: FakeEngine, file: Path) -> None:
    own = container("own", project="stormcellar-12", service="a", file=str(file))
    engine.write({**engine.containers, "own": own})
    trio.run(heal, file)
    assert engine.containers.keys() == {"a", "b"}


@pytest.mark.parametrize("need", [HostNeed.OWN_CLOCK, HostNeed.OWN_DISK, HostNeed.STRACE])
def test_running_project_refuses_clocks_and_disks(
    engine: FakeEngine, file: Path, tmp_path: Path, need: HostNeed
) -> None:
    async def run() -> None:
        made = cluster(file)
        made.needs = {need}
        with pytest.raises(ClusterError, match="disk"):
            await made.setup(tmp_path)
        await made.teardown()

    trio.run(run)
    assert engine.containers.keys() == {"a", "b"}


def test_one_node_of_several_containers(engine: FakeEngine, file: Path, tmp_path: Path) -> None:
    async def run() -> None:
        made = cluster(file, a="a+b")
        await set_up(made, tmp_path)
        await made.kill(("a",))
        await made.teardown()

    trio.run(run)
    assert {"a", "b"} <= set(engine.commands("kill")[0])


def test_published_port_of_unreachable_container(engine: FakeEngine, file: Path, tmp_path: Path) -> None:
    found = engine.containers
    found["a"]["NetworkSettings"]["Ports"] = {"0/tcp": [{"HostIp": "", "HostPort": "18080"}]}
    engine.write(found)

    async def run() -> None:
        made = cluster(file)
        await set_up(made, tmp_path)
        assert made.node("a").address == "127.0.0.1:18080"
        await made.teardown()

    trio.run(run)


def test_second_run_on_a_project_is_refused(engine: FakeEngine, file: Path, tmp_path: Path) -> None:
    labels = {"stormcellar.run": "shop", "stormcellar.nodes": "a,b"}
    engine.write({**engine.containers, "helper": container("helper", **labels)})

    async def run() -> None:
        made = cluster(file)
        with pytest.raises(ClusterError, match="harness heal --compose"):
            await made.setup(tmp_path)
        await made.teardown()

    trio.run(run)
    assert "helper" in engine.containers


def test_missing_container_is_named(engine: FakeEngine, tmp_path: Path) -> None:
    async def run() -> None:
        made = ContainerCluster(Silent(), {"n1": "gone"}, None)
        with pytest.raises(ClusterError, match="'gone'"):
            await made.setup(tmp_path)
        await made.teardown()

    trio.run(run)


def test_replicas_have_numbers(engine: FakeEngine, file: Path, tmp_path: Path) -> None:
    replicas = {id: container(id, project="shop", service="db", file=str(file)) for id in ("first", "second")}
    replicas["second"]["Config"]["Labels"]["com.docker.compose.container-number"] = "2"
    engine.write(replicas)

    async def run() -> None:
        made = cluster(file, a="db.1", b="db.2")
        await set_up(made, tmp_path)
        assert [[one.id for one in made.members(name)] for name in ("a", "b")] == [["first"], ["second"]]
        await made.teardown()
        made = cluster(file, a="db")
        with pytest.raises(ClusterError, match=r"db\.1, db\.2"):
            await made.setup(tmp_path)
        await made.teardown()

    trio.run(run)
