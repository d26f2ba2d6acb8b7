"""The cluster `systemd` on hosts with a real systemd."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from stormcellar.harness.cluster.attached import rivals
from stormcellar.harness.cluster.systemd.cluster import SystemdCluster
from stormcellar.harness.core.interfaces.cluster import ClusterError, Partition, Programs, part_of
from tests.support.command import eventually
from tests.support.staging import NEEDS, Staging, staging
from tests.support.staging.web import SERVER, Web, attached, install_web

pytestmark = [pytest.mark.real, pytest.mark.slow, NEEDS]

WITNESS = {"witness": ("beside",)}
MAIN = "$(systemctl show --value -p MainPID web)"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Staging]:
    """Systemd restarts the server of db1, but not that of db2."""
    with staging(tmp_path_factory.mktemp("lab"), ["db1", "db2", "witness"]) as made:
        install_web(made.hosts["db1"], "Restart=always\n[Unit]\nStartLimitIntervalSec=0")
        install_web(made.hosts["db2"])
        made.hosts["witness"].add_unit("beside", "[Service]\nExecStart=sleep infinity\n")
        yield made


@asynccontextmanager
async def running(lab: Staging, directory: Path, user: str = "root") -> AsyncIterator[SystemdCluster]:
    cluster = attached(lab, WITNESS, user)
    cluster.consent(cluster.nodes)
    (directory / "nodes").mkdir()
    try:
        await cluster.setup(directory)
        cluster.deaths.is_supervised = True
        with trio.fail_after(120):
            yield cluster
    finally:
        await cluster.teardown()
    for host in lab.databases:
        host.run("until ss -Hltn sport = :8000 | grep -q .; do sleep 0.02; done; systemctl is-active beside")


async def test_refusals_change_nothing(lab: Staging, tmp_path: Path) -> None:
    lab.hosts["db1"].run("rm -rf /srv/stormcellar")
    cluster = attached(lab, WITNESS)
    cluster.consent(["db1", "db2"])
    with pytest.raises(ClusterError, match="nobody has confirmed"):
        await cluster.setup(tmp_path)
    await cluster.teardown()
    assert (await cluster.examine())["db1"].ports == (8000,)
    with pytest.raises(
        ClusterError, match=r"db1: no process of beside listens.*witness: there is no unit web"
    ):
        await attached(lab, {"db1": ("beside",)}).examine()
    assert lab.hosts["db1"].run("ls /srv") == "web.py"


async def test_restarts_of_systemd_are_observed(lab: Staging, tmp_path: Path) -> None:
    async with running(lab, tmp_path, "deploy") as cluster:
        killed = await cluster.kill(("db1", "db2"))
        assert (killed.took_effect, killed.restarting) == (True, ["db1"])
        assert not await cluster.until_serving(["db1"], 60)
        pid = lab.hosts["db1"].run(f"echo {MAIN}")
        assert (await cluster.start(cluster.nodes)).took_effect
        assert lab.hosts["db1"].run(f"echo {MAIN}") == pid
        assert (await cluster.stop(("db1", "witness"))).restarting == []
        assert cluster.states() == {"db1": "down", "db2": "up", "witness": "down"}
        assert (await cluster.start(cluster.nodes)).took_effect
        await cluster.settle()
        assert (cluster.deaths, cluster.deaths.unhandled, cluster.notes()) == ({}, [], [])
    assert isinstance(cluster.database, Web)
    assert len(cluster.database.cleaned) == 1
    assert (tmp_path / "nodes/db2.log").read_text().count("listening") == 1


async def test_each_exit_is_judged(lab: Staging, tmp_path: Path) -> None:
    def send(name: str, signal: str) -> None:
        wait = f'until [ "{MAIN}" != $old ] && [ "{MAIN}" != 0 ]; do sleep 0.02; done'
        lab.hosts[name].run(f"old={MAIN}; kill -{signal} $old; {wait}")

    send("db1", "ABRT")
    async with running(lab, tmp_path) as cluster:
        for signal in ("HUP", "SEGV", "BUS"):
            send("db1", signal)
        await cluster.settle()
        assert {exit.status for _, exit, _ in cluster.deaths.unhandled} - {None} == {-11, -7}
        assert cluster.unexpected_deaths() == []
        send("db1", "KILL")
        await cluster.settle()
        assert "came from outside the run" in cluster.unexpected_deaths()[0]


async def test_only_the_server_hangs(lab: Staging, tmp_path: Path) -> None:
    host = lab.hosts["db2"]
    async with running(lab, tmp_path) as cluster:
        programs = part_of(cluster, Programs)
        assert (await programs.signal_program(("db2",), "server", False)).took_effect
        assert host.run(f"ps -o state= -p {MAIN}; ps -o state= --ppid {MAIN}").split() == ["S", "T"]
        assert cluster.states()["db2"] == "up"
        await programs.restore_programs(cluster.nodes)
        assert not await cluster.until_serving(["db2"], 60)


async def test_replaced_server_is_noticed(lab: Staging, tmp_path: Path) -> None:
    """Like Patroni, this manager starts its server again, and does not say how the old one has ended."""
    host = lab.hosts["db2"]
    child = f"$(pgrep -P {MAIN})"
    restart = "systemctl restart web; until ss -Hltn sport = :8000 | grep -q .; do sleep 0.02; done"
    host.write("/srv/web.py", SERVER.replace("if os.fork():", "while os.fork():").replace("sys.exit(3)", ""))
    host.run(restart)
    try:
        async with running(lab, tmp_path) as cluster:
            programs = part_of(cluster, Programs)
            assert (await programs.signal_program(("db2",), "server", True)).took_effect
            await programs.restore_programs(("db2",))
            assert not await cluster.until_serving(["db2"], 60)
            await cluster.settle()
            assert cluster.notes() == []
            host.run(f"old={child}; kill -SEGV $old; while [ -e /proc/$old ]; do sleep 0.02; done")
            assert not await cluster.until_serving(["db2"], 60)
            await cluster.settle()
            [note] = cluster.notes()
            assert note.count("db2 at") == 1
    finally:
        host.write("/srv/web.py", SERVER)
        host.run(restart)


async def test_partition_covers_all_networks(lab: Staging, tmp_path: Path) -> None:
    """The witness is not in the second network, and the application keeps its way to the servers."""
    first, second = lab.databases
    reaches = "python3 -IS -c 'import socket; socket.create_connection((\"{}\", 8000), 0.3)' && echo yes"
    for number, host in enumerate(lab.databases, 1):
        host.run(f"ip address add 10.89.0.{number}/24 dev eth0")
    async with running(lab, tmp_path) as cluster:
        assert first.run("iptables-save | grep STORMCELLAR", check=False) == ""
        network = part_of(cluster, Partition)
        assert (await network.cut({"db1": frozenset({"db2"})})).took_effect
        assert second.run(reaches.format("10.89.0.1"), check=False) == ""
        assert not await cluster.until_serving(["db1"], 60)
        assert (await network.heal()).took_effect
        assert second.run(reaches.format("10.89.0.1")) == "yes"


async def test_unit_of_the_operator_stays_stopped(lab: Staging, tmp_path: Path) -> None:
    """Even the start of a running unit would start all that it wants."""
    host = lab.hosts["witness"]
    host.write("/etc/systemd/system/beside.service.d/wants.conf", "[Unit]\nWants=resting.service\n")
    host.add_unit("resting", "[Service]\nExecStart=sleep infinity\n")
    host.run("systemctl stop resting")
    async with running(lab, tmp_path) as cluster:
        await cluster.start(cluster.nodes)
    assert host.run("systemctl is-active resting", check=False) == "inactive"


async def test_only_our_own_stops_are_undone(lab: Staging, tmp_path: Path) -> None:
    """Somebody fences db1 while systemd is about to restart it, db2 after starting it for us, and the witness
    before we stop it, too."""
    (tmp_path / "drill.json").touch()
    db1, db2, witness = lab.hosts.values()
    db1.write("/etc/systemd/system/web.service.d/slow.conf", "[Service]\nRestartSec=1h\n")
    db1.run("systemctl daemon-reload")
    units = {db1: "web", db2: "web", witness: "beside"}

    def states() -> list[str]:
        return [host.run(f"systemctl is-active {unit}", check=False) for host, unit in units.items()]

    cluster = attached(lab, WITNESS)
    cluster.consent(cluster.nodes)
    try:
        await cluster.setup(tmp_path)
        cluster.deaths.is_supervised = cluster.deaths.has_had_fault = True
        assert (await cluster.kill(("db1", "db2"))).stranded == ["db2"]
        db2.run("systemctl start web")
        assert not await cluster.until_serving(["db2"], 60)
        await cluster.start(())
        for host, unit in units.items():
            host.run(f"systemctl stop {unit}")
        await cluster.stop(("witness",))
        await cluster.start(cluster.nodes)
        await cluster.settle()
        assert (cluster.deaths, cluster.deaths.unhandled) == ({}, [])
        assert [each.node for each in cluster.deaths.departures if each.stays_down] == ["db2", "witness"]
        await cluster.teardown()
        assert states() == ["inactive"] * 3
        assert cluster.aftermath is not None
        assert len(cluster.aftermath.problems) == 3
    finally:
        await cluster.teardown()
        db1.run("rm -r /etc/systemd/system/web.service.d; systemctl daemon-reload")
        for host, unit in units.items():
            host.run(f"systemctl start {unit} beside")


async def test_start_beside_successor_is_taken_back(
    lab: Staging, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The drill ends while db2 is still down, and the undo log must not start it once more."""
    (tmp_path / "drill.json").touch()
    claimants = {"db2"}
    monkeypatch.setattr(rivals, "DEMOTION_S", 0)
    monkeypatch.setattr(Web, "primaries", lambda _, nodes: claimants & {node.name for node in nodes})
    cluster = attached(lab, WITNESS)
    cluster.consent(cluster.nodes)
    try:
        await cluster.setup(tmp_path)
        await cluster.roles()
        await cluster.kill(("db2",))
        claimants.add("db1")
        await cluster.teardown()
        states = [host.run("systemctl is-active web", check=False) for host in lab.databases]
        assert states == ["active", "inactive"]
        assert cluster.aftermath is not None
        assert [(each.node, each.successor) for each in cluster.aftermath.taken_back] == [("db2", "db1")]
    finally:
        await cluster.teardown()
        lab.hosts["db2"].run("systemctl start web beside")


@pytest.mark.parametrize("reboot", ["reboot --force --force", "reboot"])
async def test_drill_outlasts_a_reboot(tmp_path: Path, reboot: str) -> None:
    with staging(tmp_path, ["db1", "db2"]) as lab:
        for host in lab.databases:
            install_web(host)
        db1 = lab.hosts["db1"]
        db1.run("systemctl add-wants multi-user.target web beside")
        (tmp_path / "drill.json").touch()
        cluster = attached(lab)
        cluster.consent(cluster.nodes)
        try:
            await cluster.setup(tmp_path)
            cluster.deaths.is_supervised = cluster.deaths.has_had_fault = True
            assert (await cluster.pause(("db1",))).took_effect
            boot_id = "cat /proc/sys/kernel/random/boot_id"
            before = db1.run(boot_id)
            db1.run(f"systemctl {reboot}", check=False)
            await trio.to_thread.run_sync(eventually, lambda: db1.run(boot_id, check=False) != before)
            await cluster.resume(("db1",))
            await cluster.settle()
            assert not await cluster.until_serving(["db1"], 60)
            assert [each.node for each in cluster.deaths.departures if each.is_reboot] == ["db1"]
            assert (await cluster.kill(("db1",))).took_effect
            assert (cluster.deaths, cluster.deaths.unhandled) == ({}, [])
        finally:
            await cluster.teardown()
        assert isinstance(cluster.database, Web)
        assert len(cluster.database.cleaned) == 1
        assert cluster.aftermath is not None
        assert cluster.aftermath.problems == ()
