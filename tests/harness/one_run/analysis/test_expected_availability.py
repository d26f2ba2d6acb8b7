"""Which operations should have been served, from the nemesis' own operations."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.one_run.analysis.expected_availability import SETTLING_NS, should_serve
from stormcellar.nemesis.compose import FAULTS, Nemesis
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.workloads.lock import LockWorkload
from stormcellar.workloads.queue import QueueWorkload
from stormcellar.workloads.register import RegisterWorkload

S = 1_000_000_000
NODES = ("n1", "n2", "n3", "n4", "n5")
EVERY_FAULT = Nemesis([fault(NODES) for fault in FAULTS.values()]).requested
PLACE = Placement(first_layout(NODES, 3))
LONG_AFTER = 10 * S + SETTLING_NS


def fault(f: str, at_s: float, value: Any = None, error: str | None = None) -> list[Op]:
    """The nemesis' operation: its invocation, and half a second later its completion."""
    began = Op(time=int(at_s * S), process=NEMESIS, type="info", f=f, value=value)
    return [
        began,
        Op(time=began.time + S // 2, process=NEMESIS, type="info", f=f, value=value, error=error),
    ]


def served(
    history: list[Op], node: str, at: int, f: str = "read", level: str = "quorum", key: str = "r0"
) -> bool:
    """Should `node` have served an operation that took a millisecond?"""
    judge = should_serve(history, EVERY_FAULT, NODES, 5, PLACE, RegisterWorkload(level, 60))
    value = {"read": None, "write": 1}[f]
    invoke = Op(time=at, process=NODES.index(node), f=f, key=key, value=value)
    completion = Op(time=at + S // 1000, process=invoke.process, type="ok", f=f, key=key)
    return bool(judge(invoke, completion))


(REPLICAS,) = PLACE.replicas("r0")
OTHERS = tuple(node for node in NODES if node not in REPLICAS)


def test_availability_without_faults() -> None:
    assert all(served([], node, 0) for node in NODES)


def test_availability_around_stall() -> None:
    judge = should_serve([], EVERY_FAULT, NODES, 5, PLACE, RegisterWorkload("one", 60), [(3.0, 5.0)])

    def owed(from_s: float, until_s: float) -> bool:
        invoke = Op(time=int(from_s * S), process=0, f="read", key="r0")
        return bool(judge(invoke, Op(time=int(until_s * S), process=0, type="ok", f="read", key="r0")))

    settled_s = 5 + SETTLING_NS / S
    assert owed(2, 2.9)
    assert not owed(2.9, 3.1)
    assert not owed(3.5, 4)
    assert not owed(2, 9)
    assert not owed(settled_s - 0.1, settled_s)
    assert owed(settled_s, settled_s + 1)


@given(st.lists(st.integers(0, 40), unique=True), st.booleans(), st.integers(0, 40), st.integers(0, 40))
def test_availability_with_many_stalls(edges: list[int], touching: bool, from_s: int, for_s: int) -> None:
    spans = [*pairwise(map(float, sorted(edges)))][:: 1 if touching else 2]
    judge = should_serve([], EVERY_FAULT, NODES, 5, PLACE, RegisterWorkload("one", 60), spans)
    invoke = Op(time=from_s * S, process=0, f="read", key="r0")
    ok = Op(time=(from_s + for_s) * S, process=0, type="ok", f="read", key="r0")
    apart = [from_s >= ended + SETTLING_NS / S or from_s + for_s <= began for began, ended in spans]
    assert bool(judge(invoke, ok)) == all(apart)


def test_operation_without_completion() -> None:
    judge = should_serve([], EVERY_FAULT, NODES, 5, PLACE, RegisterWorkload("one", 60))
    assert not judge(Op(process=0, f="read", key="r0"), None)


def test_availability_while_faults_change() -> None:
    history = fault("clock-bump", 1) + fault("pause", 10, {"nodes": [OTHERS[0]]})
    assert served(history, REPLICAS[0], 1 * S)
    assert not served(history, REPLICAS[0], 10 * S + S // 4)
    assert not served(history, REPLICAS[0], 10 * S + S // 2 + SETTLING_NS - S // 100)
    assert served(history, REPLICAS[0], LONG_AFTER + S // 2)
    assert not served(history, REPLICAS[0], 10 * S - 1)


@pytest.mark.parametrize(("begin", "end"), [("kill", "start"), ("pause", "resume")])
def test_availability_with_stopped_nodes(begin: str, end: str) -> None:
    history = fault(begin, 10, {"nodes": list(REPLICAS[:2])})
    assert not served(history, REPLICAS[0], LONG_AFTER + S)
    assert not served(history, OTHERS[0], LONG_AFTER + S)
    assert served(history, OTHERS[0], LONG_AFTER + S, level="one")
    history += fault(end, 20, {"nodes": list(NODES)})
    assert served(history, OTHERS[0], LONG_AFTER + 11 * S)


def test_pause_of_stopped_node() -> None:
    struck = {"nodes": [REPLICAS[0]]}
    history = fault("kill", 1, struck) + fault("pause", 2, struck) + fault("start", 10, struck)
    assert served(history, REPLICAS[0], LONG_AFTER + S)


def test_availability_during_partition() -> None:
    alone = REPLICAS[0]
    rest = [node for node in NODES if node != alone]
    grudge = {alone: rest} | {node: [alone] for node in rest}
    history = fault("partition", 10, {"shape": "one", "grudge": grudge})
    at = LONG_AFTER + S
    assert served(history, alone, at, level="one")
    assert not served(history, alone, at, level="quorum")
    assert not served(history, alone, at, level="linearizable")
    assert served(history, OTHERS[0], at, level="linearizable")
    assert not served(history, OTHERS[0], at, level="all")
    assert served(history, alone, at, level="r=1,w=3")
    assert not served(history, alone, at, f="write", level="r=1,w=3")


def test_availability_with_one_way_cut() -> None:
    deaf = {REPLICAS[0]: list(REPLICAS[1:])}
    history = fault("partition", 10, {"shape": "one-way", "grudge": deaf})
    assert not served(history, REPLICAS[0], LONG_AFTER + S)
    assert served(history, REPLICAS[1], LONG_AFTER + S)
    assert served(history + fault("heal-partition", 20), REPLICAS[0], LONG_AFTER + 11 * S)


@pytest.mark.parametrize(
    "unclear", [fault("meteor", 10), fault("kill", 10, {"nodes": ["n1"]}, error="no ssh")]
)
def test_availability_after_unknown_operation(unclear: list[Op]) -> None:
    assert not served(unclear, "n3", LONG_AFTER + 50 * S, level="one")


def test_availability_by_coordinator_and_period() -> None:
    judge = should_serve(
        fault("pause", 10, {"nodes": ["n5"]}), EVERY_FAULT, NODES, 5, PLACE, RegisterWorkload("one", 60)
    )

    def group(process: int, at: int) -> tuple[str, ...]:
        return judge(*(Op(time=at, process=process, f="read", key="r0", type=t) for t in ("invoke", "ok")))  # type: ignore[arg-type]

    assert group(0, 0) == ("n1", "n1 from 0.0 s")
    assert group(6, 3 * S) == ("n2", "n2 from 0.0 s")
    assert group(0, LONG_AFTER + S) == ("n1", "n1 from 11.5 s")
    assert group(0, LONG_AFTER + 11 * S) == ("n1", "n1 from 21.5 s")
    assert group(4, LONG_AFTER + S) == ()


def test_availability_after_failed_start() -> None:
    history = fault("kill", 5, {"nodes": ["n1"]}) + fault("start", 10, {"nodes": ["n1"]}, error="port in use")
    assert not served(history, "n1", LONG_AFTER + S)
    history += fault("start", 20, {"nodes": list(NODES)})
    assert served(history, "n1", LONG_AFTER + 11 * S)


def test_availability_with_clients_cut_off() -> None:
    struck = {"nodes": list(REPLICAS[:2])}
    history = fault("cut-clients", 10, struck)
    at = LONG_AFTER + S
    assert not served(history, REPLICAS[0], at, level="one")
    assert served(history, REPLICAS[2], at, level="all")
    assert served(history, OTHERS[0], at, level="linearizable")
    moved = history + fault("cut-clients", 20, {"nodes": [OTHERS[0]]})
    assert served(moved, REPLICAS[0], at + 10 * S)
    assert not served(moved, OTHERS[0], at + 10 * S)
    assert served(history + fault("heal-clients", 20), REPLICAS[0], at + 10 * S, level="one")


def test_availability_after_failed_client_cut() -> None:
    history = fault("cut-clients", 10, {"nodes": ["n1"]}, error="no iptables")
    assert not served(history, "n3", LONG_AFTER + S, level="one")
    assert served(history + fault("heal-clients", 20), "n3", LONG_AFTER + 11 * S, level="one")


@pytest.mark.parametrize(
    ("f", "end"),
    [("packets", "packets-end"), ("disk-slow", "disk-mend"), ("member-wipe", "members-restore")],
)
def test_availability_until_degradation_is_healed(f: str, end: str) -> None:
    history = fault(f, 10, {"nodes": ["n1"]})
    assert not served(history, "n3", LONG_AFTER + S, level="one")
    assert not served(history + fault(end, 20, error="no"), "n3", LONG_AFTER + 11 * S, level="one")
    assert served(history + fault(end, 20), "n3", LONG_AFTER + 11 * S, level="one")


def test_availability_until_disk_is_healed() -> None:
    """Also if the node is started before the disk is healed."""
    history = fault("disk-full", 10, {"nodes": [REPLICAS[0]]}) + fault("start", 20, {"nodes": list(NODES)})
    at = LONG_AFTER + 11 * S
    assert not served(history, REPLICAS[0], at, level="one")
    assert not served(history, OTHERS[0], at, level="all")
    assert served(history, OTHERS[0], at, level="linearizable")
    assert served(history + fault("disk-mend", 30), REPLICAS[0], at + 10 * S, level="all")


@pytest.mark.parametrize("f", ["clock-bump", "strobe", "drift", "rot"])
def test_availability_with_harmless_faults(f: str) -> None:
    assert served(fault(f, 10), "n3", LONG_AFTER, level="one")


def test_availability_with_lost_copies() -> None:
    history = fault("rot", 10, {"nodes": ["n1"]})
    at = LONG_AFTER + S
    assert served(history, OTHERS[0], 9 * S, level="all")
    assert served(history, OTHERS[0], at, level="quorum")
    assert not served(history, OTHERS[0], at, level="all")
    assert not served(history, OTHERS[0], at, f="write", level="r=1,w=3")
    away = fault("kill", 5, {"nodes": [REPLICAS[0]]})
    assert served(away, OTHERS[0], at, level="quorum")
    assert not served(away + history, OTHERS[0], at, level="quorum")


def test_availability_with_damaged_files() -> None:
    struck = REPLICAS[0]
    history = fault("files-flip", 10, {"nodes": [struck]}) + fault("files-start", 20, {"nodes": list(NODES)})
    at = LONG_AFTER + 11 * S
    assert not served(history, struck, at, level="one")
    assert served(history, REPLICAS[1], at, level="quorum")
    assert not served(history, REPLICAS[1], at, level="all")
    assert served(history, OTHERS[0], at, level="linearizable")


def test_availability_after_snapshot_and_power() -> None:
    assert served(fault("files-snapshot", 10, {"nodes": ["n3"]}), "n3", LONG_AFTER + S, level="one")
    failed = fault("files-snapshot", 10, {"nodes": ["n3"]}, error="no room") + fault("files-start", 20)
    assert served(failed, "n3", LONG_AFTER + 11 * S, level="one")
    history = fault("power-off", 10, {"nodes": ["n3"]})
    assert not served(history, "n3", LONG_AFTER + S, level="one")
    assert served(history + fault("power-on", 20, {"nodes": list(NODES)}), "n3", LONG_AFTER + 11 * S)


@pytest.mark.parametrize("kind", ["stress-cpu", "stress-memory"])
def test_availability_under_stress(kind: str) -> None:
    history = fault(kind, 1, {"nodes": ["n1"]}) + fault("stress-end", 10)
    assert not served(history, REPLICAS[0], 5 * S)
    assert served(history, REPLICAS[0], LONG_AFTER + S // 2)


@pytest.mark.parametrize(("level", "owed"), [("r=1,w=3", False), ("r=3,w=1", False), ("one", True)])
def test_availability_of_read_then_write(level: str, owed: bool) -> None:
    history = fault("kill", 10, {"nodes": [REPLICAS[0]]})
    judge = should_serve(history, EVERY_FAULT, NODES, 5, PLACE, QueueWorkload(level, 60))
    invoke = Op(time=LONG_AFTER + S, process=NODES.index(OTHERS[0]), f="dequeue", key="r0")
    assert bool(judge(invoke, Op(time=invoke.time + 1, process=invoke.process, type="ok"))) == owed


@pytest.mark.parametrize(
    ("faults", "is_owed"),
    [
        (fault("clock-bump", 1), True),
        (fault("pause", 3, {"nodes": [OTHERS[0]]}), True),
        (fault("clock-bump", 1) + fault("pause", 3, {"nodes": [OTHERS[0]]}), False),
        (fault("clock-bump", 1) + fault("pause", 3, {"nodes": [OTHERS[0]]}) + fault("clock-reset", 5), True),
        (fault("pause", 3, {"nodes": [*OTHERS, REPLICAS[1]]}), False),
    ],
)
def test_locks_need_the_time(faults: list[Op], is_owed: bool) -> None:
    invoke = Op(time=LONG_AFTER, process=NODES.index(REPLICAS[0]), f="acquire", key="r0", value="0")
    refused = Op(time=LONG_AFTER + S, process=invoke.process, type="fail", f="acquire", key="r0")
    judge = should_serve([*faults, invoke], EVERY_FAULT, NODES, 5, PLACE, LockWorkload("linearizable"))
    assert bool(judge(invoke, refused)) == is_owed
    assert served(faults, REPLICAS[0], LONG_AFTER)
