"""The middle of a history, as a bug report has it."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest

from stormcellar import check
from stormcellar.checkers.formats import read_history, to_edn
from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.verdict import Status, Verdict
from tests.support.kafka import kafka_history
from tests.support.seeds import seeds

VALID, INVALID, UNKNOWN = Status.VALID, Status.INVALID, Status.UNKNOWN


def line(process: int, kind: str, f: str, value: object, more: str = "") -> str:
    return f"{{:process {process}, :type :{kind}, :f :{f}, :value {value}{more}}}\n"


def did(f: str, value: object, process: int = 1, kind: str = "ok") -> str:
    asked = "nil" if f in ("read", "dequeue") else value
    return line(process, "invoke", f, asked) + line(process, kind, f, value)


def judged(tmp_path: Path, text: str, **options: Any) -> Verdict:
    (tmp_path / "h.edn").write_text(text)
    return check(tmp_path / "h.edn", **options)


WROTE = line(9, "ok", "write", 4)
READ = line(9, "ok", "read", 3)
APPENDED = line(9, "ok", "txn", "[[:r :x [1 2]] [:append :x 3]]")
ADDED = line(9, "ok", "add", 3)
EXCERPTS = {
    "write that began earlier": (did("read", 4) + WROTE, VALID),
    "value of an earlier write": (READ + did("read", 3), VALID),
    "earlier write that lands late": (WROTE + did("read", 3), VALID),
    "earlier value that is written again": (READ + did("write", 5) + did("write", 3) + did("read", 3), VALID),
    "timeout without its request": (line(8, "info", "cas", "nil") + READ + did("cas", "[3 5]"), VALID),
    "stale read": (WROTE + did("write", 5) + did("write", 6) + did("read", 5), INVALID),
    "stale read of a write that began earlier": (WROTE + did("write", 5) + did("read", 4), INVALID),
    "values that repeat": (WROTE + did("write", 5) + did("write", 4) + did("read", 5), UNKNOWN),
    "list with older elements": (APPENDED + did("txn", "[[:r :x [1 2 3]]]"), VALID),
    "list that loses an element": (APPENDED + did("txn", "[[:r :x [1 2]]]"), INVALID),
    "set with older elements": (ADDED + did("read", "#{1 2 3}"), VALID),
    "set that loses an element": (ADDED + did("read", "#{1 2 4}"), INVALID),
    "counter that had counted": (line(9, "ok", "read", 40) + did("add", 1) + did("read", 41), VALID),
    "counter with an earlier addition": (
        line(9, "ok", "read", 40) + did("add", 1) + did("read", 45),
        UNKNOWN,
    ),
    "lock that was held": (line(9, "ok", "release", "nil") + did("acquire", "nil"), VALID),
    "lock that may have been released": (line(9, "ok", "acquire", "nil") + did("acquire", "nil"), UNKNOWN),
    "queue that had values": (line(9, "ok", "enqueue", 2) + did("dequeue", 1) + did("dequeue", 2), VALID),
    "log with a duplicate": (
        line(9, "ok", "send", "[[:send 1 [7 10]]]")
        + line(1, "invoke", "poll", "[[:poll]]")
        + line(1, "ok", "poll", "[[:poll {1 [[6 9] [7 10] [8 10]]}]]"),
        INVALID,
    ),
}


@pytest.mark.parametrize("name", EXCERPTS)
def test_verdict_on_an_excerpt(tmp_path: Path, name: str) -> None:
    text, status = EXCERPTS[name]
    verdict = judged(tmp_path, text)
    assert verdict.status is status, verdict.summary
    assert verdict.details["excerpt"]["begun_earlier"]
    assert "excerpt" in verdict.summary


def test_excerpt_shows_no_loss(tmp_path: Path) -> None:
    assert judged(tmp_path, EXCERPTS["stale read"][0]).details["anomaly"] == "stale read"


def test_option_for_whole_operations(tmp_path: Path) -> None:
    """Two transactions with a write skew, after a value that the file does not write."""
    text = line(1, "ok", "txn", "[[:r :x [1]] [:append :y 5]]") + line(
        2, "ok", "txn", "[[:r :y []] [:append :x 2]]"
    )
    text += line(3, "ok", "txn", "[[:r :x [1 2]] [:r :y [5]]]")
    assert "--excerpt" in judged(tmp_path, text).summary
    assert judged(tmp_path, text, excerpt=True).details["anomaly"] == "G2-item"


def test_unproved_violation_is_drawn(tmp_path: Path) -> None:
    judged(tmp_path, EXCERPTS["values that repeat"][0], html=tmp_path / "page.html")
    assert "excerpt" in (tmp_path / "page.html").read_text()


@pytest.mark.parametrize(
    "text",
    [
        WROTE + WROTE + did("read", 4),
        did("read", 4) + WROTE + WROTE,
        line(9, "ok", "write", 4, ", :index 0") + did("read", 4),
    ],
)
def test_damaged_file_is_no_excerpt(tmp_path: Path, text: str) -> None:
    with pytest.raises(HistoryError):
        judged(tmp_path, text)


def test_library_reads_no_excerpt(tmp_path: Path) -> None:
    """Its callers would judge the events as a whole history."""
    (tmp_path / "h.edn").write_text(did("read", 4) + WROTE)
    with pytest.raises(HistoryError, match="has not invoked it"):
        read_history(tmp_path / "h.edn")


def served(rng: Random, kind: str) -> list[Op]:
    """A correct store with unique values. A change that has timed out may take effect much later."""
    lists: dict[int, list[int]] = {0: [], 1: []}
    history, running, late = [], dict[int, Op](), list[Op]()

    def perform(op: Op) -> Any:
        if op.f == "read":
            return list(lists[0]) if kind == "set" else (lists[0] or [None])[-1]
        if op.f != "txn":
            lists[0].append(op.value)
            return op.value
        answer = []
        for verb, key, value in op.value:
            lists[key] += [] if verb == ":r" else [value]
            found = list(lists[key]) if kind == ":append" else (lists[key] or [None])[-1]
            answer.append([verb, key, found if verb == ":r" else value])
        return answer

    for process in range(60):
        steps = [[":r", rng.randrange(2), None], [kind, rng.randrange(2), process]]
        change = {"register": ("write", process), "set": ("add", process)}.get(kind)
        f, value = rng.choice([change, ("read", None)]) if change else ("txn", steps)
        history.append(asked := Op(process=process, f=f, value=value))
        if rng.random() < 0.15:
            late.append(asked)
            running[process] = Op(process=process, type="info", f=f, value=value)
        else:
            running[process] = Op(process=process, type="ok", f=f, value=perform(asked))
        if late and rng.random() < 0.1:
            perform(late.pop(0))
        while len(running) > rng.randrange(4):
            history.append(running.pop(rng.choice(list(running))))
    return history


@pytest.mark.parametrize("kind", ["register", "set", ":append", ":w", "log"])
@pytest.mark.parametrize("seed", seeds(10))
def test_part_of_a_correct_history(tmp_path: Path, seed: int, kind: str) -> None:
    rng = Random(seed)
    history = kafka_history(seed, 60) if kind == "log" else served(rng, kind)
    start = rng.randrange(10, 60)
    verdict = judged(tmp_path, to_edn(history[start : start + 50]), excerpt=True)
    assert verdict.status in ((VALID, UNKNOWN) if kind == "log" else (VALID,)), verdict.summary
