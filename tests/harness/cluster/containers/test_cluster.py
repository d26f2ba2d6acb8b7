"""The cluster with a fake engine; `tests/e2e/test_containers.py` has real ones."""

from __future__ import annotations

import io
import json
import socket
import subprocess
import sys
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from stormcellar.harness.cluster.attached import cluster as attached
from stormcellar.harness.cluster.containers import cluster as cluster_module
from stormcellar.harness.cluster.containers import recovery, stopping, undo_log
from stormcellar.harness.cluster.containers.cluster import ContainerCluster
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.cluster.containers.options import ComposeOptions
from stormcellar.harness.cluster.containers.recovery import Guard, heal
from stormcellar.harness.cluster.containers.target import Private, Running, of_project
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, TooSlow
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.systems import Client, Database, WrongSetting
from tests.support.fake_engine import FakeEngine, container

pytestmark = pytest.mark.real

GUARD = (sys.executable, "-m", "stormcellar.harness.cluster.containers.recovery")
BOTH = {"a": "a", "b": "b"}
HELPER = container("helper", **{"stormcellar.run": "shop", "stormcellar.nodes": "a,b"})


@pytest.fixture
def database():
    """Its port accepts connections at the address that all fake containers have."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield type("Listening", (Database,), {"client": Client, "port": listener.getsockname()[1]})()


@pytest.fixture
def file(tmp_path):
    found = tmp_path / "compose.yaml"
    found.touch()
    return found


@pytest.fixture(autouse=True)
def engine(tmp_path, file, monkeypatch):
    """Its clusters start no process that guards them."""
    monkeypatch.setattr(cluster_module, "Guard", Mock())
    (tmp_path / "bin").mkdir()
    monkeypatch.setenv("STORMCELLAR_ENGINE", str(tmp_path / "bin" / "podman"))
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    for name in ("STORMCELLAR_ENTER", "STORMCELLAR_COMPOSE", "CONTAINER_HOST", "CONTAINER_CONNECTION"):
        monkeypatch.delenv(name, raising=False)
    nodes = [container(name, project="shop", service=name, file=str(file)) for name in ("a", "b")]
    return FakeEngine(tmp_path / "bin", *nodes)


@pytest.fixture
def running(database, file, tmp_path):
    """Sets up a cluster, whose clients use its first node."""

    @asynccontextmanager
    async def run(nodes=BOTH, needs=(), place=file):
        made = ContainerCluster(database, nodes, place, tuple(nodes)[:1])
        made.needs = needs
        try:
            await made.setup(tmp_path)
            yield made
        finally:
            await made.teardown()

    return run


async def refusal(running, *arguments, **named):
    with pytest.raises(ClusterError) as raised:
        async with running(*arguments, **named):
            pass
    return str(raised.value)


def change(engine, id, part, **fields):
    found = engine.containers
    found[id][part] |= fields
    engine.write(found)


async def until(holds):
    with trio.fail_after(60):
        while not holds():  # noqa: ASYNC110 -- it has no event
            await trio.sleep(0.1)


async def test_kill_and_start_with_guard(engine, running, monkeypatch):
    monkeypatch.setattr(cluster_module, "Guard", Guard)
    async with running() as made:
        assert (await made.kill(("b",))).took_effect
        assert made.states() == {"a": "up", "b": "down"}
        assert (await made.start(("a", "b"))).took_effect
        assert made.unexpected_deaths() == []
    assert engine.containers.keys() == {"a", "b"}


async def test_resume_of_running_and_paused_nodes(running):
    async with running() as made:
        assert (await made.pause(("b",))).took_effect
        assert await made.resume(("a", "b")) == Evidence(True, "resumed: b")
        assert made.states() == {"a": "up", "b": "up"}


async def test_container_exits_by_itself(engine, running):
    async with running() as made:
        change(engine, "b", "State", Status="exited", Pid=0, ExitCode=3)
        await until(made.unexpected_deaths)
        assert "exit status 3; last words" in made.unexpected_deaths()[0]


@pytest.mark.parametrize(("status", "crashes"), [(143, []), (139, [-11])])
async def test_crash_in_graceful_stop(engine, running, status, crashes):
    change(engine, "b", "State", ExitCode=status)
    async with running() as made:
        made.deaths.is_supervised = True
        assert (await made.stop(("b",))).took_effect
        assert [each.exit.status for each in made.deaths.unhandled] == crashes


def endings(engine):
    return [words for word in ("kill", "stop", "restart") for words in engine.commands(word)]


async def test_slow_stop_is_never_killed(engine, running, monkeypatch):
    monkeypatch.setattr(stopping, "STOP_LIMIT_S", 0.1)
    monkeypatch.setattr(recovery, "LAST_WAIT_S", 0)
    change(engine, "b", "State", IsSlow=True)
    async with running() as made:
        with pytest.raises(TooSlow):
            await made.stop(("b",))
    assert (engine.containers["b"]["State"]["Status"], engine.commands("start")) == ("running", [])


async def test_own_sessions_delay_no_stop(engine, database, running, monkeypatch):
    monkeypatch.setattr(stopping, "SLOW_S", 0)
    change(engine, "b", "State", IsSlow=True)
    database.hang_up = Mock()
    async with running() as made, trio.open_nursery() as nursery:
        nursery.start_soon(made.stop, ("b",))
        await until(lambda: database.hang_up.called)
        change(engine, "b", "State", Status="exited", Pid=0)


async def test_interrupted_stop_is_undone(engine, running):
    """The container only exits when the clean-up has already seen it running."""
    change(engine, "b", "State", IsSlow=True)

    async def exit_late():
        await until(lambda: engine.commands("exec")[-1][-1] == undo_log.READ)
        before = len(engine.commands("inspect"))
        await until(lambda: len(engine.commands("inspect")) >= before + 3)
        change(engine, "b", "State", Status="exited", Pid=0)

    async with trio.open_nursery() as later, running() as made:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(made.stop, ("b",))
            await until(lambda: engine.commands("stop"))
            nursery.cancel_scope.cancel()
        later.start_soon(exit_late)
    assert engine.commands("start") == [["start", "b"]]


async def test_guest_of_network_is_not_killed(engine, running):
    change(engine, "a", "HostConfig", NetworkMode="container:b")
    async with running() as made:
        await made.kill(("b",))
        await made.start(("b",))
        assert made.states() == {"a": "up", "b": "up"}
    assert endings(engine) == [["kill", "--signal", "KILL", "b"], ["stop", "-t", str(stopping.NEVER_S), "a"]]


async def test_only_our_kill_is_undone(engine, running):
    async with running() as made:
        made.deaths.is_supervised = True
        change(engine, "b", "State", Status="exited", Pid=0)
        await made.start(("b",))
        assert (await made.kill(("a",))).took_effect
    statuses = {id: found["State"]["Status"] for id, found in engine.containers.items()}
    assert statuses == {"a": "running", "b": "exited"}
    assert [each.needs_start for each in made.deaths.unhandled] == [False]
    assert made.aftermath.problems == ("the container of b is down",)


@pytest.mark.parametrize(("policy", "stranded"), [("no", ["b"]), ("always", [])])
async def test_drill_asks_the_restart_policy(engine, running, tmp_path, policy, stranded):
    (tmp_path / "drill.json").touch()
    change(engine, "b", "HostConfig", RestartPolicy={"Name": policy})
    async with running() as made:
        assert (await made.kill(("b",))).stranded == stranded


@pytest.mark.parametrize("error", [ClusterError, RuntimeError])
@pytest.mark.parametrize("step", ["fetch_logs", "_undo_faults", "_survey"])
async def test_clean_up_follows_any_failure(database, running, step, error):
    database.clean_up = Mock(__name__="clean_up")
    with pytest.raises(error, match="broken"):
        async with running() as made:
            setattr(made, step, AsyncMock(side_effect=error("broken")))
    assert database.clean_up.call_count == 1
    assert len(made.aftermath.leftovers) == (step == "_undo_faults")


async def test_failed_clean_up_names_the_keys(database, running, monkeypatch):
    monkeypatch.setattr(attached, "CLEAN_UP_LIMIT_S", 0)
    database.clean_up = Mock(__name__="clean_up", side_effect=OSError)
    with pytest.raises(ClusterError, match="could not be removed"):
        async with running() as made:
            pass
    assert made.aftermath.leftovers == (f"the keys that begin with {database.clean_up.call_args[0][1]}",)


async def test_container_is_removed(engine, running):
    async with running() as made:
        engine.write({id: found for id, found in engine.containers.items() if id != "b"})
        await until(made.unexpected_deaths)
        assert "removed" in made.unexpected_deaths()[0]


async def test_single_restart_is_no_death(engine, running, monkeypatch):
    monkeypatch.setattr(attached, "STABLE_S", 0.1)
    async with running() as made:
        change(engine, "b", "State", StartedAt="2020-01-02T00:00:00Z")
        await until(lambda: "restart policy" in made.notes()[-1])
        await made.settle()
        assert (made.unexpected_deaths(), made.stayed_down()) == ([], {})


@pytest.mark.parametrize("is_killed", [False, True])
async def test_crash_loop_is_a_death(engine, running, monkeypatch, is_killed):
    monkeypatch.setattr(attached, "SETTLE_LIMIT_S", 0.1)
    change(engine, "b", "HostConfig", RestartPolicy={"Name": "always"})
    async with running() as made:
        if is_killed:
            await made.kill(("b",))
            await made.start(("b",))
        change(engine, "b", "State", Status="restarting")
        await until(lambda: "restart policy" in made.notes()[-1])
        await made.settle()
        assert (len(made.stayed_down()), len(made.unexpected_deaths())) == (is_killed, not is_killed)


async def test_transient_container_is_not_killed(engine, running):
    change(engine, "b", "HostConfig", AutoRemove=True)
    async with running() as made:
        with pytest.raises(ClusterError, match="--rm"):
            await made.kill(("b",))
    assert not engine.commands("kill")


async def test_unknown_service_is_named(running):
    assert "'c'; there are a, b" in await refusal(running, {"a": "a", "c": "c"})


async def test_missing_container_is_named(running):
    assert "'gone'" in await refusal(running, {"n1": "gone"}, place=None)


async def test_host_network_is_refused(engine, running):
    change(engine, "b", "HostConfig", NetworkMode="host")
    assert "network_mode: host" in await refusal(running)
    assert not engine.commands("run")


async def test_network_of_stranger_is_refused(engine, running):
    change(engine, "b", "HostConfig", NetworkMode="container:vpn")
    assert "outside the project" in await refusal(running)


async def test_refused_privileges_have_a_remedy(engine, running):
    engine.write(engine.containers, refuses_privileges=True)
    assert "STORMCELLAR_ENTER=root" in await refusal(running)


async def test_wrong_setting_fails_at_once(database, running):
    database.healthy = Mock(side_effect=WrongSetting("no such role"))
    assert (await refusal(running)).endswith("a: no such role")


async def test_second_run_on_a_project_is_refused(engine, running):
    engine.write({**engine.containers, "helper": HELPER})
    assert "harness heal --compose" in await refusal(running)
    assert "helper" in engine.containers


async def test_one_node_of_several_containers(engine, running):
    async with running({"a": "a+b"}) as made:
        await made.kill(("a",))
    assert {"a", "b"} <= set(engine.commands("kill")[0])


async def test_replicas_have_numbers(engine, file, running):
    replicas = {id: container(id, project="shop", service="db", file=str(file)) for id in ("first", "second")}
    replicas["second"]["Config"]["Labels"]["com.docker.compose.container-number"] = "2"
    engine.write(replicas)
    async with running({"a": "db.1", "b": "db.2"}) as made:
        assert [[one.id for one in made.members(name)] for name in ("a", "b")] == [["first"], ["second"]]
    assert "db.1, db.2" in await refusal(running, {"a": "db"})


async def test_one_off_container_is_no_replica(engine, file, running):
    labels = {"project": "shop", "service": "b", "file": str(file), "com.docker.compose.oneoff": "True"}
    engine.write({**engine.containers, "once": container("once", **labels)})
    async with running() as made:
        assert [one.id for one in made.members("b")] == ["b"]


# Which project is tested ------------------------------------------------------------------------------------


async def target(engine, file, needs=(), **options):
    return await of_project(Engine(str(engine.program)), ComposeOptions((file,), **options), BOTH, needs)


async def test_running_project_is_the_default(engine, file):
    assert isinstance(await target(engine, file), Running)
    assert isinstance(await target(engine, file, project="private"), Private)


async def test_partly_running_project_is_left_alone(engine, file):
    change(engine, "a", "State", Status="exited", Pid=0)
    assert isinstance(await target(engine, file), Private)
    with pytest.raises(ClusterError, match="does not run a"):
        await target(engine, file, project="running")


@pytest.mark.parametrize("need", [HostNeed.OWN_CLOCK, HostNeed.OWN_DISK])
async def test_clocks_and_disks_need_a_copy(engine, file, need):
    assert isinstance(await target(engine, file, {need}), Private)
    with pytest.raises(ClusterError, match="--project private"):
        await target(engine, file, {need}, project="running")


async def test_changed_variable_is_refused(engine, file):
    engine.write(engine.containers, services={"a": {"environment": {"MODE": "unsafe"}}, "b": {}})
    with pytest.raises(ClusterError, match="a in the variable MODE"):
        await target(engine, file)


async def test_unknown_profile_is_refused(engine, file):
    with pytest.raises(ClusterError, match="--profile tools"):
        await target(engine, file, project="private", profiles=("tools",))


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(("answer", "is_used"), [("y\n", True), ("\n", False), ("", False)])
def test_terminal_is_asked_first(engine, database, file, tmp_path, monkeypatch, answer, is_used):
    monkeypatch.setattr(sys, "stdin", Terminal(answer))
    monkeypatch.setattr(sys, "stderr", Terminal())
    monkeypatch.setattr(ContainerCluster, "_use", Mock(side_effect=ClusterError("yours")))
    monkeypatch.setattr(ContainerCluster, "_start_copy", Mock(side_effect=ClusterError("a copy")))
    made = ContainerCluster(database, BOTH, file)
    made.confirm()
    assert "YOUR RUNNING PROJECT shop" in sys.stderr.getvalue()
    with pytest.raises(ClusterError, match="yours" if is_used else "a copy"):
        trio.run(made.setup, tmp_path)


# After a killed run -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("whose", ["ours", "theirs", "theirs since"])
def test_guard_undoes_faults_of_killed_harness(engine, whose):
    """It leaves alone what somebody else has stopped or paused, even if we did so in an earlier life."""
    change(engine, "a", "State", Status="paused")
    change(engine, "b", "State", Status="exited", Pid=0)
    life = engine.containers["a"]["State"]["StartedAt"] if whose == "ours" else "2019-01-01T00:00:00Z"
    log = [] if whose == "theirs" else [json.dumps({"paused": {"a": life}, "ended": {"b": life}})]
    engine.write({**engine.containers, "helper": HELPER}, undo=log)
    subprocess.run([*GUARD, str(engine.program), "shop"], stdin=subprocess.DEVNULL, check=True, timeout=60)
    statuses = {id: found["State"]["Status"] for id, found in engine.containers.items()}
    assert statuses == (
        {"a": "running", "b": "running"} if whose == "ours" else {"a": "paused", "b": "exited"}
    )


def test_dismissed_guard_changes_nothing(engine):
    subprocess.run([*GUARD, str(engine.program), "shop"], input=b"done\n", check=True, timeout=60)
    assert not engine.program.with_name("commands").exists()


async def test_heal_removes_only_copies(engine, file):
    own = container("own", project="stormcellar-0123abcd", service="a", file=str(file))
    similar = container("similar", project="stormcellar-demo", service="a", file=str(file))
    images = ["myapp:1.0", "localhost/stormcellar-0123abcd-0-app:latest", "mine/stormcellar-0123abcd-app:1"]
    engine.write({**engine.containers, "own": own, "similar": similar}, images=images)
    await heal(file)
    assert engine.containers.keys() == {"a", "b", "similar"}
    assert engine.commands("rmi") == [["rmi", "--no-prune", images[1]]]
