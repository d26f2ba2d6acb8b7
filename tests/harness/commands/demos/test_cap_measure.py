"""Figures of manual histories with one client per side; n1 is the majority."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.checkers.history import NEMESIS, Op, Type, pair
from stormcellar.harness.commands.demos.cap import measure
from stormcellar.harness.commands.demos.table import Row, served
from stormcellar.harness.core.interfaces.fault import RequestedFault
from tests.harness.commands.demos.demo_runs import run_of

Event = tuple[int | str, Type, str, Any]
MAJORITY, MINORITY, WATCH_MAJORITY, WATCH_MINORITY, COPIES = 0, 1, 2, 3, 4


def history(*parts: list[Event], nodes: tuple[str, ...] = ("n1", "n2")) -> list[Op]:
    """A history with one event per second."""
    events = [event for part in parts for event in part]
    return [
        Op(
            index=at,
            time=at * 1_000_000_000,
            process=process,
            type=type,
            f=f,
            key=None if f == "status" else "cart",
            value=value,
            node=nodes[process % len(nodes)] if isinstance(process, int) else None,
        )
        for at, (process, type, f, value) in enumerate(events)
    ]


def measured(*parts: list[Event], nodes: tuple[str, ...] = ("n1", "n2"), seed: int = 1) -> Row:
    """The last node is the minority with this seed."""
    run = run_of(history(*parts, *FINAL, nodes=nodes), requested=[PARTITION], nodes=nodes, seed=seed)
    (found,) = measure({}, run)
    return found


def add(process: int, item: int, *seen: int, outcome: Type = "ok") -> list[Event]:
    value = {"item": item, "after": {"items": list(seen)}}
    return [(process, "invoke", "add", value), (process, outcome, "add", value)]


def read(process: int, *items: int, values: int = 1) -> list[Event]:
    return [
        (process, "invoke", "read", None),
        (process, "ok", "read", {"items": list(items), "values": values}),
    ]


def refused(process: int) -> list[Event]:
    return [(process, "invoke", "read", None), (process, "fail", "read", None)]


def copies(*held: list[int]) -> list[Event]:
    shown = {f"n{number}": items for number, items in enumerate(held, 1)}
    return [(COPIES, "invoke", "copies", None), (COPIES, "ok", "copies", shown)]


def says(process: int, since: int | None) -> list[Event]:
    return [
        (process, "invoke", "status", None),
        (process, "ok", "status", {"partitioned_since": since}),
    ]


def nemesis(f: str, bit: bool = True) -> list[Event]:
    return [(NEMESIS, "info", f, None), (NEMESIS, "info", f, {"bit": bit, "detail": ""})]


PARTITION = RequestedFault("partition", frozenset({"partition"}), frozenset({"heal-partition"}))
CUT, HEALED = nemesis("partition"), nemesis("heal-partition")
FINAL = (nemesis("heal-partition"),)


def test_figures_by_side_and_phase() -> None:
    found = measured(
        read(MAJORITY), CUT, add(MAJORITY, 1), refused(MINORITY), refused(MINORITY), HEALED, read(MINORITY, 1)
    )
    assert {
        phase: [(sides[side].asked, sides[side].served) for side in ("majority", "minority")]
        for phase, sides in found["served"].items()
    } == {"before": [(1, 1), (0, 0)], "during": [(1, 1), (2, 0)], "after": [(0, 0), (1, 1)]}
    assert found["served"]["during"]["majority"].p99_ms == 1000
    assert found["served"]["during"]["minority"].p50_ms is None
    assert (found["cut_at_s"], found["healed_at_s"], found["bit"]) == (3, 11, True)


def test_operation_across_phases_is_not_counted() -> None:
    early, late = read(MAJORITY), read(MINORITY)
    found = measured(early[:1], CUT, early[1:], late[:1], HEALED, late[1:], refused(MAJORITY)[:1])
    assert [side.asked for sides in found["served"].values() for side in sides.values()] == [0] * 6


def test_final_reads_determine_lost_adds_only() -> None:
    found = measured(CUT, add(MAJORITY, 1), read(MAJORITY, 1), HEALED, HEALED, read(MINORITY))
    assert (found["counts"]["reads"], found["counts"]["stale_reads"], found["counts"]["lost"]) == (1, 0, 1)
    assert found["served"]["after"]["minority"].asked == 0
    assert (found["end_s"], found["strongest"]) == (8, "convergent")


def test_stale_reads_and_losses_by_side() -> None:
    found = measured(
        CUT,
        add(MAJORITY, 1),
        add(MINORITY, 2),
        read(MINORITY, 2, values=2),
        HEALED,
        read(MAJORITY, 1),
        copies([2], [2]),
    )
    larger, smaller = (found["counts_by_side"][side] for side in ("majority", "minority"))
    assert (larger["acknowledged"], larger["lost"], larger["stale_reads"]) == (1, 1, 1)
    assert (smaller["acknowledged"], smaller["lost"], smaller["bereft_reads"]) == (1, 0, 1)
    assert (smaller["sibling_reads"], larger["sibling_reads"]) == (1, 0)
    for name in ("acknowledged", "lost", "reads", "stale_reads", "bereft_reads"):
        assert larger[name] + smaller[name] == found["counts"][name]
    assert (found["strongest"], found["anomaly"]) == ("convergent", "lost update")
    assert sum(found["timeline"]["minority: lacks lost"]) == sum(found["timeline"]["majority: stale"]) == 1


def test_detection_waits_for_last_node() -> None:
    three = ("n1", "n2", "n3")
    events = [says(0, None), CUT, says(0, None), says(0, 1), says(2, 1), says(1, 1), HEALED, says(0, None)]
    events.append(read(0))
    found = measured(*events, nodes=three, seed=4)
    assert (found["cut_at_s"], found["detect_s"]) == (3, {"majority": 8, "minority": 6})
    assert sum(found["timeline"]["majority: partition seen"]) == 2


def test_detection_after_healing_does_not_count() -> None:
    found = measured(read(MINORITY), CUT, says(2, 1), HEALED, says(3, 1), says(3, None))
    assert found["detect_s"] == {"majority": 2, "minority": None}


def test_convergence_time_ignores_newer_adds() -> None:
    found = measured(
        CUT,
        add(MAJORITY, 1),
        HEALED,
        copies([1], [1]),
        copies([1], []),
        add(MINORITY, 2, 1),
        copies([1], [1, 2]),
        copies([1, 2], [1, 2]),
    )
    assert found["healed_at_s"] == 5
    assert found["converge_s"] == 8, "the last disagreement was before; what is newer does not count"


def test_different_copies_have_no_convergence_time() -> None:
    found = measured(CUT, add(MAJORITY, 1), HEALED, copies([1], [1]), copies([1], []))
    assert (found["converge_s"], found["strongest"]) == (None, "none")
    newer = measured(
        CUT, add(MAJORITY, 1), HEALED, copies([1], [1]), add(MAJORITY, 2, 1), copies([1, 2], [1])
    )
    assert (newer["converge_s"], newer["strongest"]) == (None, "none")


@pytest.mark.parametrize(
    ("shown", "strongest", "anomaly"),
    [
        (read(MAJORITY, 1), "linearizable", ""),
        (read(MINORITY), "sessions", "stale read"),
        (read(MAJORITY), "eventual", "own write not read"),
        ([*read(MINORITY, 1), *read(MINORITY)], "eventual", "non-monotonic read"),
        ([*add(MAJORITY, 2, 1), *read(MINORITY, 2)], "eventual", "cart out of order"),
        (read(MINORITY, 7), "convergent", "phantom read"),
    ],
)
def test_strongest_level_and_worst_anomaly(shown: list[Event], strongest: str, anomaly: str) -> None:
    held = [1, 2] if any(f == "add" for _, _, f, _ in shown) else [1]
    found = measured(CUT, add(MAJORITY, 1), shown, HEALED, copies(held, held))
    assert (found["strongest"], found["anomaly"]) == (strongest, anomaly)


def test_side_without_operations_has_no_percentage() -> None:
    found = measured(CUT, refused(MINORITY), HEALED)
    assert {side: each.percent for side, each in found["served"]["during"].items()} == {
        "majority": "-",
        "minority": "0%",
    }
    assert found["counts"]["reads"] == 0


def test_latencies_of_served_operations() -> None:
    found = served(pair(history(read(0), refused(0), read(1)[:1])))
    assert (found.asked, found.served, found.p50_ms) == (3, 1, 1000)
    assert found.fraction == pytest.approx(1 / 3)
    assert served([]).fraction == 0
