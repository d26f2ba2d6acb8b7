"""The brute force over commit orders, on the literature's examples."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.transactions.models import MODELS, REAL_TIME, IsolationModel
from tests.support.isolation.brute_force import satisfied
from tests.support.isolation.small_histories import small_history
from tests.transactions_campaign import compare

LOST_UPDATE = [[["r", "x", []], ["append", "x", 1]], [["r", "x", []], ["append", "x", 2]]]
WRITE_SKEW = [[["r", "x", []], ["append", "y", 1]], [["r", "y", []], ["append", "x", 1]]]
WRITES = [[["append", "x", 1]], [["append", "y", 1]]]
LONG_FORK = [*WRITES, [["r", "x", [1]], ["r", "y", []]], [["r", "x", []], ["r", "y", [1]]]]
BOTH = [["append", "x", 1], ["append", "y", 1]]
FRACTURED = [BOTH, [["r", "x", [1]], ["r", "y", []]]]
UNCAUSAL = [
    [["append", "x", 1]],
    [["r", "x", [1]], ["append", "y", 1]],
    [["r", "y", [1]], ["r", "x", []]],
]
CIRCULAR = [[["append", "x", 1], ["r", "y", [1]]], [["append", "y", 1], ["r", "x", [1]]]]
DIRTY_WRITES = [
    BOTH,
    [["append", "x", 2], ["append", "y", 2]],
    [["r", "x", [1, 2]]],
    [["r", "y", [2, 1]]],
]
INTERMEDIATE = [[["append", "x", 1], ["append", "x", 2]], [["r", "x", [1]]]]
ORPHAN = [[["r", "x", [1]]]]


@pytest.mark.parametrize(
    ("transactions", "strongest"),
    [
        ([BOTH, [["r", "x", [1]], ["r", "y", [1]]]], {"serializable", "repeatable-read"}),
        (WRITE_SKEW, {"snapshot-isolation"}),
        (LONG_FORK, {"parallel-snapshot-isolation"}),
        (LOST_UPDATE, {"causal"}),
        (UNCAUSAL, {"read-atomic"}),
        (FRACTURED, {"read-committed"}),
        (CIRCULAR, {"read-uncommitted"}),
        (INTERMEDIATE, {"read-uncommitted"}),
        (DIRTY_WRITES, set()),
        (ORPHAN, set()),
    ],
)
def test_brute_force_on_known_anomalies(transactions: list[Any], strongest: set[str]) -> None:
    """All are concurrent, so that no order but that of the dependencies matters."""
    begun = [Op(process=number, f="txn", value=value) for number, value in enumerate(transactions)]
    ended = [Op(process=each.process, type="ok", f="txn", value=each.value) for each in begun]
    bases = {model.base for model in satisfied(pair([*begun, *ended]))}
    strong = [IsolationModel(base, REAL_TIME) for base in strongest]
    assert bases == {each.base for each in MODELS.values() if any(one.implies(each) for one in strong)}


def test_brute_force_keeps_hierarchy() -> None:
    """A model that holds implies all the weaker ones."""
    for seed in range(500):
        held = satisfied(pair(small_history(seed)))
        for model in held:
            assert all(weaker in held for weaker in MODELS.values() if model.implies(weaker)), seed


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, 1_250])
def test_checker_agrees_with_brute_force(first: int) -> None:
    _, disagreements = compare(range(first, first + 1_250))
    assert not disagreements
