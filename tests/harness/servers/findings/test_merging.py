"""When the journal merges findings, and which of them get further jobs."""

import pytest
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.search.examination import Purpose, next_purpose
from stormcellar.harness.search.shrink.moves import ALL_FAULTS
from stormcellar.harness.servers.findings.journal import Journal, SortRecord
from stormcellar.harness.servers.model.failure import Place, failures_in
from stormcellar.harness.servers.report import summary
from stormcellar.harness.servers.report.headline import headline
from tests.harness.servers.report.test_overview import run

LOST, FIRST, SECOND = "dumps: lost *", Script(("put k1",)), Script(("copy k1 k2",))


@pytest.fixture
def journal(tmp_path):
    (tmp_path / "run").mkdir()
    RunDir(tmp_path / "run").write_plan(Plan(situation="kill", faults=("kill",)))
    return Journal(tmp_path)


@pytest.mark.parametrize(
    ("words", "findings"),
    [(["qzk", "wxy", "mno"], 1), (["index", "entry", "index", "entry"], 2), (["a.c:1", "a.c:2", "b.c:7"], 3)],
)
def test_crash_with_varying_id(journal, words, findings):
    first, *others = [f"crashes: panic: the segment {word} is gone" for word in words]
    journal.add(run(first))
    for name in others:
        journal.add(run(name, of_cause=first))
    assert len(journal.findings) == findings
    journal.add(run("crashes: panic: the segment uvw is gone"))
    journal.add(run("crashes: panic: the segment uvw is torn"))
    assert len(Journal(journal.folder).findings) == (2 if findings == 1 else findings + 2)


def test_merge_needs_each_script(journal):
    for script in (FIRST, SECOND):
        journal.add(run(LOST, script=script, folder="run"))
    journal.add(SortRecord(explained=(("lost *", FIRST),), cause=LOST))
    assert list(journal.findings[LOST].unexplained()) == [SECOND]
    assert next_purpose(journal.followed[LOST]) is Purpose.SORT
    journal.add(SortRecord(explained=(("lost *", SECOND),), cause=LOST))
    assert not journal.findings


@pytest.mark.parametrize(("failed", "is_repeated"), [(10, False), (9, True)])
def test_ten_of_ten_is_enough(journal, failed, is_repeated):
    journal.add(run(f"{LOST} after put", script=FIRST, folder="run", is_shrunk=True, copies=(failed, 10)))
    assert bool(journal.followed) == is_repeated


def test_fault_is_untested_until_deleted(journal):
    result = run("set: lost", folder="run")
    (failure,) = failures_in(result.trial)
    journal.add(result.with_outcome(failures=(replace(failure, place=Place(follows_fault=True)),)))
    assert journal.findings["set: lost"].has_untested_faults
    journal.add(run(purpose="deletion", of_cause="set: lost", deleted=ALL_FAULTS))
    assert not journal.findings["set: lost"].has_untested_faults


def test_accepted_bugs_are_counted(journal):
    for count in (2, 3):
        journal.add(SortRecord(accepted={"old": count}))
    old, fixed = summary.accepted_bugs(["old", "fixed"], journal)
    assert "5 times" in old
    assert "did not come back" in fixed


@pytest.mark.parametrize(
    "event", ["n1 exited with status 1", "n1 exited with status 1 at 3.1 s, before any fault"]
)
def test_headline_ends_after_no_label(event):
    (failure,) = failures_in(run("crashes: exited").trial)
    assert not headline(replace(failure, claim=f"{event}: its log ends with: {'x' * 200}")).endswith("with")
