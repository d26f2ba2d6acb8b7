"""A value of a wrong type leads to a verdict or to a refusal that names it, and never to a traceback."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from stormcellar.checkers import revisions
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.models import MODELS
from stormcellar.checkers.registry import CHECKERS
from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.check import check
from tests import checker_campaign, files_campaign, transactions_campaign
from tests.checkers.wrong_values import Sweep, cases, subjects
from tests.support.recorded import STEPS, Step, history_of, recorded

EVERY = 211
"""The sample of cases for a few seconds. It is a prime, so that it has every kind of wrong value."""


@pytest.mark.slow
def test_wrong_values_never_crash(tmp_path: Path) -> None:
    sweep = Sweep(tmp_path)
    for case in cases(EVERY):
        sweep.check(case)
    assert not sweep.tracebacks, "\n".join(sweep.tracebacks.values())
    assert min(sweep.outcomes[name] for name in ("valid", "invalid", "refused")) > 100


@pytest.mark.slow
def test_sweep_reaches_every_checker() -> None:
    for option, names in (("checker", CHECKERS), ("model", MODELS)):
        found = {(subject.options.get(option), subject.status) for subject in subjects()}
        assert {(name, Status.INVALID) for name in names} <= found
        assert {(name, Status.VALID) for name in names if name != "write-skew"} <= found


SEND: Step = ("send", [["send", "a", 7]], [["send", "a", [1, 7]]])
PUT: Step = STEPS["revisions"][0]


def poll(after: Any, *messages: list[Any]) -> Step:
    return "poll", [["poll", "a", after]], [["poll", {"a": list(messages)}]]


@pytest.mark.parametrize(
    ("steps", "checker", "words"),
    [
        ([SEND, poll("0", [1, 7])], None, ("event 2", "poll", "must be a number or nil, not '0'")),
        ([SEND, poll(0, [True, 7])], None, ("event 3", "poll", "must be a whole number, not true")),
        ([SEND, poll(0, [1, 7, "noon"])], None, ("event 3", "the time", "not 'noon'")),
        ([("incr", None, "1")], None, ("event 1", "incr with '1'", "must be a number")),
        ([PUT, ("entry", None, {"entry": [1]})], None, ("event 3", "[value, revision]", "not [1]")),
        ([STEPS["bank"][0], ("read", None, {"a": 7})], "transfers", ("event 3", "a map with 'a', 'b'")),
        ([("read", None, {"a": 1e200})], "bank", ("event 1", "at most 100 digits")),
        ([("write", 1, 1), ("copies", None, 3)], "last-reads", ("event 3", "copies with 3", "a map")),
        ([STEPS["list-append"][0], ("txn", None, [["r", "x", 1]])], "durability", ("event 3", "a list")),
    ],
)
def test_refusal_names_wrong_value(steps: list[Step], checker: str | None, words: tuple[str, ...]) -> None:
    with pytest.raises(HistoryError) as refusal:
        check(history_of(steps), checker=checker)
    assert [word for word in words if word not in str(refusal.value)] == []


@pytest.mark.parametrize("time", [50, 50.5, "50", "2026-01-02T03:04:05Z", None])
@pytest.mark.parametrize("after", [0, 0.0])
def test_usable_offsets_and_times(after: float, time: Any) -> None:
    steps = [SEND, poll(after, [1, 7, time])]
    history = [
        {"process": op.process, "type": op.type, "f": op.f, "value": op.value, "final": op.f == "poll"}
        for op in history_of(steps)
    ]
    assert check(history).status is Status.VALID


def test_huge_time_is_refused() -> None:
    with pytest.raises(HistoryError, match="line 1"):
        check([{"process": 0, "f": "read", "time": 10**400}])


def test_failed_cas_without_pair() -> None:
    events = [("invoke", "cas", True), ("fail", "cas", True), ("invoke", "read", None), ("ok", "read", 5)]
    history = [{"process": 0, "type": kind, "f": f, "value": value} for kind, f, value in events]
    assert check(history).status is Status.INVALID


def test_checker_bug_is_not_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(revisions, "_conditions", None)
    with pytest.raises(TypeError):
        check(recorded("revisions"))


def crash(*_: object) -> None:
    raise TypeError("planted")


def hang(*_: object) -> None:
    while True:
        pass


@pytest.mark.parametrize("bug", [crash, hang])
def test_files_campaign_fails(bug: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stormcellar.harness.one_run.analysis.history_file.load_history", bug)
    monkeypatch.setattr(files_campaign, "CPU_SECONDS_MAX", 0.2)
    monkeypatch.setattr("sys.argv", ["campaign", "--files", "1"])
    assert files_campaign.main() == 1


def test_checker_campaign_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checker_campaign, "ProcessPoolExecutor", ThreadPoolExecutor)
    monkeypatch.setattr(checker_campaign, "disagreements", lambda _: ["planted"])
    monkeypatch.setattr("sys.argv", ["campaign", "--histories", "1"])
    assert checker_campaign.main() == 1


def test_transactions_campaign_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    found = SimpleNamespace(checker=[], oracle=[], anomalies=[], undecided=False, kind="planted")
    monkeypatch.setattr(transactions_campaign, "ProcessPoolExecutor", ThreadPoolExecutor)
    monkeypatch.setattr(transactions_campaign, "answers", lambda _: found)
    monkeypatch.setattr("sys.argv", ["campaign", "--histories", "5"])
    assert transactions_campaign.main() == 1
