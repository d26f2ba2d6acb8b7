"""Anomalies of list-append transactions: one history for each, and the weakest models that forbid it."""

from __future__ import annotations

import re
from collections import Counter
from typing import Any

import pytest
from msgspec.structs import replace

from benchmarks.transactions import from_old_copy
from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.transactions.models import MODELS
from stormcellar.checkers.verdict import Status
from tests.support.isolation.clients import run
from tests.support.isolation.databases import Causal, Database, ReadAtomic, ReadCommitted


def txn(process: int, *accesses: list[Any], outcome: str = "ok") -> list[Op]:
    asked = [[verb, key, None if verb == "r" else value] for verb, key, value in accesses]
    end: Any = outcome
    return [
        Op(process=process, f="txn", value=asked),
        Op(process=process, type=end, f="txn", value=list(accesses) if outcome == "ok" else asked),
    ]


def together(*transactions: list[Op]) -> list[Op]:
    """All begin before the first ends."""
    return [each[0] for each in transactions] + [each[1] for each in transactions]


def one_by_one(*transactions: list[Op]) -> list[Op]:
    return [op for each in transactions for op in each]


CASES = {
    "duplicate-elements": (txn(1, ["r", "x", [1, 1]]) + txn(2, ["append", "x", 1]), "read-uncommitted"),
    "incompatible-order": (
        together(
            txn(1, ["append", "x", 1]),
            txn(2, ["append", "x", 2]),
            txn(3, ["r", "x", [1, 2]]),
            txn(4, ["r", "x", [2, 1]]),
        ),
        "read-uncommitted",
    ),
    "unwritten": (txn(1, ["r", "x", [1]]), "read-uncommitted"),
    "G0": (
        together(
            txn(1, ["append", "x", 1], ["append", "y", 1]),
            txn(2, ["append", "x", 2], ["append", "y", 2]),
            txn(3, ["r", "x", [1, 2]], ["r", "y", [2, 1]]),
        ),
        "read-uncommitted",
    ),
    "G1a": (
        together(txn(1, ["append", "x", 1], outcome="fail"), txn(2, ["r", "x", [1]])),
        "read-committed",
    ),
    "G1b": (
        together(txn(1, ["append", "x", 1], ["append", "x", 2]), txn(2, ["r", "x", [1]])),
        "read-committed",
    ),
    "G1c": (
        together(txn(1, ["append", "x", 1], ["r", "y", [1]]), txn(2, ["append", "y", 1], ["r", "x", [1]])),
        "read-committed",
    ),
    "future-read": (txn(1, ["r", "x", [1]], ["append", "x", 1]), "read-committed"),
    "G-monotonic": (
        together(txn(1, ["append", "x", 1], ["append", "y", 1]), txn(2, ["r", "x", [1]], ["r", "y", None])),
        "monotonic-read-committed",
    ),
    "internal": (
        together(txn(1, ["append", "x", 1]), txn(2, ["r", "x", None], ["r", "x", [1]])),
        "read-atomic",
    ),
    "fractured-read": (
        together(txn(1, ["append", "x", 1], ["append", "y", 1]), txn(2, ["r", "x", None], ["r", "y", [1]])),
        "read-atomic",
    ),
    "lost-update": (
        together(
            txn(1, ["r", "x", None], ["append", "x", 1]),
            txn(2, ["r", "x", None], ["append", "x", 2]),
        ),
        "parallel-snapshot-isolation repeatable-read",
    ),
    "G-single": (
        together(
            txn(1, ["append", "x", 1], ["append", "y", 1]),
            txn(2, ["append", "x", 2], ["r", "y", None]),
            txn(3, ["r", "x", [1, 2]]),
        ),
        "parallel-snapshot-isolation repeatable-read",
    ),
    "G-causal": (
        together(
            txn(1, ["append", "x", 1]),
            txn(2, ["r", "x", [1]], ["append", "y", 1]),
            txn(3, ["r", "y", [1]], ["r", "x", None]),
        ),
        "parallel-snapshot-isolation repeatable-read causal",
    ),
    "G-nonadjacent": (
        together(
            txn(1, ["append", "x", 1]),
            txn(2, ["r", "x", [1]], ["r", "y", None]),
            txn(3, ["append", "y", 1]),
            txn(4, ["r", "y", [1]], ["r", "x", None]),
        ),
        "snapshot-isolation repeatable-read",
    ),
    "G2-item": (
        together(txn(1, ["r", "x", None], ["append", "y", 1]), txn(2, ["r", "y", None], ["append", "x", 1])),
        "repeatable-read",
    ),
    "fractured-read-process": (
        txn(1, ["append", "x", 1]) + txn(1, ["r", "x", None]),
        "strong-session-read-atomic",
    ),
    "G0-process": (
        txn(1, ["append", "x", 2]) + txn(1, ["append", "x", 1]) + txn(2, ["r", "x", [1, 2]]),
        "strong-session-read-uncommitted",
    ),
    "G1c-process": (
        txn(1, ["r", "x", [1]], ["append", "y", 1]) + txn(2, ["r", "y", [1]]) + txn(2, ["append", "x", 1]),
        "strong-session-read-committed",
    ),
    "G1c-realtime": (
        txn(1, ["r", "x", [1]]) + txn(2, ["append", "x", 1]),
        "strong-read-committed",
    ),
    "fractured-read-realtime": (
        txn(1, ["append", "x", 1]) + txn(2, ["r", "x", None]),
        "strong-read-atomic",
    ),
}


@pytest.mark.parametrize(("name", "history", "weakest"), [(name, *case) for name, case in CASES.items()])
def test_weakest_models_that_forbid(name: str, history: list[Op], weakest: str) -> None:
    verdict = Transactions().check(history)
    assert verdict.details["anomaly"] == name
    assert verdict.details["breaks"] == weakest.split()
    for model in MODELS:
        is_broken = any(MODELS[model].implies(MODELS[each]) for each in weakest.split())
        status = Transactions(model).check(history).status
        assert (status is Status.INVALID) == is_broken, model


def test_strictly_serializable_transactions() -> None:
    history = one_by_one(
        txn(1, ["append", "x", 1], ["r", "x", [1]]),
        txn(2, ["append", "x", 2], outcome="info"),
        txn(3, ["r", "x", [1, 2]], ["append", "y", 1]),
        txn(4, ["append", "x", 3], outcome="fail"),
        txn(1, ["r", "x", [1, 2]], ["r", "y", [1]]),
    )
    verdict = Transactions("strict-serializable").check(history)
    assert verdict.status is Status.VALID
    assert verdict.details == {
        "transactions": 3,
        "holds": ["strict-serializable"],
        "breaks": [],
        "anomalies": {},
        "allowed": [],
    }


def parsed(text: str) -> list[list[Any]]:
    """The accesses of `ax1ry12`: append 1 to x, then read [1 2] of y. This is how Elle's tests write them."""
    return [
        ["append", key, int(digits)] if verb == "a" else ["r", key, [int(each) for each in digits]]
        for verb, key, digits in re.findall(r"([ar])([a-z])(\d*)", text)
    ]


@pytest.mark.parametrize(
    ("transactions", "weakest"),
    [
        ("ax1ay1 ax2ay2 rx12ry21", "read-uncommitted"),
        ("ax1ry1 ax2ay1 rx121", "read-uncommitted"),
        ("ax1ay1 ax2ay2 ax3ay3 rx12 ry2", "read-uncommitted"),
        ("ax1ax2ax4 ax3rx1234", "read-uncommitted"),
        ("ax1ax2 rx1", "read-committed"),
        ("ax1ry1 ax2ay1 rx12ry1", "read-committed"),
        ("ax1ay1 rx1ry", "monotonic-read-committed"),
        ("ax1ay1 rxry1", "read-atomic"),
        ("ax1ay1 ay2 ry12rx", "monotonic-read-committed"),
        ("ax1rx", "monotonic-read-committed"),
        ("ax1 rx1rx", "monotonic-read-committed"),
        ("ax1 ax2 rx1ry rx12rx1", "monotonic-read-committed"),
        ("ax1ay1 ay2 ay3 ry123az1 rz1rx", "parallel-snapshot-isolation repeatable-read causal"),
        ("ax1ay1 ax2ry rx12", "parallel-snapshot-isolation repeatable-read"),
        ("ax0 rx0ax1 rx0ax2", "parallel-snapshot-isolation repeatable-read"),
        ("ax1 rx1ry ay1 ry1rx", "snapshot-isolation repeatable-read"),
        ("ax1at1 rx1ry ay1az2 rz2rt", "snapshot-isolation repeatable-read"),
        ("ax1ry ay1rx", "repeatable-read"),
        ("rx5ay1 ryaz2 rzat3 rt3au4 ruax5", ""),
        ("rxax1ax2 rx12", ""),
    ],
)
def test_verdicts_of_elles_tests(transactions: str, weakest: str) -> None:
    histories = [txn(number, *parsed(each)) for number, each in enumerate(transactions.split())]
    assert Transactions().check(together(*histories)).details["breaks"] == weakest.split()


def test_earlier_element_seen_by_client() -> None:
    """The client saw the first of two appends to y, and then missed the other append of that transaction."""
    history = together(txn(1, ["append", "x", 1], ["append", "y", 1]), txn(2, ["append", "y", 2]))
    history[2:2] = txn(3, ["r", "y", [1, 2]]) + txn(3, ["r", "x", None])
    details = Transactions("causal").check(history).details
    assert details["anomaly"] == "G-causal-process"
    steps = [(each["label"], each["key"], each["value"], each["later"]) for each in details["cycle"]]
    assert sorted(steps, key=str) == [
        ("process", None, None, None),
        ("rw", "x", None, 1),
        ("wr", "y", 1, None),
    ]


@pytest.mark.parametrize("database", [ReadCommitted, ReadAtomic, Causal])
def test_cycles_show_what_happened(database: type[Database]) -> None:
    """A reader had seen an element, or had not, as the explanation says."""
    labels = Counter[str]()
    for seed in range(40):
        details = Transactions("serializable").check(run(database, seed, "append", transactions=40)).details
        values = {each["transaction"]: each["value"] for each in details.get("operations", ())}
        for step in details.get("cycle", ()):
            labels[step["label"]] += 1
            tail, head = (values[step[end]] for end in ("tail", "head"))
            if step["label"] == "wr":
                assert ["append", step["key"], step["value"]] in tail
                assert any(step["value"] in each for each in _lists(head, step["key"]))
            elif step["label"] == "rw":
                assert ["append", step["key"], step["later"]] in head
                assert any(step["later"] not in each for each in _lists(tail, step["key"]))
    assert labels["wr"]
    assert labels["rw"]


def _lists(accesses: list[list[Any]], key: str) -> list[list[Any]]:
    """The lists that a transaction read from a key."""
    return [value or [] for verb, read, value in accesses if verb == "r" and read == key]


def test_single_missed_write_among_many_cycles() -> None:
    """A ring of 200 transactions has one `rw`, and each of them is in other cycles with several."""
    ring = [[["append", "ring", number], ["append", number, 0]] for number in range(200)]
    ring[0][1] = ["append", "first", 1]
    ring[-1][1] = ["r", "first", None]
    others = [
        each
        for number in range(1, 199)
        for each in (
            [["r", number, [0]], ["r", f"after {number}", None]],
            [["append", f"after {number}", 0], ["r", "ring", None]],
        )
    ]
    transactions = [*ring, [["r", "ring", list(range(200))]], *others]
    verdict = Transactions().check(
        together(*(txn(process, *each) for process, each in enumerate(transactions)))
    )
    assert verdict.details["breaks"] == ["parallel-snapshot-isolation", "repeatable-read"]
    assert verdict.details["anomaly"] == "G-single"
    assert len(verdict.details["cycle"]) == 200


@pytest.mark.parametrize("expect", ["read-atomic", "snapshot-isolation", "strict-serializable"])
def test_weakest_broken_model_is_named(expect: str) -> None:
    """The fractured read breaks less than the lost update."""
    fractured, _ = CASES["fractured-read"]
    lost = [
        replace(op, value=[[verb, "z", value] for verb, _, value in op.value])
        for op in CASES["lost-update"][0]
    ]
    verdict = Transactions(expect).check(lost + [replace(op, process=f"{op.process}'") for op in fractured])
    assert verdict.details["weakest_broken"] == "read-atomic"
    assert verdict.details["anomaly"] == "fractured-read"
    assert verdict.summary.startswith("not read-atomic")


@pytest.mark.parametrize("verb", ["append", "w"])
def test_every_kind_of_anomaly(verb: str) -> None:
    """Three clients saw one write of a transaction and not the other, and two pairs wrote without seeing each
    other."""
    history = []
    for number in range(3):
        x, y = f"x{number}", f"y{number}"
        found = [1] if verb == "append" else 1
        history += together(txn(1, [verb, x, 1], [verb, y, 1]), txn(2, ["r", x, None], ["r", y, found]))
    for number in range(2):
        x, y = f"a{number}", f"b{number}"
        history += together(txn(1, ["r", x, None], [verb, y, 1]), txn(2, ["r", y, None], [verb, x, 1]))
    verdict = Transactions(every=True).check(history)
    counts = {part.checker: part.details["count"] for part in verdict.parts}
    assert counts == {"fractured-read": 3, "G2-item": 2}
    for part in verdict.parts:
        assert part.status is Status.INVALID
        assert part.details["anomaly"] == part.checker
        assert len(part.details["cycle"]) == 2
    allowed = Transactions("read-atomic", every=True).check(history).parts[1]
    assert (allowed.checker, allowed.status) == ("G2-item", Status.VALID)


def test_anomalies_that_the_expected_model_allows() -> None:
    history, _ = CASES["G2-item"]
    assert Transactions("snapshot-isolation").check(history).details["allowed"] == ["G2-item"]
    assert Transactions().check(history).details["allowed"] == []


def test_order_of_unread_appends() -> None:
    """Whichever of 2 and 4 came first in x, the other transaction missed something."""
    history = together(
        txn(1, ["append", "x", 2], ["r", "y", None]),
        txn(2, ["append", "x", 1]),
        txn(3, ["r", "x", [1]], ["append", "y", 3], ["append", "x", 4]),
    )
    details = Transactions().check(history).details
    assert details["breaks"] == ["parallel-snapshot-isolation", "repeatable-read"]


@pytest.mark.slow
def test_many_readers_of_old_copy() -> None:
    """Each of them missed thousands of appends, in an unknown order. Comparing all pairs takes minutes."""
    steps = enumerate(from_old_copy(6_000))
    history = [Op(at, at, step.client, step.type, "txn", None, step.accesses) for at, step in steps]
    details = Transactions("snapshot-isolation").check(history).details
    assert details["breaks"] == [
        "parallel-snapshot-isolation",
        "repeatable-read",
        "strong-session-read-atomic",
    ]
    values = {each["transaction"]: each["value"] for each in details["operations"]}
    missed = [each for each in details["cycle"] if each["label"] == "rw"]
    assert missed
    for step in missed:
        assert ("append", step["key"], step["later"]) in values[step["head"]]
        assert all(step["later"] not in each for each in _lists(values[step["tail"]], step["key"]))


def test_unread_appends_around_two_transactions() -> None:
    """Whichever of the long transactions came first, one of the short ones would have to come before the
    other and after it."""
    long = [txn(each, ["append", "y", each], ["r", "z", []]) for each in (1, 2)]
    short = [txn(0, ["append", "z", each], ["r", "y", []]) for each in (3, 4)]
    history = [*(each[0] for each in long), *one_by_one(*short), *(each[1] for each in long)]
    assert Transactions("snapshot-isolation").check(history).status is Status.INVALID
    assert Transactions("parallel-snapshot-isolation").check(history).status is Status.VALID


def test_crashed_transaction_whose_append_was_read() -> None:
    """It took effect, so its other append did too, after the read of y."""
    history = txn(1, ["append", "x", 1], ["append", "y", 1], outcome="info")
    history += txn(2, ["r", "x", [1]], ["r", "y", None])
    assert Transactions().check(history).details["breaks"] == ["monotonic-read-committed"]


def test_crashed_transaction_that_no_read_shows() -> None:
    history = txn(1, ["r", "x", None], ["append", "y", 1], outcome="info") + txn(2, ["r", "y", None])
    assert Transactions("strict-serializable").check(history).status is Status.VALID


def test_answer_that_lacks_an_access() -> None:
    asked = [["r", "x", None], ["append", "x", 1]]
    history = [Op(process=0, f="txn", value=asked), Op(process=0, type="ok", f="txn", value=asked[:1])]
    with pytest.raises(HistoryError, match="event 1"):
        Transactions().check(history)


def test_ok_transaction_without_answer() -> None:
    """Its reads are unknown, not empty."""
    history = txn(1, ["append", "x", 1])
    history += [Op(process=2, f="txn", value=[["r", "x", None]]), Op(process=2, type="ok", f="txn")]
    assert Transactions("strict-serializable").check(history).status is not Status.INVALID


def test_append_tried_again() -> None:
    history = txn(1, ["append", "x", 1], outcome="fail") + txn(2, ["append", "x", 1], outcome="info")
    history += txn(3, ["append", "x", 1]) + txn(4, ["r", "x", [1]])
    assert Transactions("strict-serializable").check(history).status is Status.VALID


def test_element_appended_twice() -> None:
    with pytest.raises(HistoryError):
        Transactions().check(txn(1, ["append", "x", 1]) + txn(2, ["append", "x", 1]))


def test_transactions_without_reads() -> None:
    assert Transactions().check(txn(1, ["append", "x", 1])).status is Status.VACUOUS
