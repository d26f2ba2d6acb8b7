"""Long histories of registers are decided, with and without times."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.transactions import registers
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.transactions.order_solver import OrderSolver
from stormcellar.checkers.transactions.registers_reads import Registers
from stormcellar.checkers.verdict import Status

Accesses = list[list[Any]]

SIZE = 3_000
CLIENTS = 12
WRONG: dict[str, tuple[Accesses, Accesses]] = {
    "": ([], []),
    "unwritten": ([["r", "a", 7]], []),
    "fractured-read": ([["w", "a", 1], ["w", "b", 1]], [["r", "b", None], ["r", "a", 1]]),
    "lost-update": ([["r", "a", None], ["w", "a", 1]], [["r", "a", None], ["w", "a", 2]]),
    "G2-item": ([["r", "a", None], ["w", "b", 1]], [["r", "b", None], ["w", "a", 1]]),
}
"""By anomaly, what two transactions add that run at the same time."""


def long_history(wrong: str, has_times: bool) -> list[Op]:
    """Transactions of a database that runs them one by one, each at some time between its begin and its end.
    Without times, those of each client follow each other."""
    rng = Random(5)
    values: dict[int, int] = {}
    recorded: list[tuple[float, Op]] = []
    free = [0.0] * CLIENTS
    for number in range(SIZE):
        client = number % CLIENTS if number // CLIENTS == SIZE // CLIENTS // 2 else rng.randrange(CLIENTS)
        accesses: Accesses = []
        for key in rng.sample(range(30), 3):
            if rng.random() < 0.5:
                accesses.append(["r", key, values.get(key)])
            else:
                values[key] = number
                accesses.append(["w", key, number])
        if number // CLIENTS == SIZE // CLIENTS // 2 and client < 2:
            accesses += WRONG[wrong][client]
        asked = [[verb, key, None if verb == "r" else value] for verb, key, value in accesses]
        begin = max(free[client], number - rng.random() * CLIENTS)
        free[client] = number + rng.random()
        recorded.append((begin, Op(process=client, f="txn", value=asked)))
        recorded.append((free[client], Op(process=client, type="ok", f="txn", value=accesses)))
    if has_times:
        return [op for _, op in sorted(recorded, key=lambda each: each[0])]
    return [op for _, op in sorted(recorded, key=lambda each: each[1].process)]


@pytest.mark.slow
@pytest.mark.parametrize("has_times", [True, False], ids=["times", ""])
@pytest.mark.parametrize("wrong", WRONG)
def test_long_history_is_decided(wrong: str, has_times: bool) -> None:
    expect = "strict-serializable" if has_times else "strong-session-serializable"
    verdict = Transactions(expect, has_times).check(long_history(wrong, has_times))
    assert verdict.status is (Status.INVALID if wrong else Status.VALID)
    assert verdict.details["anomalies"] == ({wrong: 1} if wrong else {})
    assert len(verdict.details.get("operations", [])) <= 4


@pytest.mark.slow
@pytest.mark.parametrize(("wrong", "searches"), [("", 1), ("fractured-read", 1), ("G2-item", 2)])
def test_whole_history_searched_once(wrong: str, searches: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The few transactions that no order explains show which weaker models need no search."""
    sizes = []

    class Counted(OrderSolver):
        def __init__(self, part: Registers, *args: Any) -> None:
            sizes.append(len(part.operations))
            super().__init__(part, *args)

    monkeypatch.setattr(registers, "OrderSolver", Counted)
    Transactions().check(long_history(wrong, True))
    assert sizes.count(SIZE) == searches


@pytest.mark.slow
@pytest.mark.parametrize("expect", ["snapshot-isolation", "strong-snapshot-isolation"])
def test_write_skew_under_snapshot_isolation(expect: str) -> None:
    verdict = Transactions(expect).check(long_history("G2-item", True))
    assert verdict.status is Status.VALID
    assert verdict.details["holds"] == ["strong-snapshot-isolation"]
