"""`harness demo cap`: its claims, conclusion and timeline, from simulated runs."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from stormcellar.checkers.formats import read_history
from stormcellar.checkers.history import pair
from stormcellar.harness import cli
from stormcellar.harness.commands.demos.cap import CARTS, COLUMNS, carts_of
from stormcellar.harness.commands.demos.table import Row, Served
from stormcellar.harness.core.plan.plan import node_names
from stormcellar.store.core.ownership.layout import Placement, first_layout
from tests.harness.commands.demos.demo_runs import Recorded

FORWARDED = {"one-siblings": "one, siblings", "one-set": "one, set (CRDT)"}
"""The parts and settings in which one replica applies an edit."""


@pytest.fixture
def found(recorded: Callable[[str], Recorded]) -> dict[str, Row]:
    return {one["setting"]: one for one in recorded("cap").rows}


@pytest.mark.slow
@pytest.mark.parametrize("part", FORWARDED)
def test_edits_fail_only_until_detection(recorded, found, part) -> None:
    """An edit that was forwarded across the new partition is not retried, or it could happen twice."""
    row = found[FORWARDED[part]]
    operations = [
        op for op in pair(read_history(recorded("cap").run_dir(part).history)) if op.f in ("read", "add")
    ]
    detected_s = row["cut_at_s"] + row["detect_s"]["minority"]
    failed = [op for op in operations if op.node in row["minority"] and op.outcome != "ok"]
    assert [op for op in failed if op.f == "read" or op.invoke.time / 1e9 > detected_s] == []
    assert row["served"]["during"]["minority"].fraction > 0.95


@pytest.mark.slow
def test_settings_choose_consistency_or_availability(found: dict[str, Row]) -> None:
    for name, row in found.items():
        minority = row["served"]["during"]["minority"]
        if name not in FORWARDED.values():
            assert minority.fraction == (0 if name in ("linearizable", "quorum") else 1), name
        assert minority.asked > 10
    assert found["linearizable"]["strongest"] == "linearizable"
    assert found["one, lww"]["anomaly"] == "lost update"
    assert found["one, siblings"]["counts"]["sibling_reads"] > 0
    assert found["one, set (CRDT)"]["counts"]["lost"] == 0


@pytest.mark.slow
def test_compare_runs_of_two_settings(
    recorded: Callable[[str], Recorded], capsys: pytest.CaptureFixture[str]
) -> None:
    a, b = (str(recorded("cap").run_dir(part).path) for part in ("quorum", "one-lww"))
    assert cli.main(["compare", a, b]) == 0
    assert "demo: 'cap/quorum' in A, 'cap/one-lww' in B" in capsys.readouterr().out


@pytest.mark.slow
def test_timeline_shows_refusals_during_partition(found: dict[str, Row]) -> None:
    row = found["linearizable"]
    refused = [at for at, count in enumerate(row["timeline"]["minority: refused"]) if count]
    assert len(refused) > 5
    assert all(row["cut_at_s"] - 1 < at * row["end_s"] / COLUMNS < row["healed_at_s"] + 1 for at in refused)
    assert row["timeline"]["minority: served"][refused[1] : refused[-1]].count(0) > 15
    assert "majority: refused" not in row["timeline"]


def test_percentage_is_not_rounded_to_extremes() -> None:
    assert [
        Served(asked, served, None, None).percent
        for served, asked in ((0, 0), (0, 9), (9, 9), (9999, 10000), (1, 10000), (1, 2))
    ] == [
        "-",
        "0%",
        "100%",
        "99.9%",
        "0.1%",
        "50.0%",
    ]


def test_carts_have_one_minority_copy() -> None:
    nodes = node_names(5)
    place = Placement(first_layout(nodes, 3))
    for way in ("cas", "siblings"):
        keys = carts_of(way, nodes, ("n2", "n4"))
        assert len(set(keys)) == CARTS
        assert all(len({"n2", "n4"}.intersection(place.replicas(key)[0])) == 1 for key in keys)
