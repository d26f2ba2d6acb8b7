"""Limits of time and memory for a whole check."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from stormcellar.checkers.formats import load_history
from stormcellar.checkers.history import HistoryError, Op
from stormcellar.checkers.limits import LimitReached, limited
from stormcellar.checkers.transactions import cycles, registers
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.transactions.models import REAL_TIME, IsolationModel
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness import cli
from stormcellar.harness.one_run.analysis.limits import Limits, memory_room

GB = 10**9


class Filling:
    """Memory of 1 GB that `each` reading of a piece takes a part of."""

    source = "a test"

    def __init__(self, each: int) -> None:
        self._each = each
        self._left = GB + each

    def left(self) -> int:
        self._left -= self._each
        return self._left


class Endless:
    """Finds the first events `status`, and never ends on more than `most`."""

    name = "endless"

    def __init__(self, most: int, status: Status) -> None:
        self._most, self._status = most, status

    def check(self, history: list[Op]) -> Verdict:
        while len(history) > self._most:
            pass
        return Verdict(self.name, self._status, "")


def test_exception_in_endless_loop() -> None:
    def endless() -> None:
        with suppress(LimitReached), limited(lambda: "inner"):
            Endless(0, Status.VALID).check([Op()])
        with limited(lambda: "outer"):
            Endless(0, Status.VALID).check([Op()])

    with pytest.raises(LimitReached, match="outer"):
        endless()


@pytest.mark.parametrize(("taken", "fits"), [(GB // 100, True), (GB // 10, False)])
def test_file_larger_than_memory(tmp_path: Path, taken: int, fits: bool) -> None:
    """It has 12 MiB, and is read in pieces of 1 MiB."""
    notes = (b'{"phase": "' + b"x" * (1 << 20) + b'"}\n') * 12
    (tmp_path / "h").write_bytes(notes + b'{"process": 0, "f": "read"}\n')
    if fits:
        assert len(load_history(tmp_path / "h", room=Filling(taken)).history) == 1
        return
    with pytest.raises(HistoryError, match="a test"):
        load_history(tmp_path / "h", room=Filling(taken))


def test_no_memory_left_while_reading(tmp_path: Path) -> None:
    (tmp_path / "h").write_bytes(b'{"process": 0, "f": "read"}\n')
    with pytest.raises(HistoryError, match="a test"):
        load_history(tmp_path / "h", room=Filling(GB))


@pytest.mark.parametrize(("proves", "status"), [(True, Status.INVALID), (False, Status.UNKNOWN)])
def test_violation_in_the_beginning(proves: bool, status: Status) -> None:
    history = [Op()] * 10_000
    limits = Limits(5, memory_room(None), ended="enough")
    checker = Endless(100_000, Status.INVALID)
    unknown = Verdict("endless", Status.UNKNOWN, "")
    assert limits.with_beginning(unknown, history, checker, proves).status is status


@pytest.mark.slow
def test_longest_valid_beginning() -> None:
    history = [Op(time=place) for place in range(10_000)]
    limits = Limits(2, memory_room(None))
    checker = Endless(5_000, Status.VALID)
    verdict = limits.with_beginning(limits.check(checker, history), history, checker, True)
    assert verdict.status is Status.UNKNOWN
    assert 2_500 <= verdict.details["fine_events"] <= 5_000


@pytest.mark.parametrize("found", Status)
def test_limit_after_the_main_check(found: Status) -> None:
    limits = Limits(None, memory_room(None), known=Verdict("x", found, ""))
    expected = Status.INVALID if found is Status.INVALID else Status.UNKNOWN
    assert limits.unfinished("x", MemoryError()).status is expected


def stop(*_: object) -> Iterator[None]:
    raise LimitReached("enough")


def transactions(*values: list[list[Any]]) -> list[Op]:
    """Each begins after the one before."""
    return [
        Op(process=number, type=kind, f="txn", value=value)
        for number, value in enumerate(values)
        for kind in ("invoke", "ok")
    ]


def test_weak_models_decided_before_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    def solve(_: object, model: IsolationModel, *__: object) -> None:
        """The limit is reached after the models of real time."""
        if model.order != REAL_TIME:
            stop()

    monkeypatch.setattr(registers._Inference, "_solve", solve)
    verdict = Transactions().check(transactions([["w", "x", 1]], [["r", "x", 1]]))
    assert verdict.details["holds"] == ["strong-parallel-snapshot-isolation"]

    monkeypatch.setattr(cycles, "_lost_updates", stop)
    skew = [["r", "y", []], ["append", "x", 1]], [["r", "x", []], ["append", "y", 1]]
    verdict = Transactions().check(transactions(*skew, [["r", "x", [1]], ["r", "y", [1]]]))
    assert "causal" in verdict.details["holds"]


def test_out_of_memory_is_a_sentence(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(*_: object) -> None:
        raise MemoryError

    monkeypatch.setattr(cli, "_parser", fail)
    assert cli.main(["check", "h"]) == 255
    assert capsys.readouterr().err.count("\n") == 1
