"""Transactions over registers whose versions have positions in the database's commit order."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import HistoryError, Op, OpPair, pair
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.transactions.models import MODELS, forbidding
from stormcellar.checkers.transactions.registers import infer
from stormcellar.checkers.verdict import Status
from tests.support.isolation.brute_force import satisfied
from tests.support.isolation.small_histories import small_history

FIRST = [["w", "x", 1]]
SECOND = [["w", "x", 2]]


def done(*transactions: tuple[Any, Any], overlap: bool = False) -> list[Op]:
    """Transactions with their positions, each by a client of its own."""
    begun = [Op(process=number, f="txn", value=value) for number, (value, _) in enumerate(transactions)]
    ended = [
        replace(each, type="ok", position=position)
        for each, (_, position) in zip(begun, transactions, strict=True)
    ]
    if overlap:
        return [*begun, *ended]
    return [event for both in zip(begun, ended, strict=True) for event in both]


def with_positions(history: list[Op], rng: Random) -> list[Op]:
    """Positions mostly follow the ends of the transactions. Those without an answer have none of their own,
    but readers know that of the version."""
    operations = pair(history)
    moments = {
        each.start: (each.end or 0) + rng.choice((0, 0, 0, 3, 8)) * rng.random() for each in operations
    }
    places = {start: place for place, start in enumerate(sorted(moments, key=moments.__getitem__))}
    writers = {
        (key, value): places[each.start]
        for each in operations
        for verb, key, value in each.value
        if verb != "r" and each.outcome != "fail"
    }
    events = list(history)
    for each in operations:
        if each.outcome == "ok" and each.end is not None:
            events[each.end] = replace(events[each.end], position=_positions(each, places, writers))
    return events


def _positions(operation: OpPair, places: dict[int, int], writers: dict[Any, int]) -> list[int | None]:
    found, known = [], set[str]()
    for verb, key, value in operation.value:
        own = places[operation.start]
        found.append(own if verb != "r" else None if key in known else writers.get((key, value)))
        known.add(key)
    return found


@pytest.mark.slow
def test_positions_agree_with_brute_force() -> None:
    undecided = judged = 0
    for seed in range(1, 4_000, 2):
        history = small_history(seed)
        if any(isinstance(value, list) for op in history for _, _, value in op.value):
            continue  # lists that nobody wrote
        history = with_positions(history, Random(seed))
        operations = pair(history)
        found = infer(operations)
        broken = {model for each in found.anomalies for model in forbidding(each.name)}
        unknown = set(found.undecided) - broken
        assert set(MODELS.values()) - broken - unknown == satisfied(operations) - unknown, seed
        undecided += bool(unknown)
        judged += 1
    assert undecided < 0.02 * judged


def test_position_shows_stale_read() -> None:
    reads = [[["r", "x", 2]], [["r", "x", 1]]]
    plain = done((FIRST, None), (SECOND, None), *((each, None) for each in reads), overlap=True)
    assert Transactions("strong-session-serializable").check(plain).status is Status.VALID
    skew = [([["r", "x", 1], ["r", "y", 2]], None), ([["w", "x", 2], ["w", "y", 2]], 7), ([["w", "x", 1]], 5)]
    verdict = Transactions("serializable").check(done(*skew, overlap=True))
    assert verdict.status is Status.INVALID
    assert verdict.details["anomaly"] == "fractured-read"
    assert [each["by_position"] for each in verdict.details["cycle"]] == [True, False]


def test_position_against_real_time() -> None:
    verdict = Transactions("strict-serializable").check(
        done((FIRST, 2), (SECOND, 1), ([["r", "x", 1]], None))
    )
    assert verdict.details["anomaly"] == "G0-realtime"
    assert "strong-session-serializable" in verdict.details["holds"]


@pytest.mark.parametrize(
    "transactions",
    [
        [(FIRST, 5), ([["r", "x", 1], ["w", "x", 2]], 3)],
        [(FIRST, 5), ([["r", "x", 1]], [6])],
    ],
)
def test_reads_that_contradict_positions(transactions: list[Any]) -> None:
    verdict = Transactions("read-committed").check(done(*transactions))
    assert verdict.status is Status.INVALID
    assert verdict.details["anomaly"] == "contradicted-order"
    assert len(verdict.details["operations"]) == 2


def test_equal_positions_leave_order_open() -> None:
    reads = [([["r", "x", 1]], None), ([["r", "x", 2]], None)]
    verdict = Transactions("strict-serializable").check(done((FIRST, 4), (SECOND, 4), *reads, overlap=True))
    assert verdict.status is Status.VALID


@pytest.mark.parametrize("positions", [("1700000000.0000000001", "1700000000.0000000002"), (1.5, 2)])
def test_positions_as_text_and_numbers(positions: tuple[Any, Any]) -> None:
    late = ([["r", "x", 1]], None)
    for order, status in ((positions, Status.INVALID), (positions[::-1], Status.VALID)):
        transactions = [(value, place) for value, place in zip((FIRST, SECOND), order, strict=True)]
        history = done(*transactions, overlap=True) + done((None, None), (None, None), late)[4:]
        assert Transactions("strict-serializable").check(history).status is status


@pytest.mark.parametrize("position", [True, "late", float("nan"), [1, 2], {"at": 1}, ["sNaN"]])
def test_malformed_position(position: Any) -> None:
    with pytest.raises(HistoryError, match=r"event 1: .*position"):
        Transactions().check(done((FIRST, position)))
