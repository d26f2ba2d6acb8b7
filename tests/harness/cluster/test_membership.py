"""Membership, disk and clock faults on simulated nodes of the store, seen in their status."""

from __future__ import annotations

from collections.abc import Coroutine
from pathlib import Path
from typing import Any, TypeVar

import pytest

from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimCluster, SimOptions
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence
from stormcellar.store.core.messages import Admin, Body, Done, Found, Get, Put, Report, Response, Status

NODES = ("n1", "n2", "n3", "n4")
T = TypeVar("T")


class Stage:
    def __init__(self, directory: Path, nodes: tuple[str, ...] = NODES) -> None:
        self.cluster = SimCluster(nodes, 3, 1, SimOptions(core=PACE, spares=1))
        self.do(self.cluster.setup(directory))

    def do(self, coroutine: Coroutine[Any, Any, T]) -> T:
        return self.cluster.world.complete(coroutine)

    def ask(self, node: str, body: Body) -> Response:
        async def main() -> Response:
            session = await self.cluster.connect(node)
            return await session.request(body, 5.0)

        return self.do(main())

    def status(self, node: str) -> dict[str, Any]:
        report = self.ask(node, Status())
        assert isinstance(report, Report)
        return report.status

    def write(self, level: str, count: int = 20) -> None:
        for number in range(count):
            assert isinstance(self.ask("n1", Put(f"k{number}", b"%d" % number, level)), Done)

    def read(self, level: str, node: str, count: int = 20) -> None:
        for number in range(count):
            found = self.ask(node, Get(f"k{number}", level))
            assert isinstance(found, Found), found
            assert found.value == b"%d" % number


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return Stage(tmp_path)


@pytest.mark.parametrize("level", ["linearizable", "quorum"])
def test_data_survives_membership_changes(stage: Stage, level: str) -> None:
    stage.write(level)
    cluster = stage.cluster
    assert stage.do(cluster.join("s1")).took_effect
    assert stage.status("n1")["owners"] == ["n1", "n2", "n3", "n4", "s1"]
    stage.read(level, "s1")
    assert stage.do(cluster.leave("n2")).took_effect
    assert not stage.status("n2")["serves"]
    assert getattr(stage.ask("n2", Get("k0", level)), "text", "") == "this node has left the cluster"
    stage.read(level, "n3")
    assert stage.do(cluster.leave("s1")).detail  # three owners are left: it may, as three copies remain
    stage.do(cluster.restore())
    assert stage.status("n1")["owners"] == list(NODES)
    assert stage.do(cluster.replace("n3", "s1")).took_effect
    assert cluster.states()["n3"] == "down"
    stage.read(level, "n1")
    assert stage.do(cluster.restore()).took_effect
    assert cluster.states() == dict.fromkeys(NODES, "up")
    stage.read(level, "n3")


def test_wiped_node_is_readmitted(stage: Stage) -> None:
    stage.write("linearizable")
    birth = stage.status("n2")["birth"]
    assert stage.do(stage.cluster.wipe("n2")).took_effect
    stage.do(stage.cluster.restore())
    after = stage.status("n2")
    assert after["birth"] != birth
    assert after["serves"]
    stage.read("linearizable", "n2")


def test_leave_waits_for_wiped_node(stage: Stage) -> None:
    stage.write("quorum")
    assert stage.do(stage.cluster.join("s1")).took_effect
    assert stage.do(stage.cluster.wipe("n2")).took_effect
    assert stage.do(stage.cluster.restore()).took_effect
    assert stage.status("n1")["owners"] == list(NODES)
    stage.read("quorum", "n2")


def test_wiped_node_returns_during_changes(
    stage: Stage,
) -> None:
    """The wiped node would have to pull the keys that the spare gives up, so each attempt is called off."""
    cluster = stage.cluster
    assert stage.do(cluster.join("s1")).took_effect
    stage.do(cluster.begin("n2", afresh=True))
    for _ in range(20):
        stage.ask("n1", Admin("leave", {"node": "s1"}))
        stage.do(cluster.sleep(0.2))
    assert stage.status("n2")["serves"]


def test_change_skipped_while_copy_missing(stage: Stage) -> None:
    stage.do(stage.cluster.kill(("n1",)))
    for harm in (stage.cluster.wipe("n2"), stage.cluster.replace("n2", "s1")):
        refused = stage.do(harm)
        assert refused == Evidence(False, "left alone, as these are missing: n1", begun=False)
    assert stage.status("n2")["serves"]


def test_evidence_of_unfinished_change(stage: Stage) -> None:
    """The node that gains keys is down, so the change cannot complete."""
    stage.write("linearizable")
    stage.do(stage.cluster.kill(("n3",)))
    evidence = stage.do(stage.cluster.leave("n2"))
    assert not evidence.took_effect, evidence
    assert "it has begun" in evidence.detail


def test_change_with_partitioned_owner(stage: Stage) -> None:
    cluster = stage.cluster
    others = frozenset(("n2", "n3", "n4", "s1"))
    stage.do(cluster.cut({"n1": others, **{other: frozenset(("n1",)) for other in others}}))
    evidence = stage.do(cluster.join("s1"))
    assert evidence.took_effect, evidence


def test_restore_starts_needed_nodes(stage: Stage) -> None:
    """A replacement that never came about has ended its node, which is still an owner."""
    stage.do(stage.cluster.end("n1"))
    stage.do(stage.cluster.join("s1"))
    stage.do(stage.cluster.restore())
    assert stage.status("n2")["owners"] == list(NODES)
    assert stage.status("n1")["serves"]


@pytest.mark.parametrize("asked_ms", [0, 20, 40, 500, 520])
def test_restore_while_spare_is_admitted(stage: Stage, asked_ms: int) -> None:
    """A spare that runs without a part asks for one by itself."""
    stage.do(stage.cluster.begin("s1", afresh=True))
    stage.do(stage.cluster.sleep(asked_ms / 1000))
    stage.do(stage.cluster.restore())
    stage.do(stage.cluster.sleep(2))
    status = stage.status("n1")
    assert (status["owners"], status.get("next")) == (list(NODES), None)
    assert not stage.cluster.running("s1")


def test_restore_cancels_stuck_join(stage: Stage) -> None:
    """The spare cannot fetch the keys that it gains."""
    stage.do(stage.cluster.begin("s1", afresh=True))
    while not stage.status("n1").get("next"):
        stage.do(stage.cluster.sleep(0.01))
    stage.do(stage.cluster.pause(("s1",)))
    stage.do(stage.cluster.restore())
    assert stage.status("n1")["owners"] == list(NODES)


def test_restore_deadline_exceeded(stage: Stage) -> None:
    stage.do(stage.cluster.leave("n2"))
    stage.do(stage.cluster.pause(("n3", "n4")))
    with pytest.raises(ClusterError, match="members are not restored within 10 s"):
        stage.do(stage.cluster.restore())


def test_restore_error_names_idle_nodes(stage: Stage) -> None:
    stage.write("linearizable")
    stage.do(stage.cluster.pause(("n3",)))
    stage.ask("n1", Admin("leave", {"node": "n2"}))  # begins, and waits for n3, which gains keys
    with pytest.raises(ClusterError, match=r"owners are not settled; not serving: n3$"):
        stage.do(stage.cluster.restore(0.5))


def test_store_on_full_disk(stage: Stage) -> None:
    stage.write("all", 3)
    cluster = stage.cluster
    assert stage.do(cluster.fill(NODES)).took_effect
    stage.ask("n1", Put("stuck", b"0", "one"))  # by which the disks are found to be full
    stage.do(cluster.sleep(1))
    refused = stage.ask("n1", Put("new", b"x", "quorum"))
    assert getattr(refused, "code", None) == "disk-full"
    stage.read("quorum", "n2", 3)
    assert stage.do(cluster.mend_disks()).took_effect
    assert isinstance(stage.ask("n1", Put("new", b"x", "quorum")), Done)
    assert not stage.do(cluster.mend_disks()).took_effect


def test_store_repairs_rot(stage: Stage) -> None:
    stage.write("all", 40)
    stage.do(stage.cluster.sleep(1))
    evidence = stage.do(stage.cluster.rot(NODES))
    assert evidence.took_effect
    stage.do(stage.cluster.sleep(60))
    assert stage.do(stage.cluster.survey()) == Evidence(True, "records damaged: 0")
    assert not stage.do(stage.cluster.survey()).took_effect
    stage.read("all", "n3", 40)


def test_store_on_slow_disk(stage: Stage) -> None:
    cluster = stage.cluster

    def put_ms() -> float:
        began = cluster.world.now
        assert isinstance(stage.ask("n1", Put("k", b"v", "all")), Done)
        return (cluster.world.now - began) / 1e6

    usual = put_ms()
    assert stage.do(cluster.slow(NODES)).took_effect
    assert put_ms() > 5 * usual
    assert stage.do(cluster.mend_disks()).took_effect
    stage.do(cluster.sleep(1))  # the pending request still takes its time
    assert put_ms() < 5 * usual


def test_drift_of_store_node(stage: Stage) -> None:
    cluster = stage.cluster
    assert stage.do(cluster.drift({"n1": 100_000})).detail == "in 1000 ms clocks gained: n1 by +100 ms"
    assert stage.do(cluster.drift(dict.fromkeys(NODES, 0))).took_effect
    assert not stage.do(cluster.reset()).detail.endswith("none")


def test_roles_of_running_nodes(stage: Stage) -> None:
    cluster = stage.cluster
    assert stage.do(cluster.roles()) == {
        "layout-leader": ("n1",),
        "voter": NODES,
        "owner": NODES,
        "spare": ("s1",),
    }
    stage.do(cluster.kill(("n1",)))
    assert stage.do(cluster.roles())["layout-leader"] == ("n2",)
    assert stage.do(cluster.roles())["voter"] == NODES
    stage.do(cluster.start(("n1",)))
    assert stage.do(cluster.replace("n3", "s1")).took_effect
    roles = stage.do(cluster.roles())
    assert roles["owner"] == ("n1", "n2", "n4", "s1")
    assert roles["spare"] == ("n3",)
    assert set(roles) == set(cluster.role_names)


def test_roles_without_layout(stage: Stage) -> None:
    stage.do(stage.cluster.kill(NODES))
    with pytest.raises(ClusterError, match=r"^no node reports a layout, so the roles are not known$"):
        stage.do(stage.cluster.roles())


def test_change_of_unknown_node(stage: Stage) -> None:
    cluster = stage.cluster
    for change in (
        cluster.join("n9"),
        cluster.leave("n9"),
        cluster.replace("n9", "s1"),
        cluster.replace("n1", "n9"),
        cluster.wipe("n9"),
    ):
        with pytest.raises(ClusterError, match=r"^there is no node 'n9'; the nodes are n1, n2, n3, n4, s1$"):
            stage.do(change)
