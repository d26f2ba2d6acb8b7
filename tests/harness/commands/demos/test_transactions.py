"""`harness demo transactions`: its figures from small histories, and its claims."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.checkers.history import Op
from stormcellar.harness.commands.demos.table import Row
from stormcellar.harness.commands.demos.transactions import ACCOUNTS, Balances, Transfers, measure, next_step
from tests.harness.commands.demos.demo_runs import run_of

TRANSFER = {"id": 7, "from": "a", "to": "b", "amount": 5}
BALANCES = {f"account{number}": 20 for number in range(1, ACCOUNTS + 1)}
DOUBT = {"transaction": "n1/1/a", "coordinator": "n1", "keys": ["a", "b"], "age_ms": 700}


def row(way: Any, *operations: tuple[str, Any, str, Any]) -> Row:
    history = []
    for number, (f, asked, kind, answer) in enumerate(operations):
        second = number * 1_000_000_000
        history += [
            Op(time=second, process=0, type="invoke", f=f, value=asked),
            Op(time=second + 1_000_000, process=0, type=kind, f=f, value=answer, error=None),
        ]
    (found,) = measure({"way": way}, run_of(history, [Balances(accounts=ACCOUNTS)]))
    return found


def test_money_on_its_way_and_lost() -> None:
    found = row(
        "none",
        ("read", None, "ok", BALANCES),
        ("transfer", TRANSFER, "info", TRANSFER),
        ("read", None, "ok", {**BALANCES, "account1": 15}),
    )
    assert (found["missing"], found["intermediate"], found["reads"], found["unknown"]) == (5, 1, 2, 1)


def test_transactions_in_doubt() -> None:
    found = row(
        "two-phase", ("status", None, "ok", [DOUBT]), ("status", None, "ok", [{**DOUBT, "age_ms": 1700}])
    )
    assert (found["in_doubt"], found["in_doubt_s"], found["locked"]) == (1, 1.7, 2)


def test_saga_lasts_until_refund() -> None:
    refused = {**TRANSFER, "refused": True}
    found = row(
        "saga",
        ("transfer", TRANSFER, "ok", refused),
        ("refund", TRANSFER, "info", TRANSFER),
        ("refund", TRANSFER, "ok", refused),
    )
    assert (found["compensations"], found["failed_compensations"], found["in_doubt"]) == (1, 1, 1)
    assert found["in_doubt_s"] == 2.001


@pytest.mark.parametrize(
    ("f", "kind", "refused", "following"),
    [
        ("transfer", "ok", False, None),
        ("transfer", "ok", True, "refund"),
        ("transfer", "info", False, "transfer"),
        ("refund", "fail", False, "refund"),
        ("refund", "ok", True, None),
        ("read", "fail", False, None),
    ],
)
def test_next_step_of_saga(f: str, kind: Any, refused: bool, following: str | None) -> None:
    step = next_step(Op(f=f, value=TRANSFER), Op(type=kind, f=f, value={**TRANSFER, "refused": refused}))
    assert (step and step.f) == following


@pytest.mark.parametrize(
    ("f", "value", "keys"),
    [("read", None, ("a", "b", "c")), ("transfer", TRANSFER, ("a", "b")), ("status", None, ())],
)
def test_keys_decide_expected_availability(f: str, value: Any, keys: tuple[str, ...]) -> None:
    """During a partition a transfer cannot succeed if one of its accounts has no majority of replicas."""
    assert Transfers("consensus", ("a", "b", "c")).keys(Op(f=f, value=value)) == keys
