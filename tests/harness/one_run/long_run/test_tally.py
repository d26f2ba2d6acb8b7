"""The one verdict of many rounds."""

from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict, worst
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.rounds import Reading
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.analysis.time_limits import HAD_NO_OCCASION
from stormcellar.harness.one_run.long_run.tally import Tally
from stormcellar.harness.one_run.long_run.whole_history import Place
from stormcellar.harness.one_run.report.html.rounds import page_of_rounds
from stormcellar.harness.one_run.report.plots import plots_of_rounds

VALID = Verdict("set", Status.VALID, "all elements are present")
HISTORY = [
    Op(time=10**9, process=0, type="invoke", f="read"),
    Op(time=2 * 10**9, process=0, type="ok", f="read"),
]


def round_with(*parts: Verdict, interrupted_s: float | None = None) -> RunSummary:
    verdict = Verdict("run", worst(part.status for part in parts), "", parts=parts)
    entries = [FaultEntry("kill", "kill", {}, 1.0, 1.0, True, healed_s=1.5)]
    return RunSummary(Plan(), HISTORY, verdict, entries, "", Path(), interrupted_s)


def summary_of(folder: Path, *rounds: RunSummary, rereads: bool = True) -> RunSummary:
    tally = Tally(Plan(), (), RunDir(folder))
    for number, run in enumerate(rounds, 1):
        tally.add(Reading(number), Place(10.0 * (number - 1), 0), run)
    for number in tally.unread if rereads else ():
        tally.add(Reading(number, len(rounds)), Place(100.0, 0), round_with(VALID))
    return tally.summary()


@pytest.mark.parametrize("status", list(Status))
@pytest.mark.parametrize("position", range(3))
def test_no_round_is_lost(tmp_path: Path, status: Status, position: int) -> None:
    rounds = [round_with(VALID)] * 3
    rounds[position] = round_with(Verdict("set", status, "its own reason"))
    run = summary_of(tmp_path, *rounds)
    assert run.verdict.status is status
    if status is not Status.VALID:
        assert run.decisive_round is not None
        assert run.decisive_round.number == position + 1
        assert "its own reason" in run.reason


def test_first_violation_gives_the_reason(tmp_path: Path) -> None:
    crash, loss = Verdict("crashes", Status.INVALID, "n1 exited"), Verdict("set", Status.INVALID, "7 is lost")
    run = summary_of(tmp_path, round_with(VALID), round_with(VALID, crash), round_with(loss))
    assert run.verdict.cause is not None
    assert run.verdict.cause.checker == "crashes"


def test_unread_rounds_are_unknown(tmp_path: Path) -> None:
    assert summary_of(tmp_path, round_with(VALID), round_with(VALID), rereads=False).status == "unknown"


@pytest.mark.parametrize(("earlier", "status"), [(0, "vacuous"), (1, "valid")])
def test_interrupted_round_needs_no_faults(tmp_path: Path, earlier: int, status: str) -> None:
    last = round_with(VALID, Verdict("faults", Status.VACUOUS, "kill was never injected"), interrupted_s=0.1)
    assert summary_of(tmp_path, *[round_with(VALID)] * earlier, last).status == status


@pytest.mark.parametrize("other", [Status.VALID, Status.INVALID, None])
def test_one_failover_tests_the_limit(tmp_path: Path, other: Status | None) -> None:
    untested = round_with(Verdict("failover", Status.VACUOUS, "no failover", {HAD_NO_OCCASION: True}))
    middle = untested if other is None else round_with(Verdict("failover", other, "it took 2 s"))
    assert summary_of(tmp_path, untested, middle, untested).verdict.status is (other or Status.VACUOUS)


def test_faults_get_times_of_whole_run(tmp_path: Path) -> None:
    run = summary_of(tmp_path, round_with(VALID), round_with(VALID))
    assert [(entry.intended_s, entry.healed_s) for entry in run.entries] == [(1.0, 1.5), (11.0, 11.5)]


def test_page_keeps_text_as_text(tmp_path: Path) -> None:
    run = summary_of(
        tmp_path, round_with(VALID), round_with(Verdict("set", Status.INVALID, "<b>7</b> is lost"))
    )
    page = page_of_rounds(run, plots_of_rounds(run))
    assert "<b>7" not in page
    assert (page.count("<img"), 'href="rounds/0002/report.html"' in page) == (2, True)
