"""Verdicts on unusual histories and files."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from stormcellar.checkers.formats import write_jsonl
from stormcellar.checkers.history import NEMESIS, HistoryError, Op
from stormcellar.checkers.verdict import Checker, Status
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.observer import Observer
from stormcellar.harness.core.runner.processors import Shortage
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.core.runner.stalls import Stall
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.history_file import FileCheck
from stormcellar.nemesis.partition import PartitionFault
from stormcellar.workloads.register import RegisterWorkload
from tests.support.histories import history

PLAN = Plan(faults=("partition",))
REGISTER = RegisterWorkload("linearizable", 60)
DONE = [
    Op(0, 0, 0, "invoke", "write", "r0", 1),
    Op(1, 1, 0, "ok", "write", "r0", 1),
]
READ_BACK = [Op(2, 2, 0, "invoke", "read", "r0"), Op(3, 3, 0, "ok", "read", "r0", 1)]


@pytest.mark.parametrize("value", [{"grudge": 5}, {"grudge": {"n1": 7}}, {"nodes": 5}, {"nodes": [[1]]}])
def test_invalid_fault_values_leave_availability_unknown(value: object) -> None:
    fault = Op(process=NEMESIS, type="info", f="partition", value=value)
    history = [*DONE, fault, fault, *READ_BACK]
    verdict = analyze(PLAN, REGISTER, (PARTITION,), RecordedRun(history), RunDir(Path())).verdict
    assert verdict.status is Status.UNKNOWN
    assert verdict.summary.startswith("availability: the checker failed: TypeError")


@pytest.mark.parametrize(
    ("shortages", "status"),
    [
        ([], Status.INVALID),  # nothing excuses a cluster that does not answer
        ([Shortage(1.0, 9.0, "this machine", 0.99)], Status.UNKNOWN),
        ([Shortage(8.0, 9.0, "this machine", 0.99)], Status.INVALID),  # most were missed before
    ],
)
def test_availability_during_processor_shortage(
    shortages: list[Shortage], status: Status, tmp_path: Path
) -> None:
    events = [
        Op(time=at * 10**9 // 10, process=0, type=kind, f="read", key="r0", error=error)
        for number in range(10, 90)
        for at, kind, error in [(number, "invoke", None), (number + 1, "fail", "unavailable")]
    ]
    recorded = RecordedRun(events, shortages=shortages)
    verdict = analyze(PLAN, REGISTER, (), recorded, RunDir(tmp_path)).verdict
    (availability,) = [part for part in verdict.parts if part.checker == "availability"]
    assert availability.status is status
    assert ("--rate" in availability.summary) is (status is Status.UNKNOWN)
    assert verdict.summary.startswith(f"availability: {availability.summary}")


@pytest.mark.parametrize(("time_limit_s", "is_named"), [(18, True), (19, False)])
def test_vacuous_run_names_long_shortage(time_limit_s: float, is_named: bool, tmp_path: Path) -> None:
    busy = {"stalls": [Stall(0.0, 9.0)], "shortages": [Shortage(0.0, 9.0, "this machine", 0.99)]}
    plan = replace(PLAN, time_limit_s=time_limit_s)
    verdict = analyze(plan, REGISTER, (), RecordedRun(history("0(r 0xr"), **busy), RunDir(tmp_path)).verdict
    assert verdict.status is Status.VACUOUS
    assert verdict.summary.startswith("stats: this machine had no processor time left") is is_named


def test_directory_instead_of_history_file(tmp_path: Path) -> None:
    with pytest.raises(HistoryError, match="this directory has none of"):
        FileCheck().run(str(tmp_path))


WRITTEN = history("0(w1 0)w1")
READ = history("0(r 0)r1")
REFUSED = history("0(c12 0xc12")
MISMATCH = [REFUSED[0], replace(REFUSED[1], error="mismatch")]
PARTITION = PartitionFault(PLAN.nodes).requested
KILLED = Op(process=NEMESIS, type="info", f="kill")


@pytest.mark.parametrize(
    ("events", "checker", "status"),
    [
        ([*WRITTEN, *READ], None, "valid"),
        ([*WRITTEN, *history("0(r 0)r")], None, "invalid"),
        (WRITTEN, None, "valid"),
        (history("0(r 0)r 0(w1 0xw1"), None, "vacuous"),
        (history("0(r 0)r 0(w1 0?w1"), None, "vacuous"),
        (history("0(r 0)r 0(w1"), None, "vacuous"),
        ([*WRITTEN, *history("0(r 0xr")], None, "vacuous"),
        ([*WRITTEN, *history("0(w3 0)w3 0(r 0)r3"), *MISMATCH], None, "valid"),
        ([*WRITTEN, *history("0(w3 0)w3 0(r 0)r3"), *REFUSED], None, "vacuous"),
        ([*history("0(w3 0)w3 0(r 0)r3"), *MISMATCH], None, "vacuous"),
        (MISMATCH, None, "valid"),
        ([KILLED], None, "vacuous"),
        ([KILLED], "unique-ids", "vacuous"),
        (history("0(r 0)r 0(w1 0xw1"), "sessions", "vacuous"),
        (history("0(r 0)r 0(w1 0xw1"), "ladder", "vacuous"),
    ],
)
def test_file_without_successful_operations_is_vacuous(
    tmp_path: Path, events: list[Op], checker: str | None, status: str
) -> None:
    write_jsonl([replace(op, node="n1") for op in events], tmp_path / "h.jsonl")
    check = FileCheck(checker=checker) if checker else FileCheck("cas-register")
    assert check.run(str(tmp_path / "h.jsonl")).status.value == status


@pytest.mark.parametrize(
    ("events", "is_empty"), [(WRITTEN, True), ([*WRITTEN, *READ], False), (MISMATCH, False)]
)
def test_summary_of_history_without_reads(tmp_path: Path, events: list[Op], is_empty: bool) -> None:
    write_jsonl(events, tmp_path / "h.jsonl")
    verdict = FileCheck("cas-register").run(str(tmp_path / "h.jsonl"))
    assert verdict.status is Status.VALID
    assert ("but no answer could have been wrong" in verdict.summary) == is_empty


def test_observer_watches_every_checker() -> None:
    seen: list[str] = []

    class Watching(Observer):
        def watched(self, checkers: Sequence[Checker]) -> list[Checker]:
            seen.extend(checker.name for checker in checkers)
            return list(checkers)

    analyze(PLAN, REGISTER, (), RecordedRun([*DONE, *READ_BACK]), RunDir(Path()), observer=Watching())
    names = ["linearizable", "last-reads", "availability", "recovery", "read-back", "stats", "faults"]
    assert seen == names


@pytest.mark.parametrize(
    ("found", "error", "status"),
    [
        (None, "exception: KeyError: 'x' (client.py, line 3)", "invalid"),
        (1, "exception: KeyError: 'x' (client.py, line 3)", "failed"),
        (None, "a client function returned an object", "failed"),
    ],
)
def test_violation_despite_a_broken_client(found: object, error: str, status: str, tmp_path: Path) -> None:
    """Each cas ends in a bug of the client. Only an exception is sure to leave the other results intact."""
    cas, read = Op(process=1, f="cas", key="r1", value=[1, 2]), Op(process=2, f="read", key="r0")
    events = [*DONE, cas, replace(cas, type="info", error=error), read, replace(read, type="ok", value=found)]
    events = [replace(op, index=at, time=at) for at, op in enumerate(events)]
    summary = analyze(Plan(faults=()), REGISTER, (), RecordedRun(events), RunDir(tmp_path))
    assert summary.status == status
    assert any("client" in text for text in summary.failures or summary.notes)


def test_violation_before_a_mistake(tmp_path: Path) -> None:
    cas, read = Op(process=1, f="cas", key="r1", value=[1, 2]), Op(process=2, f="read", key="r0")
    mistake = replace(cas, type="info", error="a client function returned an object")
    events = [*DONE, read, replace(read, type="ok"), cas, mistake]
    events = [replace(op, index=at, time=at) for at, op in enumerate(events)]
    assert analyze(Plan(faults=()), REGISTER, (), RecordedRun(events), RunDir(tmp_path)).status == "invalid"
