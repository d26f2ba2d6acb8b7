"""What release 0.4.0 wrote (format 7) is opened whole, and its searches are continued.

Its search of a real Redis was interrupted after it had found, repeated and shrunk one failure.
"""

import json
import shutil
import signal
from pathlib import Path

import msgspec
import pytest

from stormcellar.harness.servers.findings.stored_result import stored as as_stored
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
from tests.old_releases.test_e2836b5c import SIMULATOR, run_pytest
from tests.support.command import call_harness, eventually, harness

RELEASE = Path(__file__).parent / "d1f03056"
RACE = "runs/pytest/test-visit/20261231T220943.815Z"
CRASH = "runs/pytest/test-visit/20261231T220946.434Z"
CAMPAIGN = "runs/fuzz/20261231T221252.299Z"
SEARCHED = "runs/races/searched.json"

SERVER_SEARCH = "runs/fuzz/20261231T220953.325Z"
SERVER_COMMAND = (
    *("fuzz", "--system", "cache:Cache", "--cluster", "local", "--nodes", "1", "--workload", "set"),
    *("--faults", "kill", "--fault-interval", "0.5", "--time-limit", "1", "--rate", "20"),
    *("--concurrency", "2", "--seed", "1", "--jobs", "1"),
)
LOST = "set: lost"
REDIS = pytest.mark.needs("redis-server", "redis-sentinel")


@pytest.fixture
def project(tmp_path):
    return shutil.copytree(RELEASE, tmp_path / "project")


def records_of(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def with_sorted_lists(value):
    """Sorts the lists of plain values, because a set is stored in any order."""
    if isinstance(value, dict):
        return {name: with_sorted_lists(part) for name, part in value.items()}
    if not isinstance(value, list):
        return value
    parts = [with_sorted_lists(part) for part in value]
    return parts if any(isinstance(part, dict) for part in parts) else sorted(parts, key=repr)


def test_plans_lose_no_setting():
    paths = list(RELEASE.rglob("*plan.json"))
    assert len(paths) == 11
    for path in paths:
        stored = json.loads(path.read_text())
        assert stored.pop("format") == 7
        assert is_read_whole(stored, recorded_plan.load(path)), path


def test_verdicts_lose_no_field():
    paths = list(RELEASE.rglob("results.json"))
    assert len(paths) == 6
    for path in paths:
        assert is_read_whole(json.loads(path.read_text())["verdict"], RunDir(path.parent).read_verdict())


@pytest.mark.parametrize("folder", [RACE, CRASH])
def test_every_step_is_read(folder):
    path = RunDir(RELEASE / folder).steps
    _head, *records = records_of(path)
    recording = read_recording(path)
    assert recording.steps
    assert len(recording.sources) + len(recording.stops) + len(recording.steps) == len(records)


@pytest.mark.parametrize(("stem", "count"), [("test-visit", 2), ("fuzz-96680d6be1b6", 1)])
def test_kept_findings_lose_no_field(stem, count):
    entries = Ledger(RELEASE / "runs/failures" / stem).entries()
    assert len(entries) == count
    for folder, entry in entries.items():
        assert is_read_whole(json.loads((folder / "finding.json").read_text()), entry)


def test_searched_pairs_lose_no_field():
    stored = json.loads((RELEASE / SEARCHED).read_text())
    memory = SuiteMemory(RELEASE / SEARCHED, Suite(), msgspec.convert(stored["fingerprint"], Fingerprint))
    assert stored["format"] == 11
    read = json.loads(msgspec.json.encode(memory.results))
    assert is_read_whole(with_sorted_lists(stored["results"]), with_sorted_lists(read))
    assert "race: books.copies too high in library.lend" in json.dumps(read)


@pytest.mark.parametrize("folder", [CAMPAIGN, SERVER_SEARCH])
def test_trials_lose_no_field(project, folder):
    trials = list(Campaign(project / folder).results.values())
    assert is_read_whole(records_of(RELEASE / folder / "runs.jsonl"), trials)


def test_journal_loses_no_field():
    journal = Journal(RELEASE / SERVER_SEARCH)
    stored = records_of(RELEASE / SERVER_SEARCH / "journal.jsonl")
    assert is_read_whole(stored, [*map(as_stored, journal.runs), journal.shrunk[LOST]])
    assert list(journal.findings) == [LOST]


@pytest.mark.real
def test_simulated_search_is_continued(project):
    done = call_harness(project, "fuzz", "--resume", CAMPAIGN, "--runs", "2", "--jobs", "1")
    assert done.returncode == 1, done.stdout + done.stderr
    old, new = records_of(project / CAMPAIGN / "runs.jsonl")
    assert [old] == records_of(RELEASE / CAMPAIGN / "runs.jsonl")
    assert new["seed"] == 8


@pytest.mark.slow
def test_failed_plan_still_fails(project):
    done = call_harness(project, "run", "--plan", f"{CAMPAIGN}/failures/7.plan.json")
    assert done.returncode == 1, done.stdout + done.stderr
    assert "stale" in RunDir(project / "runs/latest").read_verdict().summary


@pytest.mark.real
@SIMULATOR
def test_replay_shows_the_race(project):
    done = harness(project, "replay", RACE)
    assert done.returncode == 1, done.stdout + done.stderr
    assert RunDir(project / "runs/latest").read_verdict().cause.kinds == ("race: books.copies",)


@pytest.mark.real
@pytest.mark.needs("postgres", "mounts")
def test_search_for_races_is_continued(project):
    """The pair is searched again, because a new release changes the project's fingerprint."""
    (pair,) = json.loads((project / SEARCHED).read_text())["searched_in"]
    done = run_pytest(project, "--races", "checks.py")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "accepts 1 finding" in done.stdout, done.stdout
    assert json.loads((project / SEARCHED).read_text())["searched_in"] == {pair: 2}


@pytest.mark.real
def test_server_run_is_analyzed(project):
    run = RunDir(project / SERVER_SEARCH / "runs/1")
    done = harness(project, "analyze", str(run.path))
    assert done.returncode == 1, done.stdout + done.stderr
    assert str(run.read_verdict().cause) == LOST
    assert "20 of 20 acknowledged elements" in run.report.read_text()


@pytest.mark.real
@REDIS
def test_server_run_is_replayed(project):
    done = harness(project, "replay", f"{SERVER_SEARCH}/runs/1")
    assert done.returncode == 1, done.stdout + done.stderr
    assert str(RunDir(project / "runs/latest").read_verdict().cause) == LOST


@pytest.mark.real
@REDIS
def test_server_search_is_continued(project):
    folder = project / SERVER_SEARCH
    before = (folder / "journal.jsonl").read_text()
    done = harness(project, *SERVER_COMMAND, "--runs", "2")
    assert done.returncode == 1, done.stdout + done.stderr
    assert (folder / "journal.jsonl").read_text().startswith(before)
    assert [run.trial.seed for run in Journal(folder).runs if run.purpose == "random"] == [1, 2]
    assert f"3 of 3      {LOST}" in done.stdout
    assert "runs/1-smallest" in (folder / "report.html").read_text()
    assert not (folder / "unfinished").exists()
    assert list(project.glob("runs/failures/fuzz-*/schedule.jsonl"))


@pytest.mark.real
@REDIS
def test_server_finding_is_tried_first(project):
    """The new search is interrupted after the two operations of the smallest run. Their verdict is not
    compared, because on a busy machine the read comes before the restart has finished, as it did in 0.4.0."""
    (project / SERVER_SEARCH / "unfinished").unlink()

    def new_runs():
        folders = set(project.glob("runs/fuzz/2*")) - {project / SERVER_SEARCH, project / CAMPAIGN}
        return Journal(folders.pop()).runs if folders else []

    with started(project, *SERVER_COMMAND) as search:
        try:
            eventually(lambda: search.poll() is not None or new_runs())
        finally:
            search.send_signal(signal.SIGINT)
        output = search.communicate()[0]
    assert new_runs(), output
    first = new_runs()[0]
    assert (first.purpose, first.of_cause, first.trial.operations) == ("earlier", LOST, 2)
