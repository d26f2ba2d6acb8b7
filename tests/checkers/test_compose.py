from __future__ import annotations

from typing import Any

import pytest

from stormcellar.checkers.compose import CheckerError, check_all, check_checker
from stormcellar.checkers.final_reads import FinalReads
from stormcellar.checkers.history import Op
from stormcellar.checkers.stats import Stats
from stormcellar.checkers.verdict import Status, Verdict, deciding


class Says:
    def __init__(self, name: str, status: Status) -> None:
        self.name = name
        self.status = status

    def check(self, history: list[Op]) -> Verdict:
        return Verdict(self.name, self.status, f"{len(history)} events")


class Crashes:
    name = "crashes"

    def check(self, history: list[Op]) -> Verdict:
        raise ZeroDivisionError("by nothing")


def test_crash_of_one_checker() -> None:
    verdict = check_all([Crashes(), Says("a", Status.VALID)], [])
    assert verdict.status is Status.UNKNOWN
    assert verdict.summary.startswith("crashes: the checker failed: ZeroDivisionError: by nothing;")
    assert [part.status for part in verdict.parts] == [Status.UNKNOWN, Status.VALID]


@pytest.mark.parametrize("worse", [Status.INVALID, Status.UNKNOWN, Status.VACUOUS])
def test_worst_part_decides(worse: Status) -> None:
    verdict = check_all([Says("a", Status.VALID), Says("b", worse), Says("c", worse)], [Op()], name="run")
    assert (verdict.checker, verdict.status) == ("run", worse)
    assert verdict.summary == "b: 1 events; c: 1 events"


def test_violation_beside_crash() -> None:
    assert check_all([Crashes(), Says("a", Status.INVALID)], []).status is Status.INVALID


class Answers:
    """A checker that returns a given object."""

    name = "mine"

    def __init__(self, answer: Any) -> None:
        self.answer = answer

    def check(self, history: list[Op]) -> Any:
        return self.answer


class Async:
    name = "mine"

    async def check(self, history: list[Op]) -> Verdict:
        return Verdict(self.name, Status.VALID, "")


class Nameless:
    def check(self, history: list[Op]) -> Verdict:
        return Verdict("mine", Status.VALID, "")


GOOD = Verdict("mine", Status.VALID, "")


@pytest.mark.parametrize(
    ("checker", "name"),
    [
        *(
            (Answers(answer), "mine")
            for answer in (
                Verdict("mine", "invalid", ""),  # type: ignore[arg-type]
                Verdict("mine", "valid", ""),  # type: ignore[arg-type]
                Verdict(None, Status.VALID, ""),  # type: ignore[arg-type]
                Verdict("mine", Status.VALID, None),  # type: ignore[arg-type]
                Verdict("mine", Status.VALID, "", []),  # type: ignore[arg-type]
                Verdict("mine", Status.VALID, "", {}, None),  # type: ignore[arg-type]
                Verdict("mine", Status.VALID, "", {}, (GOOD, Verdict("part", "invalid", ""))),  # type: ignore[arg-type]
                Verdict("mine", Status.VALID, "", {}, (True,)),  # type: ignore[arg-type]
                Status.VALID,
                None,
                True,
                "valid",
                {"valid?": True},
            )
        ),
        (Async(), "mine"),
        (Nameless(), "Nameless"),
        (Nameless, "Nameless"),
        (Answers, "mine"),
        (print, "print"),
    ],
)
def test_checker_violates_protocol(checker: Any, name: str) -> None:
    verdict = check_all([Says("a", Status.VALID), checker, Says("b", Status.VACUOUS)], [])
    assert verdict.status is Status.UNKNOWN
    assert verdict.summary.startswith(f"{name}: the checker failed: ")
    assert [part.status for part in verdict.parts] == [Status.VALID, Status.UNKNOWN, Status.VACUOUS]
    assert verdict.parts[1].details == {"exception": "CheckerError"}


def test_protocol_check_before_run() -> None:
    for checker in (Nameless(), Nameless, Answers, print, None):
        with pytest.raises(CheckerError):
            check_checker(checker)
    check_checker(Says("a", Status.VALID))


class Sorts:
    """A checker that modifies the history: the list, or also its values."""

    name = "sorts"

    def __init__(self, values: bool) -> None:
        self.values = values

    def check(self, history: list[Op]) -> Verdict:
        history.sort(key=lambda op: -op.index)
        if self.values:
            history[0].value.sort()
        return GOOD


def test_history_list_is_copied() -> None:
    history = [Op(0), Op(1, value=[2, 1])]
    assert check_all([Sorts(values=False), Says("a", Status.VALID)], history).status is Status.VALID
    assert [op.index for op in history] == [0, 1]


def test_checker_modifies_values() -> None:
    verdict = check_all([Sorts(values=True), Says("a", Status.INVALID)], [Op(0), Op(1, value=[2, 1])])
    assert verdict.status is Status.UNKNOWN
    assert [part.checker for part in verdict.parts] == ["sorts"]


def test_basic_reason_comes_first() -> None:
    error = "no connection to n1 within 0.9 s"
    events = [
        each
        for f, value, kind in [("write", 1, "info"), ("read", None, "fail")] * 3
        for each in (Op(process=0, f=f, value=value), Op(process=0, type=kind, f=f, value=value, error=error))
    ]
    verdict = check_all([FinalReads(), Stats()], events)
    assert [part.status for part in verdict.parts] == [Status.UNKNOWN, Status.VACUOUS]
    assert verdict.status is Status.UNKNOWN
    assert [part.checker for part in deciding(verdict.status, verdict.parts)] == ["stats", "last-reads"]
    assert verdict.parts[1].details["shortages"][0]["error"] == error
