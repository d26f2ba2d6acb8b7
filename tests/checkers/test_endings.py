"""Histories of other tools that end before their final reads, or in the middle of them."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.check import check


def done(f: str, value: Any = None, answer: Any = None, process: int = 0, **more: Any) -> list[Op]:
    completed = value if answer is None else answer
    return [
        Op(process=process, f=f, value=value, **more),
        Op(process=process, type="ok", f=f, value=completed, **more),
    ]


def at_two_nodes(answer: Any) -> list[Op]:
    first, second = (done("read", None, answer, process, final=True) for process in (1, 2))
    return [first[0], second[0], first[1], second[1]]


def grown(f: str, *values: Any) -> list[Op]:
    return [event for value in values for event in done(f, value)]


WRITTEN = [*done("write", 1, key="a"), *done("write", 2, key="b")]
APPENDED = grown("txn", [["append", "a", 1]], [["append", "b", 2]])
ENDINGS = {
    "set": ([*done("add", 1), *done("read", None, [1]), *done("add", 2)], done("read", None, [1, 2])),
    "set without reads": (grown("add", 1, 2), done("read", None, [1, 2])),
    "g-set": ([*done("add", 1), *done("read", None, [1]), *done("add", 2)], at_two_nodes([1, 2])),
    "broadcast with a late node": (
        [*done("broadcast", 1), *done("read", None, [1]), *done("read", None, [], 1), *done("broadcast", 2)],
        at_two_nodes([1, 2]),
    ),
    "queue": ([*grown("enqueue", 1, 2), *done("dequeue", None, 1)], done("drain", None, [2])),
    "queue without drain": ([*grown("enqueue", 1, 2), *done("dequeue", None, 1)], done("dequeue", None, 2)),
    "log": (
        [*done("assign", ["k"]), *done("send", [["send", "k", 5]], [["send", "k", [0, 5]]])],
        done("poll", [["poll"]], [["poll", {"k": [[0, 5]]}]]),
    ),
    "marked registers": (
        [*WRITTEN, *done("read", None, 1, key="a", final=True)],
        done("read", None, 2, key="b", final=True),
    ),
    "marked transactions": (
        [*APPENDED, *done("txn", [["r", "a", None]], [["r", "a", [1]]], final=True)],
        done("txn", [["r", "b", None]], [["r", "b", [2]]], final=True),
    ),
}


@pytest.mark.parametrize("name", ENDINGS)
def test_history_without_its_end(name: str) -> None:
    beginning, end = ENDINGS[name]
    assert check([*beginning, *end]).status is Status.VALID
    for length in range(len(end)):
        verdict = check([*beginning, *end[:length]])
        assert verdict.status is Status.UNKNOWN, (length, verdict.summary)
        assert any(map(str.isdigit, verdict.summary.partition(";")[0]))


@pytest.mark.parametrize("history", [[*WRITTEN, *done("read", None, 1, key="a")], APPENDED])
def test_plain_history_needs_no_end(history: list[Op]) -> None:
    verdict = check(history, min_ok=0)
    assert verdict.status in (Status.VALID, Status.VACUOUS)
    assert "at the end" not in verdict.summary


def test_named_model_needs_no_end() -> None:
    assert check(ENDINGS["set"][0], model="set").status is Status.VALID


def test_late_timeouts_keep_the_verdict() -> None:
    beginning, end = ENDINGS["set"]
    late = [Op(process=5, type="info", f="add", value=3), Op(process=NEMESIS, type="info", f="stop")]
    assert check([Op(process=5, f="add", value=3), *beginning, *end, *late]).status is Status.VALID


def test_loss_in_final_reads_is_invalid() -> None:
    beginning, _ = ENDINGS["broadcast with a late node"]
    assert check([*beginning, *at_two_nodes([2])]).status is Status.INVALID
