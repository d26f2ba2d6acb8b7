"""Agents' results that are no evidence: a fault without effect, with half of it, or with another cause."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest
import trio
import trio.testing

from stormcellar.harness.cluster.hosts.clock_evidence import ClockReading
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes
from stormcellar.harness.core.interfaces.cluster import Evidence
from stormcellar.harness.hosts.agent.linux.icmp import CALLS
from tests.support.abacus import Abacus
from tests.support.made_up_hosts import MadeUpHosts

ONE = ("n1",)
ADDRESSES = {"n1": "10.0.0.1", "n2": "10.0.0.2"}


class Answering(MadeUpHosts):
    """Two running nodes. Both agents return the same `answers`, by operation; `views` are readings of n1's
    clock."""

    def __init__(self, answers: Mapping[str, Mapping[str, Any]], *lead_ms: float) -> None:
        super().__init__(("n1", "n2"), answers)
        self.views = [ClockReading(lead, 1.0, 200.0 * number) for number, lead in enumerate(lead_ms)]
        self._clocks._ask_time = self._next_view

    async def _next_view(self, nodes: object) -> dict[str, ClockReading]:
        return {"n1": self.views.pop(0)} if self.views else {}


def ended(**changed: Any) -> dict[str, Any]:
    return {"struck": ["store"], "ended": ["store"], "status": {"store": -9}, "gone": {}, **changed}


@pytest.mark.parametrize(
    ("answer", "bit"),
    [
        (ended(), True),
        (ended(status={"store": 1}), False),  # it ended by itself before the signal came
        (ended(ended=[]), False),  # something of it is left
        (ended(struck=[], ended=[], status={}), False),
    ],
)
def test_killed(answer: dict[str, Any], bit: bool) -> None:
    assert trio.run(Answering({"kill": answer}).kill, ONE).took_effect is bit


def test_node_that_never_listens() -> None:
    """The reason is in its log."""
    daemon = {"state": "running", "said": "replaying the log"}
    cluster = Answering({"look": {"nodes": {"n1": {"store": daemon}}, "listens": False, "outgrown": []}})
    cluster.system = Abacus()
    clock = trio.testing.MockClock(autojump_threshold=0)
    failures = trio.run(cluster._processes._failures, ONE, 5.0, clock=clock)
    assert failures["n1"].why.endswith(": replaying the log")


@pytest.mark.parametrize(
    ("frozen", "going", "bit"),
    [(["store"], [], True), (["store"], ["proxy"], False), ([], ["store"], False), ([], [], False)],
)
def test_paused(frozen: list[str], going: list[str], bit: bool) -> None:
    assert trio.run(Answering({"pause": {"frozen": frozen, "going": going}}).pause, ONE).took_effect is bit


@pytest.mark.parametrize(
    ("changed", "bit"),
    [
        ({}, True),
        ({"kept": False}, False),
        ({"lost": False}, False),
        ({"ended": []}, False),
        ({"files": 0}, False),  # the system keeps its data elsewhere
    ],
)
def test_without_power(changed: dict[str, Any], bit: bool) -> None:
    answer = {**ended(kept=True, lost=True, files=1, shorter={}), **changed}
    assert trio.run(Answering({"power-off": answer}).power_off, ONE).took_effect is bit


LOOKED = {"nodes": {}, "logs": {}, "outgrown": [], "processors": [0, 0]}


@pytest.mark.parametrize(("files", "bit"), [(1, True), (0, False)])
def test_full_disk_without_files(files: int, bit: bool) -> None:
    answer = {"free_bytes": [9, 0], "refused": "ENOSPC", "files": files}
    evidence = trio.run(Answering({"disk-fill": answer, "look": LOOKED}).fill, ONE)
    assert evidence.took_effect is bit
    assert bool(evidence.remedy) is not bit


@pytest.mark.parametrize(
    ("heard", "dropped", "bit"),
    [
        ([], {ADDRESSES["n2"]: 8}, True),
        ([], {ADDRESSES["n2"]: 0}, False),  # no call came, but it is not our rule that dropped them
        ([], {}, False),
        (["n2"], {ADDRESSES["n2"]: 7}, False),
    ],
)
def test_cut(heard: list[str], dropped: dict[str, int], bit: bool) -> None:
    cluster = Answering({"cut": {"dropped": {}}, "heard": {"heard": heard, "dropped": dropped}})
    assert trio.run(cluster.cut, {"n1": frozenset({"n2"})}).took_effect is bit


@pytest.mark.parametrize(("heard", "bit"), [(["n1", "n2"], True), ([], False)])
def test_healed(heard: list[str], bit: bool) -> None:
    dropped = {ADDRESSES["n2"]: 9, ADDRESSES["n1"]: 9}
    cluster = Answering({"cut": {"dropped": dropped}, "heard": {"heard": heard, "dropped": {}}})
    assert trio.run(cluster.heal).took_effect is bit


@pytest.mark.parametrize(("packets", "is_idle"), [(0, True), (1, False)])
def test_healed_without_messages(packets: int, is_idle: bool) -> None:
    """The probes of the cut are no messages, though some of them were counted late."""
    calls = {"cut": {"dropped": {}}, "heard": {"heard": [], "dropped": {ADDRESSES["n2"]: 3}}}
    cluster = Answering(calls)
    trio.run(cluster.cut, dict.fromkeys(cluster.nodes, frozenset({"n2"})))  # both agents answer the same
    cluster.answers = {**calls, "cut": {"dropped": {ADDRESSES["n2"]: CALLS + packets}}}
    assert bool(trio.run(cluster.heal).remedy) is is_idle


@pytest.mark.parametrize(("rate_ppm", "bit"), [(80_000.0, True), (10_000.0, False)])
def test_set_right_after_drift(rate_ppm: float, bit: bool) -> None:
    """Between the two looks at the node, 200 ms apart, its clock may have gained 14 of the 75 ms."""
    answer = {"was_ns": 75_000_000, "left_ns": 0, "was_ppm": rate_ppm}
    evidence = trio.run(Answering({"clock-reset": answer}, 1061.0, 1000.0).reset)
    assert "(-61 ms by its own clock)" in evidence.detail
    assert evidence.took_effect is bit


@pytest.mark.parametrize(("rate_ppm", "bit"), [(80_000.0, True), (0.0, False)])
def test_jump_during_drift(rate_ppm: float, bit: bool) -> None:
    """Between the two looks at the node it may have gained 16 ms."""
    answer = {"moved_ns": 500_000_000, "rate_ppm": rate_ppm}
    cluster = Answering({"clock-bump": answer}, 1000.0, 1515.0)
    assert trio.run(cluster.bump, {"n1": 500}).took_effect is bit


@pytest.mark.parametrize(("dropped", "bit"), [(3, True), (0, False)])
def test_clients_cut_off(dropped: int, bit: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    async def nobody_answers(hosts: HostedNodes, nodes: list[str], within_s: float) -> list[str]:
        return []

    class Port:
        port = 7000

    monkeypatch.setattr(HostedNodes, "try_clients", nobody_answers)
    cluster = Answering({"clients-dropped": {"dropped": dropped}})
    cluster.system = Port()  # type: ignore[assignment]  # of which no more is asked
    assert trio.run(cluster.cut_clients, ONE).took_effect is bit


@pytest.mark.parametrize(("lead_ms", "bit"), [((0.0, 5000.0), True), ((0.0, 0.0), False), ((), True)])
def test_jump_and_node_clock(lead_ms: tuple[float, ...], bit: bool) -> None:
    answers = {"clock-bump": {"keepers": [], "moved_ns": 5_000_000_000}}
    evidence: Evidence = trio.run(Answering(answers, *lead_ms).bump, {"n1": 5000})
    assert evidence.took_effect is bit, evidence


@pytest.mark.parametrize(("came_back", "bit"), [(3, True), (14, True), (99, False)])
def test_strobe_is_watched_long_enough(came_back: int, bit: bool) -> None:
    """The node shows the right time for so many looks, of which there is one each 10 ms."""
    answers = {"clock-strobe": {"keepers": [], "moved_ns": 5_000_000_000}}
    cluster = Answering(answers, 0.0, *[0.0] * came_back, 5000.0, *[0.0] * 99)

    async def strobe() -> Evidence:
        return await cluster.strobe({"n1": 5000}, 40)

    evidence = trio.run(strobe, clock=trio.testing.MockClock(autojump_threshold=0))
    assert evidence.took_effect is bit, evidence
    assert len(cluster.views) > 80
