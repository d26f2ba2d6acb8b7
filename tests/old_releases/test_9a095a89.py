"""The searches and findings that release 0.6.0 wrote (format 9) are opened whole, resumed and replayed."""

import shutil
import signal
from pathlib import Path

import msgspec
import pytest
from stormcellar.harness.search.servers.commands.defects import Defect
from stormcellar.harness.search.servers.gist import gist
from stormcellar.harness.search.servers.journal import Journal
from stormcellar.harness.search.servers.run import Deadline
from stormcellar.harness.search.servers.sweep.job import repeat_isolated, sweep_isolated
from stormcellar.harness.search.servers.sweep.planner import SweepPlanner

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.rounds import Rounds
from stormcellar.harness.search.examination import Purpose, RealFailure, followed, next_purpose
from stormcellar.harness.search.findings import Finding
from stormcellar.harness.search.fuzz.draw import space_of
from tests.e2e.test_search_of_servers import started
from tests.old_releases.stored import is_read_whole
from tests.old_releases.test_d1f03056_files import records_of
from tests.support.command import eventually, harness
from tests.support.ledger import LEDGER

RELEASE = Path(__file__).parent / "9a095a89"
SEARCHES = {
    "sweep": ("runs/fuzz/20270102T074016.416Z", "set: lost after a stop in the recovery"),
    "swept dumps": ("runs/fuzz/20270102T074028.452Z", "dumps: lost after a crash"),
    "commands": ("runs/fuzz/20270102T074053.366Z", "dumps: lost notes after 82"),
    "rounds": ("runs/fuzz/20270102T074116.243Z", "set: lost"),
}
EACH_SEARCH = pytest.mark.parametrize(("search", "cause"), SEARCHES.values(), ids=SEARCHES)


@pytest.fixture
def project(tmp_path):
    return shutil.copytree(RELEASE, tmp_path / "project")


@EACH_SEARCH
def test_journal_loses_no_field(search, cause):
    journal, stored = Journal(RELEASE / search), records_of(RELEASE / search / "journal.jsonl")
    assert is_read_whole([each for each in stored if each["type"] == "sweep"], journal.sweeps)
    runs = [each for each in stored if each["type"] == "run"]
    for old, run in zip(runs, journal.runs, strict=True):
        assert tuple(msgspec.convert(old.pop("defects"), list[Defect])) == run.defects  # they have sets
        assert is_read_whole(old, run)
    assert journal.findings[cause].repeated(with_past=False) == 3
    assert journal.findings[cause].failure.severity is Severity.LOST
    assert journal.findings[cause].suspect.run.trial.summary in gist(journal.findings[cause].suspect)


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("path", ["findings/1", "findings/1/finding.plan.json"])
@EACH_SEARCH
def test_finding_is_replayed(project, search, cause, path):
    done = harness(project, "replay", f"{search}/{path}")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "it failed in 1 of 1 run"), done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
@EACH_SEARCH
def test_search_is_resumed(project, search, cause):
    """It is interrupted once the finding has come back, because shrinking would take minutes."""
    folder = project / search
    before = (folder / "journal.jsonl").read_text()

    def reports():
        texts = [path.read_text() for path in folder.glob("findings/[0-9]/report.md")]
        return [text for text in texts if f"`{cause.removeprefix('dumps: ')}`" in text]

    with started(project, "fuzz", "--resume", search, "--runs", "1", "--jobs", "1") as resumed:
        try:
            eventually(lambda: resumed.poll() is not None or reports())
        finally:
            resumed.send_signal(signal.SIGINT)
        output = resumed.communicate()[0]
    assert cause in Journal(folder).findings, output
    assert (folder / "journal.jsonl").read_text().startswith(before)
    assert "kill_nodes n1" in reports()[0]


@pytest.mark.real
@pytest.mark.parametrize(("name", "code"), [("sweep", 1), ("swept dumps", 2), ("commands", 1), ("rounds", 1)])
def test_finding_is_analyzed(project, name, code):
    """The release has not recorded a sweep's dumps. The second analysis finds the results of the first."""
    for _ in range(2):
        done = harness(project, "analyze", f"{SEARCHES[name][0]}/findings/1")
        assert done.returncode == code, done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
def test_moved_finding_is_shrunk(tmp_path):
    search, cause = SEARCHES["sweep"]
    shutil.copytree(RELEASE / search / "findings/1", tmp_path / "sent")
    done = harness(tmp_path, "shrink", "sent")
    assert done.returncode == 0, done.stdout + done.stderr
    assert cause in (tmp_path / "runs/latest/finding.plan.json").read_text()


@pytest.mark.real
@pytest.mark.needs("linux")
def test_old_functions_still_sweep(tmp_path):
    space = space_of({"system": LEDGER, "cluster": "local", "seed": 1, "set": ("flaw=forgets",)})
    order = SweepPlanner(space, Journal(tmp_path), "only").order(has_rounds=False)
    _, ((of_dumps, _), (ran, _)) = sweep_isolated(order, Deadline(), NAMES_ONLY, tmp_path / "job")
    assert of_dumps.trial.cause == "dumps: lost notes"
    again = repeat_isolated(
        Rounds((ran.plan,), strikes=ran.strikes), Deadline(), NAMES_ONLY, tmp_path / "again"
    )
    assert again.trial.cause == ran.trial.cause == "set: lost"


def test_old_finding_is_examined():
    (finding,) = followed([Finding(RealFailure(cause=None, name="lost"), None)])
    assert next_purpose(finding) is Purpose.REPEAT_ALONE
