"""`harness demo quorum`: its figures from small histories, and its claims."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.checkers.convergence import Convergence
from stormcellar.checkers.history import Op, Type
from stormcellar.harness.commands.demos.quorum import measure
from stormcellar.harness.commands.demos.table import Row
from stormcellar.harness.core.interfaces.fault import RequestedFault
from tests.harness.commands.demos.demo_runs import run_of

REQUESTED = (RequestedFault("kill", frozenset({"kill"}), frozenset({"start"})),)
Event = tuple[int | str, Type, str, Any]


def row(*parts: list[Event]) -> Row:
    events = [event for part in parts for event in part]
    history = [
        Op(index=at, time=at * 1_000_000, process=process, type=type, f=f, key="k", value=value)
        for at, (process, type, f, value) in enumerate(events)
    ]
    (found,) = measure({}, run_of(history, [Convergence()], REQUESTED, faults=("kill",)))
    return found


def nemesis(f: str, bit: bool) -> list[Event]:
    return [("nemesis", "info", f, None), ("nemesis", "info", f, {"bit": bit, "detail": ""})]


def write(process: int, value: int, outcome: Type = "ok") -> list[Event]:
    return [(process, "invoke", "write", value), (process, outcome, "write", value)]


def read(process: int, value: int | None) -> list[Event]:
    return [(process, "invoke", "read", None), (process, "ok", "read", value)]


def copies(**held: int | None) -> list[Event]:
    return [(9, "invoke", "copies", None), (9, "ok", "copies", held)]


def test_read_of_last_write() -> None:
    found = row(write(0, 1), read(1, 1), write(0, 2), read(1, 2), copies(a=2, b=2))
    assert (found["stale"], found["took_back"], found["lost"], found["surfaced"]) == (0, 0, 0, 0)
    assert (found["acknowledged"], found["equal"], found["linearizable"]) == (2, True, True)
    assert (found["reads"].asked, found["writes"].served, found["reads"].p50_ms) == (2, 2, 1.0)


@pytest.mark.parametrize("value", [None, 1])
def test_read_of_overwritten_value_is_stale(value: int | None) -> None:
    found = row(write(0, 1), write(0, 2), read(1, value))
    assert (found["stale"], found["linearizable"]) == (1, False)


def test_concurrent_writes_have_any_order() -> None:
    a, b = write(0, 1), write(1, 2)
    assert row([a[0], b[0], a[1], b[1]], read(2, 1), copies(a=1))["stale"] == 0


def test_failed_write_surfaces_and_is_reverted() -> None:
    found = row(write(0, 1), write(1, 2, "info"), read(2, 2), read(3, 1), copies(a=1))
    assert (found["surfaced"], found["took_back"], found["stale"], found["lost"]) == (1, 1, 0, 0)
    assert found["linearizable"] is False


def test_pending_write_is_reverted() -> None:
    begun, done = write(1, 2)
    found = row(write(0, 1), [begun], read(2, 2), read(3, 1), [done])
    assert (found["surfaced"], found["took_back"], found["stale"]) == (0, 1, 0)


def test_concurrent_reads_revert_nothing() -> None:
    first, second = read(2, 2), read(3, 1)
    found = row(write(0, 1), write(1, 2, "info"), [first[0], second[0], first[1], second[1]])
    assert found["took_back"] == 0


def test_write_replaced_by_older_one() -> None:
    found = row(write(0, 1), write(0, 2), copies(a=1, b=1))
    assert (found["lost"], found["equal"]) == (1, True)
    assert not row(write(0, 1), copies(a=1, b=None))["equal"]


def test_healing_is_not_counted_as_effect() -> None:
    storm = [nemesis("kill", True), nemesis("start", True), nemesis("kill", False), nemesis("start", False)]
    assert row(*storm, write(0, 1))["bitten"] == {"kill": 1}


def test_stale_read_reverts_nothing() -> None:
    found = row(write(0, 1), write(0, 2), read(1, 2), read(1, 1))
    assert (found["stale"], found["took_back"]) == (1, 0)
