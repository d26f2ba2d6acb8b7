"""Anomalies in words."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import Op, OpPair
from stormcellar.checkers.transactions.anomaly import Anomaly, Dependency
from stormcellar.checkers.transactions.explain import evidence, sentences
from stormcellar.checkers.transactions.models import ANOMALIES

MS = 1_000_000


def txn(process: int, start: int, end: int, *accesses: list[Any], node: str = "n1") -> OpPair:
    """Its events are at the positions `start` and `end`, and as many milliseconds."""
    invoke = Op(time=start * MS, process=process, f="txn", value=list(accesses), node=node)
    done = Op(time=end * MS, process=process, type="ok", f="txn", value=list(accesses), node=node)
    return OpPair(invoke, done, start, end)


READER = txn(1, 0, 30, ["r", "x", [1, 2]], ["append", "y", 5])
WRITER = txn(2, 10, 20, ["append", "x", 6], ["append", "y", 3], node="n2")
LATER = txn(3, 40, 50, ["r", "x", [1, 2, 6]])

MISSED = Dependency(READER, WRITER, "rw", "x", 2, 6)


def test_sentences_of_missed_append() -> None:
    overwritten = Dependency(WRITER, READER, "ww", "y", 3, 5)
    assert sentences(Anomaly("G-single", (overwritten, MISSED))) == [
        "T1 did not see T2's append of 6 to x, so T1 came first",
        "but T2 appended 3 to y before T1's 5, so T2 came first: a contradiction",
        "  T1: process 1 at n1 (0.000 s to 0.030 s): r x [1 2], append y 5",
        "  T2: process 2 at n2 (0.010 s to 0.020 s): append x 6, append y 3",
    ]


def test_sentences_end_with_time() -> None:
    stale = txn(1, 30, 40, ["r", "x", [1, 2]])
    cycle = (Dependency(WRITER, stale, "realtime"), Dependency(stale, WRITER, "rw", "x", 2, 6))
    assert sentences(Anomaly("G-single-realtime", cycle))[:2] == [
        "T1 did not see T2's append of 6 to x, so T1 came first",
        "but T2 ended 10 ms before T1 began: a contradiction",
    ]


def test_order_that_no_read_shows() -> None:
    """Lost or later: the append may not be called later only."""
    earlier = txn(1, 0, 5, ["append", "x", 1])
    unseen = Dependency(WRITER, earlier, "ww", "x", 6, 1, is_unseen=True)
    cycle = (unseen, Dependency(earlier, WRITER, "realtime"))
    assert sentences(Anomaly("G0-realtime", cycle))[:2] == [
        "no read shows T2's append of 1 to x, so it is lost or T1 came first",
        "but T2 ended 5 ms before T1 began: a contradiction",
    ]


@pytest.mark.parametrize(("readers", "told"), [((READER,), "no later read"), ((LATER, READER), "read by T2")])
def test_sentence_of_lost_append(readers: tuple[OpPair, ...], told: str) -> None:
    lost = sentences(Anomaly("lost-write", (), (WRITER, *readers), "x", 6))
    assert lost[0].startswith("T1's append of 6 to x was acknowledged at 0.0 s")
    assert told in lost[0]


def test_sentences_name_the_witness() -> None:
    one, two = txn(1, 0, 30, ["w", "x", 1]), txn(2, 10, 20, ["w", "x", 2])
    cycle = (Dependency(one, two, "ww", "x", 1, 2, via=LATER), Dependency(two, one, "ww", "x", 2, 1))
    told = sentences(Anomaly("G0", cycle))
    assert "T3" in told[0]
    assert len(told) == 5


@pytest.mark.parametrize("name", ANOMALIES)
def test_sentences_for_every_anomaly(name: str) -> None:
    told = sentences(Anomaly(name, (), (READER, WRITER), "x", (1, 2, 2), (1, 3)))
    assert "T1" in told[0]
    assert len(told) == 3


def test_sentences_of_long_cycle() -> None:
    many = [txn(i, 2 * i, 2 * i + 1, ["append", "x", i]) for i in range(300)]
    cycle = [Dependency(many[i - 1], many[i], "ww", "x", i - 1, i) for i in range(300)]
    told = sentences(Anomaly("G0", tuple(cycle)))
    assert len(told) < 30
    assert any("289" in each for each in told)


def test_long_values_are_shortened() -> None:
    reader = txn(1, 0, 30, ["r", "x", list(range(500))], *(["r", key, [1]] for key in range(90)))
    told = sentences(Anomaly("unwritten", (), (reader,), "x", 499))
    assert max(map(len, told)) <= 130


def test_evidence_names_transactions() -> None:
    found = evidence(Anomaly("G-single", (MISSED, Dependency(WRITER, READER, "ww", "y", 3, 5))))
    assert [each["transaction"] for each in found["operations"]] == ["T1", "T2"]
    assert [(each["tail"], each["label"], each["head"]) for each in found["cycle"]] == [
        ("T1", "rw", "T2"),
        ("T2", "ww", "T1"),
    ]


@pytest.mark.parametrize(
    ("accesses", "value", "expected", "told"),
    [
        ([["append", "x", 3], ["r", "x", [1]]], (1,), (3,), "appended 3"),
        ([["r", "x", [1]], ["r", "x", [1, 2]]], (1, 2), (1,), "found [1]"),
        ([["w", "x", 3], ["r", "x", 1]], 1, 3, "written 3"),
        ([["r", "x", 1], ["w", "x", 1]], 1, None, "later"),
    ],
)
def test_internal_contradiction(accesses: list[Any], value: Any, expected: Any, told: str) -> None:
    found = sentences(Anomaly("internal", (), (txn(1, 0, 9, *accesses),), "x", value, expected))
    assert told in found[0]


@pytest.mark.parametrize(("outcome", "told"), [("fail", "failed"), ("info", "appended 1 before 2")])
def test_read_of_aborted_transaction(outcome: Any, told: str) -> None:
    writer = txn(1, 0, 9, ["append", "x", 1], ["append", "x", 2])
    assert writer.completion is not None
    writer = writer._replace(completion=replace(writer.completion, type=outcome))
    anomaly = Anomaly("G1a", (), (txn(2, 1, 8, ["r", "x", [2]]), writer), "x", (2,))
    assert told in sentences(anomaly)[0]
