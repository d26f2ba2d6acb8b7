from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.bundled_store.sim.cluster import SimCluster
from stormcellar.harness.core.interfaces.cluster import Cluster, Evidence, NodeState
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.one_run.analysis.expected_availability import Timeline
from stormcellar.nemesis.base import nemesis_op
from stormcellar.nemesis.processes import RestartFault, restart_in_turn, storm
from stormcellar.nemesis.targets import nodes_of
from tests.nemesis.test_faults import struck
from tests.support.stores import on_loopback

KINDS = {name: kind.f for name, kind in RestartFault.kinds.items()}
FIVE = ("n1", "n2", "n3", "n4", "n5")
THREE = FIVE[:3]
seeds = st.integers(min_value=0, max_value=2**64 - 1)


class Told:
    """A cluster that records its calls; `stuck` nodes do not serve after a start."""

    name = "told"
    nodes = FIVE

    def __init__(self, stuck: frozenset[str] = frozenset(), **others: NodeState) -> None:
        self.told: list[tuple[str, tuple[str, ...]]] = []
        self._stuck = stuck
        self._states: dict[str, NodeState] = {**dict.fromkeys(FIVE, "up"), **others}

    def states(self) -> dict[str, NodeState]:
        return dict(self._states)

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        return self._end("kill", nodes)

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        return self._end("stop", nodes)

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        self.told.append(("start", nodes))
        down = [node for node in nodes if self._states[node] == "down"]
        self._states.update(dict.fromkeys(down, "up"))
        return Evidence(bool(down) and not self._stuck.intersection(nodes), f"started {'+'.join(nodes)}")

    def _end(self, what: str, nodes: tuple[str, ...]) -> Evidence:
        self.told.append((what, nodes))
        assert all(self._states[node] == "up" for node in nodes)
        self._states.update(dict.fromkeys(nodes, "down"))
        return Evidence(True, f"{what} {'+'.join(nodes)}")


def drawn(seed: int, kind: str | None = None) -> Op:
    made = RestartFault(FIVE, FaultSpec.parse(f"restart:{kind}" if kind else "restart"))
    return struck(made, made.inject(seed))


def invoke(op: Op, cluster: Any) -> Evidence:
    return trio.run(RestartFault(FIVE).invoke, op, cluster)


@given(seeds)
def test_drawn_restart_names_nodes(seed: int) -> None:
    op = drawn(seed)
    nodes = nodes_of(op)
    assert op.f in KINDS.values()
    assert set(nodes) <= set(FIVE)
    assert {"stop": len(nodes) <= 2, "restart-rolling": len(nodes) == 5, "restart-storm": len(nodes) <= 3}[
        op.f
    ]
    assert msgspec.json.decode(msgspec.json.encode(op), type=Op) == op


def test_restart_kinds_drawn_or_requested() -> None:
    assert {drawn(seed).f for seed in range(50)} == set(KINDS.values())
    for kind, f in KINDS.items():
        assert {drawn(seed, kind).f for seed in range(9)} == {f}
    assert len({nodes_of(drawn(seed, "rolling")) for seed in range(20)}) > 5, "in another order each time"
    with pytest.raises(ValueError, match=r"^restart:brisk: must be graceful, rolling, storm, optionally"):
        RestartFault(FIVE, FaultSpec.parse("restart:brisk"))


def test_restart_with_target() -> None:
    for kind in KINDS:
        assert {frozenset(nodes_of(drawn(seed, f"{kind}@n1+n3"))) for seed in range(9)} == {
            frozenset({"n1", "n3"})
        }
        by_role = drawn(1, f"{kind}@steward")
        assert (by_role.f, by_role.value["target"]) == (KINDS[kind], "steward")
    orders = {nodes_of(drawn(seed, "rolling@n1+n3")) for seed in range(9)}
    assert orders == {("n1", "n3"), ("n3", "n1")}
    with pytest.raises(ValueError, match=r"^restart:storm@n9: must be one, minority, majority, all"):
        RestartFault(FIVE, FaultSpec.parse("restart:storm@n9"))


def test_rolling_restart_order() -> None:
    cluster = Told()
    evidence = invoke(nemesis_op("restart-rolling", {"target": "all", "nodes": ["n2", "n1"]}), cluster)
    assert cluster.told == [(what, (node,)) for node in ("n2", "n1") for what in ("stop", "start")]
    assert evidence == Evidence(True, "restarted in turn: n2, n1")


def test_restart_ends_at_failed_node() -> None:
    cluster = Told(frozenset({"n2"}))
    evidence = trio.run(restart_in_turn, FIVE, cluster)
    assert [nodes for _, nodes in cluster.told] == [("n1",), ("n1",), ("n2",), ("n2",)]
    assert evidence == Evidence(True, "restarted in turn: n1; n2: stop n2; started n2")
    assert not trio.run(restart_in_turn, ("n2",), Told(frozenset({"n2"}))).took_effect


@pytest.mark.parametrize(
    ("act", "detail"), [(restart_in_turn, "restarted in turn"), (storm, "killed and started 3 times")]
)
def test_restart_waits_for_new_leader(act, detail) -> None:
    class Electing(Told):
        async def until_serving(self, nodes: tuple[str, ...], limit_s: float) -> list[str]:
            return []

    evidence = trio.run(act, THREE, Electing(frozenset(THREE)))
    assert evidence == Evidence(True, f"{detail}: n1, n2, n3")


def test_storm_repeats_same_nodes() -> None:
    cluster = Told()
    evidence = invoke(nemesis_op("restart-storm", {"target": "one", "nodes": ["n3", "n4"]}), cluster)
    assert cluster.told == [("kill", ("n3", "n4")), ("start", ("n3", "n4"))] * 3
    assert evidence == Evidence(True, "killed and started 3 times: n3, n4")


class Recovering(Told):
    """Its nodes need 100 seconds to recover. `progress_s` has how far each start got."""

    def __init__(self) -> None:
        super().__init__()
        self.is_needed_elsewhere = lambda: False
        self.starting: set[str] = set()
        self.progress_s: list[float] = []

    def now_s(self) -> float:
        return sum(self.progress_s)

    async def sleep(self, seconds: float) -> None:
        self.progress_s[-1] += seconds

    def still_starting(self) -> list[str]:
        return sorted(self.starting)

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        await super().start(nodes)
        self.progress_s.append(0)
        while self.progress_s[-1] < 100 and not self.is_needed_elsewhere():
            await self.sleep(1)
        self.starting = set(nodes) if self.progress_s[-1] < 100 else set()
        return Evidence(not self.starting, "")


@given(seeds)
def test_storm_interrupts_recoveries(seed: int) -> None:
    cluster: Any = Recovering()
    evidence = trio.run(storm, ("n1",), cluster, 4, seed)
    assert [0 < seconds < 100 for seconds in cluster.progress_s] == [False, True, True, False]
    assert evidence == Evidence(True, "killed and started 4 times: n1; 2 of the kills came during a start")
    assert not cluster.starting


@pytest.mark.parametrize("act", [restart_in_turn, storm])
def test_restart_skips_stopped_nodes(act: Any) -> None:
    cluster = Told(n1="down", n2="paused")
    evidence = trio.run(act, THREE, cluster)
    assert {nodes for _, nodes in cluster.told} == {("n3",)}
    assert evidence.detail.endswith("; left alone, as they were not up: n1, n2")
    nobody = trio.run(act, ("n1", "n2"), cluster)
    assert not nobody.took_effect


def test_restart_healing_is_no_evidence() -> None:
    cluster = Told(n1="down", n5="down")
    assert invoke(RestartFault(FIVE).healing(), cluster) == Evidence(False, "started n1+n2+n3+n4+n5")
    assert cluster.told == [("start", FIVE)]


def test_timeline_with_restarted_nodes() -> None:
    def op(type_: str, f: str, at: int, **more: Any) -> Op:
        value = {"target": "one", "nodes": ["n1"]}
        return Op(process=NEMESIS, type=type_, f=f, value=value, time=at * 10**10, **more)

    def sky(*ops: Op) -> Any:
        return Timeline(ops, [RestartFault(FIVE).requested]).states[-1]

    down = (op("invoke", "stop", 1), op("info", "stop", 2))
    assert sky(*down).down == {"n1"}
    assert sky(*down, op("invoke", "restart-start", 3), op("info", "restart-start", 4)) == sky()
    for f in ("restart-rolling", "restart-storm"):
        assert sky(op("invoke", f, 1), op("info", f, 2)) == sky()
        failed = (op("invoke", f, 1), op("info", f, 2, error="too slow"))
        assert sky(*failed).unknown == {f}
        assert sky(*failed, op("invoke", "restart-start", 3), op("info", "restart-start", 4)) == sky()


async def act_out(cluster: Cluster) -> None:
    """Every kind of restart on a cluster of three nodes, with its evidence."""
    fault = RestartFault(cluster.nodes)
    assert fault.supported(cluster)

    async def do(f: str, *nodes: str) -> Evidence:
        return await fault.invoke(nemesis_op(f, {"target": "-", "nodes": list(nodes)}), cluster)

    stopped = await do("stop", "n2")
    assert stopped.took_effect
    assert cluster.states() == {"n1": "up", "n2": "down", "n3": "up"}
    assert not (await do("stop", "n2")).took_effect
    assert " again" in (await fault.invoke(fault.healing(), cluster)).detail
    assert set(cluster.states().values()) == {"up"}
    rolled = await do("restart-rolling", "n3", "n1")
    assert rolled == Evidence(True, "restarted in turn: n3, n1")
    stormed = await do("restart-storm", "n2")
    assert stormed.took_effect
    assert stormed.detail.partition(";")[0] == "killed and started 3 times: n2"
    assert (await fault.invoke(fault.healing(), cluster)).detail.endswith(": none")
    assert set(cluster.states().values()) == {"up"}
    assert cluster.unexpected_deaths() == []


def test_restarts_in_simulator(tmp_path: Path) -> None:
    cluster = SimCluster(THREE, 3, seed=1)
    cluster.world.complete(cluster.setup(tmp_path))
    cluster.world.complete(act_out(cluster))
    cluster.world.complete(cluster.teardown())
    assert "stopped gracefully" in (tmp_path / "nodes/n2.log").read_text()


@pytest.mark.real
def test_restarts_of_real_processes(tmp_path: Path) -> None:
    async def main() -> None:
        cluster = on_loopback()
        try:
            with trio.fail_after(60):
                await cluster.setup(tmp_path)
                await act_out(cluster)
                assert (await cluster.pause(("n1",))).took_effect
                stopped = await cluster.stop(("n1", "n2"))
                assert stopped == Evidence(
                    True, "ended after SIGTERM: n1 (exit status 0), n2 (exit status 0)"
                )
        finally:
            await cluster.teardown()

    trio.run(main)
