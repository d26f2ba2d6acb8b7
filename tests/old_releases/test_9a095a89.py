"""The searches and findings that release 0.6.0 wrote (format 9) are opened whole, resumed and replayed. The
commands that it printed still work, and the names of its findings still accept them."""

import json
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from stormcellar.harness.servers.findings.stored_result import stored as as_stored
from stormcellar.harness.search.servers.commands.defects import Defect
from stormcellar.harness.search.servers.gist import gist
from stormcellar.harness.search.servers.journal import Journal
from stormcellar.harness.search.servers.run import Deadline
from stormcellar.harness.search.servers.sweep.job import repeat_isolated, sweep_isolated
from stormcellar.harness.search.servers.sweep.planner import SweepPlanner

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.records import recorded_plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.rounds import Rounds
from stormcellar.harness.search.examination import Purpose, RealFailure, followed, next_purpose
from stormcellar.harness.search.findings import Finding
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.search.ledger import Ledger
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


def printed_for(name):
    """The arguments of the command that the release printed for the finding of a search."""
    search, cause = SEARCHES[name]
    return shlex.split(Journal(RELEASE / search).findings[cause].suspect.run.trial.replay)[1:]


def test_plans_lose_no_setting():
    paths = list(RELEASE.rglob("plan.json"))
    assert len(paths) == 18
    for path in paths:
        stored, plan = json.loads(path.read_text()), recorded_plan.load(path)
        assert stored.pop("format") == 9
        assert tuple(OwnFault(*fields) for fields in stored.pop("own_faults")) == plan.own_faults
        assert is_read_whole(stored, plan), path


def test_verdicts_lose_no_field():
    paths = list(RELEASE.rglob("results.json"))
    assert len(paths) == 6
    for path in paths:
        assert is_read_whole(json.loads(path.read_text())["verdict"], RunDir(path.parent).read_verdict())


def test_kept_findings_lose_no_field():
    stems = {folder.with_suffix("") for folder in (RELEASE / "runs/failures").iterdir()}
    entries = {folder: entry for stem in stems for folder, entry in Ledger(stem).entries().items()}
    assert len(entries) == 7
    for folder, entry in entries.items():
        assert is_read_whole(json.loads((folder / "finding.json").read_text()), entry)


@EACH_SEARCH
def test_journal_loses_no_field(search, cause):
    journal, stored = Journal(RELEASE / search), records_of(RELEASE / search / "journal.jsonl")
    assert is_read_whole([each for each in stored if each["type"] == "sweep"], journal.sweeps)
    runs = [each for each in stored if each["type"] == "run"]
    for old, run in zip(runs, journal.runs, strict=True):
        assert tuple(msgspec.convert(old.pop("defects"), list[Defect])) == run.defects  # they have sets
        assert is_read_whole(old, as_stored(run))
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
@pytest.mark.parametrize("name", SEARCHES)
def test_printed_command_still_fails(project, name):
    done = harness(project, *printed_for(name))
    assert done.returncode == 1, done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
def test_regression_test_still_fails(project):
    shutil.copy(
        project / SEARCHES["commands"][0] / "findings/1/finding.plan.json", project / "lost.plan.json"
    )
    command = [sys.executable, "-m", "pytest", "--chaos", "lost.plan.json"]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
    assert (done.returncode, "invalid: dumps: " in done.stdout) == (1, True), done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("name", ["commands", "rounds"])
def test_old_name_accepts_run(project, name):
    done = harness(project, *printed_for(name), "--accept", SEARCHES[name][1])
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize(
    ("options", "names"),
    [
        ("--set flaw=stop --sweep only --faults step:stop --workload set", [SEARCHES["sweep"][1]]),
        (
            "--set flaw=notes --sweep only --faults step:crash-before,compact",
            ["dumps: lost after a crash", "dumps: lost after a crash in the recovery"],
        ),
        (
            "--set flaw=forgets --sweep off --faults kill --workload dumps",
            [f"dumps: lost notes after {command}" for command in range(100)],
        ),
    ],
    ids=["sweep", "swept dumps", "commands"],
)
def test_old_names_accept_search(project, options, names):
    """The release named the loss of all data once for each command, whereas today's name has no command."""
    shutil.rmtree(project / "runs")
    accept = [f"--accept={name}" for name in names]
    done = harness(
        project, "fuzz", "--system", "db:Db", "--seed", "1", "--runs", "1", *options.split(), *accept
    )
    assert (done.returncode, "came back" in done.stdout) == (0, True), done.stdout + done.stderr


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
