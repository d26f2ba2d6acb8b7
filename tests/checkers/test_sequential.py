"""Sequential consistency: known litmus tests, correct stores, the budget."""

from __future__ import annotations

from random import Random
from typing import Any, Final

import pytest

from stormcellar.checkers.causal.order import OrderOf
from stormcellar.checkers.history import Op
from stormcellar.checkers.reads_from import ReadsFrom
from stormcellar.checkers.sequential import Sequential
from stormcellar.checkers.transactions.dynamic_order import TooLong
from stormcellar.checkers.transactions.order_solver import OrderSolver
from stormcellar.checkers.verdict import Status
from tests.support.histories import history
from tests.support.replicas import recorded


def litmus(*sessions: str) -> list[Op]:
    """Sessions are strings such as "wx1 ry0" (0: the initial value; a dot: nothing). The n-th operations of
    all sessions are concurrent."""
    words = [session.split() for session in sessions]
    events: list[Op] = []
    for turn in range(max(map(len, words))):
        asked = [
            (process, each[turn])
            for process, each in enumerate(words)
            if turn < len(each) and each[turn] != "."
        ]
        for kind in ("invoke", "ok"):
            for process, word in asked:
                value = int(word[2:]) or None
                f = "read" if word[0] == "r" else "write"
                told = None if f == "read" and kind == "invoke" else value
                events.append(Op(len(events), len(events), process, kind, f, word[1], told))  # type: ignore[arg-type]
    return events


@pytest.mark.parametrize(
    ("sessions", "status"),
    [
        (["wx1 ry0", "wy1 rx0"], Status.INVALID),  # store buffering (Dekker)
        (["wx1 wy1", ". . ry1 rx0"], Status.INVALID),  # message passing
        (["wx1", "wy1", "rx1 ry0", "ry1 rx0"], Status.INVALID),  # independent reads of independent writes
        (["wx1 wx2", ". . rx2 rx1"], Status.INVALID),
        (["wx1 wy1", ". . ry1 rx1"], Status.VALID),
        (["wx1 rx1", "rx0 rx0 rx1"], Status.VALID),  # stale, but in order
        (["wx1 ry1", "wy1 rx1"], Status.VALID),
    ],
)
def test_sequential_consistency_litmus_tests(sessions: list[str], status: Status) -> None:
    verdict = Sequential().check(litmus(*sessions))
    assert verdict.status is status
    if status is Status.INVALID:
        assert 2 <= len(verdict.details["operations"]) <= 6


def test_search_counterexample_is_minimal() -> None:
    noise = ["wz7 rz7 wz8", "rz7 wa3 ra3"]
    verdict = Sequential().check(litmus("wx1 ry0", "wy1 rx0", *noise))
    assert verdict.status is Status.INVALID
    assert verdict.details["decided_by"] == "search"
    assert verdict.details["minimal"]
    assert {op["key"] for op in verdict.details["operations"]} == {"x", "y"}
    assert len(verdict.details["operations"]) == 4
    missed = [each for each in verdict.details["explanation"] if "which did not see" in each]
    assert len(missed) == 2


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_lagging_copies_of_one_log(seed: int) -> None:
    events = recorded(Random(seed), "sequential", 2_000, 8, 10, 0.02)
    verdict = Sequential().check(events)
    assert verdict.status is Status.VALID
    assert verdict.details["decided_by"] == "search"


@pytest.mark.parametrize("seed", range(5))
def test_copies_without_common_log(seed: int) -> None:
    assert Sequential().check(recorded(Random(seed), "causal", 200, 6, 10)).status is Status.INVALID


def give_up(solver: OrderSolver) -> None:
    raise TooLong


def test_search_beyond_its_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    events = recorded(Random(7), "causal", 60, 8, 12)
    whole = Sequential().check(events)
    assert whole.status is Status.INVALID
    assert whole.details["decided_by"] == "search"
    monkeypatch.setattr(OrderSolver, "run", give_up)
    verdict = Sequential(steps=1).check(events)
    assert verdict.status is Status.UNKNOWN
    assert "the budget of" in verdict.summary
    with pytest.raises(ValueError, match="above 0"):
        Sequential(steps=0)


def test_reason_names_order_of_writes() -> None:
    """Only the order of real time contradicts the reads."""
    events = litmus("wx1", ". wy2", ". . ry2", ". . . rx0", ". . ry2 rx0")
    assert Sequential().check(events).status is Status.VALID
    verdict = Sequential(ordered=True).check(events)
    assert verdict.status is Status.INVALID
    assert any("took effect before" in each for each in verdict.details["explanation"])


def test_sequential_history_without_reads() -> None:
    assert Sequential().check(litmus("wx1 wy1", "wy2")).status is Status.VACUOUS


MANY: Final = " ".join(
    [f"{each}(w {each})w" for each in range(2, 10)] + [f"{each}(r {each})r" for each in range(2, 10)]
)
"""Eight deletes, and eight reads any of which may have seen any of these: too many ways to try."""


def test_violation_in_one_relation_is_undecided() -> None:
    assert Sequential().check(history(MANY)).status is Status.VALID
    verdict = Sequential().check(history(f"{MANY} 0(w1 0)w1 0(w 0)w 0(w2 0)w2 0(r 0)r"))
    assert verdict.status is Status.UNKNOWN
    assert "may have returned one of several writes" in verdict.summary


class Tiring(Sequential):
    """A checker with a budget for a single relation."""

    calls: int = 0

    def _try(self, relation: ReadsFrom, spent: int, order_of: OrderOf) -> Any:
        self.calls += 1
        if self.calls == 1:
            self.certain: Any = super()._try(relation, spent, order_of)
            return self.certain
        return (
            super()._try(relation, spent, order_of)
            if self.calls == 2
            else self.certain._replace(status=Status.UNKNOWN)
        )


def test_undecided_relation_is_unknown() -> None:
    """The null was the initial value or the delete's; both are violations."""
    events = history("0(w1 0)w1 0(w 0)w 0(w2 0)w2 0(r 0)r")
    assert Sequential().check(events).status is Status.INVALID
    assert Tiring().check(events).status is Status.UNKNOWN
