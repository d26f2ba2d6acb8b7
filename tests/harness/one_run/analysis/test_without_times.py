"""Histories that have only completions, and transactions whose keys do not begin as nil."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from stormcellar import check
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.verdict import Status
from tests.support.seeds import seeds


def ok(process: int, f: str, value: Any, key: str | None = None) -> dict[str, Any]:
    return {"process": process, "type": "ok", "f": f, "value": value, "key": key}


def txn(process: int, *steps: list[Any], key: str | None = None) -> dict[str, Any]:
    return ok(process, "txn", list(steps), key)


def invoked(*completions: dict[str, Any]) -> list[dict[str, Any]]:
    return [event for done in completions for event in (done | {"type": "invoke"}, done)]


def interleaved(events: list[dict[str, Any]], rng: Random) -> list[dict[str, Any]]:
    """Another order of the lines that keeps the order within each process."""
    turns = [event["process"] for event in events]
    rng.shuffle(turns)
    own = {process: iter([each for each in events if each["process"] == process]) for process in turns}
    return [next(own[process]) for process in turns]


def random_history(rng: Random, kind: str) -> list[dict[str, Any]]:
    """Reads often return an older version."""
    versions: dict[str, list[int]] = {"x": [], "y": []}
    events = []
    for number in range(8):
        steps: list[list[Any]] = []
        for key in rng.sample("xy", 1 if kind == "register" else rng.randint(1, 2)):
            seen = versions[key][: rng.randint(0, 2 * len(versions[key]))]
            if rng.random() < 0.5:
                versions[key].append(number)
                steps.append(["append" if kind == "lists" else "w", key, number])
            else:
                steps.append(["r", key, seen if kind == "lists" else seen[-1] if seen else None])
        [verb, key, value], process = steps[0], rng.randrange(3)
        is_txn = kind != "register"
        events.append(
            txn(process, *steps) if is_txn else ok(process, {"r": "read", "w": "write"}[verb], value, key)
        )
    return events


@pytest.mark.parametrize(
    ("kind", "expect"),
    [
        *[("register", model) for model in ("sequential", "causal", "sessions")],
        *[(kind, model) for kind in ("lists", "txn") for model in (None, "serializable", "read-committed")],
    ],
)
@pytest.mark.parametrize("seed", seeds(6))
def test_order_of_lines_is_ignored(kind: str, expect: str | None, seed: int) -> None:
    rng = Random(seed)
    events = random_history(rng, kind)
    status = check(events, expect=expect).status
    assert {check(interleaved(events, rng), expect=expect).status for _ in range(3)} == {status}


@pytest.mark.parametrize("expect", ["sequential", "causal", "sessions"])
@pytest.mark.parametrize(("last", "status"), [(2, Status.VALID), (1, Status.INVALID)])
def test_registers_with_completions_only(expect: str, last: int, status: Status) -> None:
    events = [ok(1, "read", 2), ok(1, "read", last), ok(0, "write", 1), ok(0, "write", 2)]
    assert check(events, expect=expect).status is status


@pytest.mark.parametrize(("seen", "status"), [([1], Status.VALID), ([], Status.INVALID)])
def test_transactions_with_completions_only(seen: list[int], status: Status) -> None:
    events = [txn(1, ["r", "x", [1]], ["r", "y", seen]), txn(0, ["append", "x", 1], ["append", "y", 1])]
    assert check(events).status is status
    assert check([{"type": "ok", "value": event["value"]} for event in events]).status is status


@pytest.mark.parametrize(
    ("event", "options"),
    [
        (ok(0, "write", 1), {}),
        (ok(0, "write", 1), {"checker": "staleness"}),
        (ok(0, "add", 1), {"checker": "set"}),
        (txn(0, ["w", "x", 1]), {"expect": "strict-serializable"}),
    ],
)
def test_real_time_is_refused(event: dict[str, Any], options: dict[str, Any]) -> None:
    with pytest.raises(HistoryError, match="needs the times"):
        check([event], **options)


def test_some_invocations_are_refused() -> None:
    with pytest.raises(HistoryError, match="has not invoked it"):
        check([ok(0, "write", 1), ok(0, "write", 2), *invoked(ok(1, "read", 1))], expect="sequential")


SKEW = invoked(txn(0, ["r", "x", 0], ["w", "y", 1]), txn(1, ["r", "y", 0], ["w", "x", 1]))


@pytest.mark.parametrize(
    ("expect", "initial", "status"),
    [
        ("snapshot-isolation", 0, Status.VALID),
        ("serializable", 0, Status.INVALID),
        ("read-committed", 7, Status.INVALID),
        ("read-committed", None, Status.INVALID),
    ],
)
def test_isolation_takes_initial_value(expect: str, initial: Any, status: Status) -> None:
    assert check(SKEW, checker="isolation", expect=expect, initial=initial).status is status


def test_nil_is_not_the_initial_value() -> None:
    verdict = check(invoked(txn(0, ["r", "x", None])), checker="isolation", initial=0)
    assert verdict.details["anomaly"] == "unwritten"


@pytest.mark.parametrize(
    ("first", "read", "reason"),
    [(["w", "x", 0], 0, "also begins with"), (["append", "x", 1], [1], "begin empty")],
)
def test_unfit_initial_value_is_refused(first: list[Any], read: Any, reason: str) -> None:
    with pytest.raises(HistoryError, match=reason):
        check(invoked(txn(0, first), txn(1, ["r", "x", read])), checker="isolation", initial=0)


def test_independent_objects_stay_apart() -> None:
    events = [txn(0, ["w", "x", 1], key="a"), txn(0, ["w", "x", 2], key="b"), txn(0, ["r", "x", 1], key="a")]
    assert check(invoked(*events), checker="isolation").status is Status.VALID
