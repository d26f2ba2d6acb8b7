"""`harness demo services`: its checker with small ledgers, and its repeatable steps."""

from __future__ import annotations

import asyncio
import sqlite3
from typing import Any

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status
from stormcellar.harness.commands.demos.services import Ledgers
from stormcellar.harness.commands.demos.shop import partial_failures, parts
from stormcellar.harness.commands.demos.shop.partial_failures import RepeatableStep

ORDER = {"id": 7, "item": "lamp", "price": 20}
SOLD: dict[str, list[Any]] = {"stock": [[7, "lamp", 1]], "payments": [[7, 20]], "shipments": [[7]]}


def defects(outcome: str, **tables: list[Any]) -> set[str]:
    history = [
        Op(f="order", process=0, value=ORDER),
        Op(f="order", process=0, type=outcome, value=ORDER),
        Op(f="read", process=0),
        Op(f="read", process=0, type="ok", value={**SOLD, **tables}),
    ]
    verdict = Ledgers().check(history)
    found = {name for name, orders in verdict.details.items() if orders}
    assert (verdict.status is Status.INVALID) == bool(found)
    return found


@pytest.mark.parametrize(
    ("outcome", "tables", "found"),
    [
        ("ok", {}, set()),
        ("info", {"payments": [], "shipments": []}, set()),
        ("fail", {"payments": [[7, 20], [7, -20]], "shipments": []}, set()),
        ("ok", {"payments": [[7, 20], [7, 20]]}, {"paid_twice", "unsettled"}),
        ("info", {"shipments": []}, {"unsettled"}),
        ("info", {"payments": []}, {"unsettled"}),
        ("ok", {"payments": [], "shipments": []}, {"misreported"}),
        ("fail", {}, {"misreported"}),
        ("ok", {"stock": [[7, "lamp", parts.PIECES["lamp"] + 1]]}, {"oversold"}),
    ],
)
def test_defects_of_ledgers(outcome: str, tables: dict[str, list[Any]], found: set[str]) -> None:
    assert defects(outcome, **tables) == found


@pytest.mark.parametrize(
    ("requests", "amounts"),
    [("do do", [20]), ("do undo undo", [20, -20]), ("undo do", []), ("do undo do", [20, -20])],
)
def test_repeated_and_late_requests(requests: str, amounts: list[int]) -> None:
    db = sqlite3.connect(":memory:")
    db.executescript(parts.TABLES + partial_failures.TABLES)
    step = RepeatableStep(db, parts.charge, parts.refund)
    for request in requests.split():
        asyncio.run(getattr(step, request)(ORDER))
    assert [amount for (amount,) in db.execute("SELECT amount FROM payments")] == amounts
