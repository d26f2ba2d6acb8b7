"""What release 0.5.0 wrote (format 8) is opened whole, and the commands that it printed still work.

Its search of a real Redis was interrupted after four failed rounds and one repetition.
"""

import json
import shlex
import shutil
import signal
from pathlib import Path

import msgspec
import pytest

from stormcellar.harness.servers.findings.stored_result import stored as as_stored
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.records import recorded_plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.races.model.operations import Suite
from stormcellar.harness.races.search.memory import SuiteMemory
from stormcellar.harness.search.fingerprint import Fingerprint
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.servers.journal import Journal
from stormcellar.harness.search.ledger import Ledger
from stormcellar.harness.statements.recording import read_recording
from tests.e2e.test_search_of_servers import started
from tests.old_releases.stored import is_read_whole
from tests.old_releases.test_d1f03056_files import LOST, REDIS, SEARCHED, records_of, with_sorted_lists
from tests.old_releases.test_e2836b5c import SIMULATOR
from tests.support.command import eventually, harness

RELEASE = Path(__file__).parent / "8156e1bb"
RACE = "runs/pytest/test-visit/20270101T191348.790Z"
CRASH = "runs/pytest/test-visit/20270101T191402.394Z"
CAMPAIGN = "runs/fuzz/20270101T191508.906Z"
SERVER_SEARCH = "runs/fuzz/20270101T191319.582Z"
SERVER_COMMAND = (
    *("fuzz", "--system", "cache:Cache", "--cluster", "local", "--nodes", "1", "--workload", "set"),
    *("--faults", "kill", "--rate", "20", "--concurrency", "2", "--seed", "1", "--jobs", "1"),
)


@pytest.fixture
def project(tmp_path):
    return shutil.copytree(RELEASE, tmp_path / "project")


def cause_of(project, printed_command):
    """Runs a command that has to find a violation."""
    done = harness(project, *shlex.split(printed_command)[1:])
    assert done.returncode == 1, done.stdout + done.stderr
    return RunDir(project / "runs/latest").read_verdict().cause


def printed_for(search):
    """The command that the release printed for the first failure of a search."""
    return records_of(RELEASE / search / "runs.jsonl")[0]["replay"]


def test_plans_lose_no_setting():
    paths = list(RELEASE.rglob("*plan.json"))
    assert len(paths) == 14
    for path in paths:
        stored = json.loads(path.read_text())
        plan = recorded_plan.load(path)
        assert stored.pop("format") == 8
        # These records are stored as lists, at whose end today's fields follow.
        assert tuple(OwnFault(*fields) for fields in stored.pop("own_faults")) == plan.own_faults
        assert is_read_whole(stored, plan), path


def test_verdicts_lose_no_field():
    paths = list(RELEASE.rglob("results.json"))
    assert len(paths) == 6
    for path in paths:
        assert is_read_whole(json.loads(path.read_text())["verdict"], RunDir(path.parent).read_verdict())


@pytest.mark.parametrize("folder", [RACE, CRASH])
def test_every_step_is_read(folder):
    path = RunDir(RELEASE / folder).steps
    recording = read_recording(path)
    assert len(recording.sources) + len(recording.stops) + len(recording.steps) == len(records_of(path)) - 1


@pytest.mark.parametrize(("stem", "count"), [("test-visit", 2), ("fuzz-b3e35d2fd78c", 1)])
def test_kept_findings_lose_no_field(stem, count):
    entries = Ledger(RELEASE / "runs/failures" / stem).entries()
    assert len(entries) == count
    for folder, entry in entries.items():
        assert is_read_whole(json.loads((folder / "finding.json").read_text()), entry)


def test_searched_pairs_lose_no_field():
    stored = json.loads((RELEASE / SEARCHED).read_text())
    memory = SuiteMemory(RELEASE / SEARCHED, Suite(), msgspec.convert(stored["fingerprint"], Fingerprint))
    read = json.loads(msgspec.json.encode(memory.results))
    assert is_read_whole(with_sorted_lists(stored["results"]), with_sorted_lists(read))
    assert "race: books.copies too high in library.lend" in json.dumps(read)


@pytest.mark.parametrize("folder", [CAMPAIGN, SERVER_SEARCH])
def test_trials_lose_no_field(project, folder):
    trials = list(Campaign(project / folder).results.values())
    assert is_read_whole(records_of(RELEASE / folder / "runs.jsonl"), trials)


def test_journal_loses_no_field():
    journal = Journal(RELEASE / SERVER_SEARCH)
    assert is_read_whole(
        records_of(RELEASE / SERVER_SEARCH / "journal.jsonl"), list(map(as_stored, journal.runs))
    )
    assert list(journal.findings) == [LOST]


@pytest.mark.real
def test_printed_simulation_still_fails(project):
    assert str(cause_of(project, printed_for(CAMPAIGN))) == "promises: stale read"


@pytest.mark.real
@SIMULATOR
def test_printed_replay_shows_the_race(project):
    assert cause_of(project, f"harness replay {RACE}").kinds == ("race: books.copies",)


@pytest.mark.real
@REDIS
def test_printed_situation_still_fails(project):
    assert "--situation 'kill alone'" in printed_for(SERVER_SEARCH)
    assert str(cause_of(project, printed_for(SERVER_SEARCH))) == LOST


@pytest.mark.real
def test_printed_analysis_keeps_the_cause(project):
    run = RunDir(project / SERVER_SEARCH / "runs/1")
    done = harness(project, "analyze", f"{SERVER_SEARCH}/runs/1")
    assert done.returncode == 1, done.stdout + done.stderr
    assert str(run.read_verdict().cause) == LOST
    assert "14 of 25 acknowledged elements" in run.report.read_text()


@pytest.mark.real
@REDIS
def test_server_search_is_continued(project):
    """The search is interrupted again after its first new round, because shrinking would take minutes."""
    folder = project / SERVER_SEARCH
    before = (folder / "journal.jsonl").read_text()

    def seeds():
        return [run.trial.seed for run in Journal(folder).runs if run.purpose == "random"]

    with started(project, *SERVER_COMMAND) as search:
        try:
            eventually(lambda: search.poll() is not None or len(seeds()) > 4)
        finally:
            search.send_signal(signal.SIGINT)
        output = search.communicate()[0]
    assert search.returncode == 1, output
    assert seeds()[:5] == [1, 2, 3, 4, 5]
    assert (folder / "journal.jsonl").read_text().startswith(before)
    assert LOST in (folder / "findings/1/report.md").read_text()
