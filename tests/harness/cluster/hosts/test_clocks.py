"""Clock faults in a lab, whose hosts share this machine's clock, and with fake agents on hosts with their own
clocks.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from stormcellar.harness.cluster.hosts import clocks
from stormcellar.harness.cluster.hosts.cluster import HostCluster
from stormcellar.harness.core.interfaces.cluster import Clock, ClusterError, Drift, Evidence, Strobe
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.hosts.netns import lab
from stormcellar.harness.hosts.netns.lab import Lab
from tests.support.given_hosts import GivenHosts
from tests.support.made_up_hosts import MadeUpHosts
from tests.support.stores import on_hosts

NODES = ("n1", "n2", "n3")

in_a_lab = [
    pytest.mark.real,
    pytest.mark.needs("root", "sshd", "cc"),
]


class OwnClocks(MadeUpHosts):
    """Three hosts with a kernel of their own each. `answers` are their agents' results, by operation."""

    def __init__(self, answers: dict[str, dict[str, Any]]) -> None:
        super().__init__(NODES, answers)

    def answer(self, node: str, operation: str, args: dict[str, Any]) -> dict[str, Any]:
        return self.answers[operation]


class Telling:
    """A system that reports its time, with these offsets; the last one stays."""

    def __init__(self, *off_s: float | Exception) -> None:
        self.off_s = list(off_s)

    async def time(self, site: object) -> float:
        off_s = self.off_s.pop(0) if len(self.off_s) > 1 else self.off_s[0]
        if isinstance(off_s, Exception):
            raise off_s
        await trio.sleep(off_s if off_s == float("inf") else 0)
        return time.time() + off_s


def act(cluster: OwnClocks, call: Callable[..., Awaitable[Evidence]], *args: object) -> Evidence:
    return trio.run(call, *args, clock=trio.testing.MockClock(autojump_threshold=0))


@pytest.mark.parametrize(
    ("programs", "is_refused"),
    [({"etcd": "go"}, True), ({"etcd": "go", "sh": ""}, False), ({"postgres": ""}, False), ({}, False)],
)
def test_programs_without_reachable_clock(programs: dict[str, str], is_refused: bool) -> None:
    cluster = OwnClocks({"wall-reach": {"programs": programs}})
    cluster._clocks._with_page = NODES
    if not is_refused:
        trio.run(cluster.after_start)
        return
    with pytest.raises(ClusterError, match=r"^etcd is a Go program.*, or leave out the faults clock"):
        trio.run(cluster.after_start)


def test_request_to_host_with_own_kernel() -> None:
    cluster = OwnClocks({"clock-bump": {"keepers": [], "moved_ns": -5_000_000_000}})
    evidence = act(cluster, cluster.bump, {"n2": -5000})
    assert evidence == Evidence(True, "clocks moved: n2 by -5000 ms")
    (asked,) = cluster.asked
    here = clocks.this_machine()
    assert here is not None
    assert asked == ("n2", "clock-bump", {"shared": False, "harness_boot": here.boot, "offset_ms": -5000})


def test_unmeasured_jump_had_no_effect() -> None:
    cluster = OwnClocks({"clock-bump": {"keepers": ["chronyd"], "moved_ns": 3}})
    evidence = act(cluster, cluster.bump, {"n1": 5000})
    assert not evidence.took_effect
    assert "n1 by +0 ms, while chronyd there may set it right" in evidence.detail


@pytest.mark.parametrize(
    ("rate_ppm", "gained_ns", "kernel_ppm", "bit"),
    [
        (50_000, 9_990_000, 50_000.0, True),
        (50_000, 10, 50_000.0, False),
        (10, -40, 10.0, True),
        (10, 0, 0.0, False),
    ],
)
def test_drift_evidence_by_size(rate_ppm: int, gained_ns: int, kernel_ppm: float, bit: bool) -> None:
    answer = {"keepers": [], "gained_ns": gained_ns, "in_ns": 200_000_000, "rate_ppm": kernel_ppm}
    cluster = OwnClocks({"clock-drift": answer})
    assert act(cluster, cluster.drift, {"n1": rate_ppm}).took_effect is bit


def test_strobe_evidence_without_node_clock() -> None:
    cluster = OwnClocks({"clock-strobe": {"keepers": [], "moved_ns": 70_000_000}})
    assert act(cluster, cluster.strobe, {"n1": 70}, 20).took_effect
    assert not act(cluster, cluster.strobe, {"n1": 90}, 20).took_effect


def test_reset_reports_remaining_offset() -> None:
    answer = {"was_ns": 81_000_000, "left_ns": 42_000, "was_ppm": 50_000.0, "jumps": 3}
    cluster = OwnClocks({"clock-reset": answer})
    evidence = act(cluster, cluster.reset)
    assert evidence.took_effect
    assert "n1 by -80.958 ms after 3 jumps after a drift of +50,000 ppm, +0.042 ms left" in evidence.detail
    cluster.answers["clock-reset"] = {**answer, "left_ns": 80_000_000}
    assert not act(cluster, cluster.reset).took_effect
    cluster.answers["clock-reset"] = {"was_ns": 20_000, "left_ns": 20_000}
    assert act(cluster, cluster.reset) == Evidence(False, "clocks moved: none")


def test_clock_fault_without_preparation() -> None:
    cluster = OwnClocks({})
    cluster.shared_kernel = frozenset(cluster.nodes)
    with pytest.raises(
        ClusterError, match=r"^n1 has no clock of its own, because the run requested no clock fault"
    ):
        act(cluster, cluster.bump, {"n1": 5000})
    assert act(cluster, cluster.reset) == Evidence(False, "clocks moved: none")
    assert cluster.asked == []
    assert cluster.environment("n1") == {}


@pytest.mark.parametrize(
    ("off_s", "bit"),
    [
        ((0, 5), True),
        ((0, 0, 0, 0, 5), True),  # it kept reporting its cached time
        ((0, 0), False),
        ((0, 3), False),
        ((float("inf"),), True),  # it never answers, so that the host's clock decides
        ((ClusterError("broke"),), True),
    ],
)
def test_system_s_own_clock_decides(off_s: tuple[float | Exception, ...], bit: bool) -> None:
    cluster = OwnClocks({"clock-bump": {"moved_ns": 5_000_000_000}})
    cluster.system = Telling(*off_s)  # type: ignore[assignment]  # of which no more is asked
    evidence = act(cluster, cluster.bump, {"n1": 5000})
    assert evidence.took_effect is bit, evidence
    assert ("broke" in evidence.detail) is isinstance(off_s[0], ClusterError)


# In a lab ---------------------------------------------------------------------------------------------------


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Lab]:
    wall_on_monotonic = time.time_ns() - time.monotonic_ns()
    try:
        yield lab.up("clocks", 3, tmp_path / "runtime")
    finally:
        lab.down("clocks", tmp_path / "runtime")
    assert abs(time.time_ns() - time.monotonic_ns() - wall_on_monotonic) < 50_000_000


async def ahead_ms(cluster: HostCluster) -> dict[str, float]:
    """How far each node that runs is ahead of this machine's clock, as it shows it itself."""
    wall_on_monotonic_ms = (time.time_ns() - time.monotonic_ns()) / 1e6
    running = [node for node, state in cluster.states().items() if state == "up"]
    views = await cluster._clocks._ask_time(running)
    while len(views) < len(running):  # on a busy machine an answer may come too late
        views = await cluster._clocks._ask_time(running)
    return {node: view.lead_ms - wall_on_monotonic_ms for node, view in views.items()}  # type: ignore[union-attr]


def near(**expected_ms: float) -> Any:
    return pytest.approx(expected_ms, abs=400)


def in_cluster(made: Lab, run_dir: Path, body: Callable[[HostCluster], Awaitable[None]]) -> None:
    async def main() -> None:
        cluster = HostCluster(
            GivenHosts(made.hosts),
            NODES,
            0,
            on_hosts(),
            silence_s=10,
            needs=frozenset({HostNeed.OWN_CLOCK}),
        )
        with trio.fail_after(60):
            await cluster.setup(run_dir)
            try:
                await body(cluster)
            finally:
                await cluster.teardown()

    trio.run(main)


@pytest.mark.parametrize("mark", [pytest.param(None, marks=in_a_lab)])
def test_clock_faults_in_lab(three: Lab, tmp_path: Path, mark: None) -> None:
    async def body(cluster: HostCluster) -> None:
        assert isinstance(cluster, Clock)
        assert isinstance(cluster, Strobe)
        assert isinstance(cluster, Drift)
        assert await ahead_ms(cluster) == near(n1=0, n2=0, n3=0)
        evidence = await cluster.bump({"n1": -5000, "n2": 250_000})
        assert evidence.took_effect
        assert "n1 by -5000 ms (-" in evidence.detail  # its own clock shows it, too
        assert await ahead_ms(cluster) == near(n1=-5000, n2=250_000, n3=0)

        await cluster.kill(("n1",))
        await cluster.bump({"n2": -250_000})
        unseen = await cluster.reset()
        assert unseen == Evidence(False, "not running: n1; clocks moved: n1 by +5000 ms")
        await cluster.bump({"n2": 250_000})
        down = await cluster.bump({"n1": -10_000})
        assert not down.took_effect
        await cluster.start(("n1",))
        assert await ahead_ms(cluster) == near(n1=-10_000, n2=250_000, n3=0)

        evidence = await cluster.reset()
        assert evidence.took_effect
        assert "n1 by +10000 ms (+" in evidence.detail
        assert "n3" not in evidence.detail
        assert await ahead_ms(cluster) == near(n1=0, n2=0, n3=0)
        assert await cluster.reset() == Evidence(False, "clocks moved: none")

        shared = {"shared": False, "harness_boot": "whoever says so", "offset_ms": 0}
        with pytest.raises(ClusterError, match=r"^n1: this is a container"):
            await cluster.ask("n1", "clock-bump", shared)

        evidence = await cluster.strobe({"n1": 60_000, "n3": -60_000}, 10)
        assert evidence.took_effect
        assert "n3 by -60000 ms (it shows forth" in evidence.detail
        assert " jumps" in (await cluster.reset()).detail

        assert (await cluster.drift({"n3": 80_000})).took_effect
        with trio.fail_after(10):
            while (await ahead_ms(cluster))["n3"] < 60:
                pass
        evidence = await cluster.reset()
        assert evidence.took_effect
        assert "after a drift of +80,000 ppm" in evidence.detail
        assert await ahead_ms(cluster) == near(n1=0, n2=0, n3=0)

    in_cluster(three, tmp_path / "run", body)
