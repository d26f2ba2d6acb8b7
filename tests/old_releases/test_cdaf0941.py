"""The runs, searches and findings that release 0.7.0 wrote (format 10) are opened whole, resumed and
replayed. The commands that it printed still work, and the names of its findings still accept them."""

import json
import signal
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest

from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.records import recorded_plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.search.ledger import Ledger
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.findings.stored_result import stored as as_stored
from stormcellar.harness.servers.model.defects import Defect
from tests.e2e.test_search_of_servers import started
from tests.old_releases.stored import is_read_whole
from tests.old_releases.test_d1f03056_files import records_of
from tests.support.command import eventually, harness


class Search(NamedTuple):
    folder: str
    options: str
    findings: list[str]


SEARCHES = {
    "sweep": Search(
        "runs/fuzz/20270104T053551.007Z",
        "--set flaw=stop --sweep only --faults step:stop --workload set",
        ["set: lost after a stop in the recovery"],
    ),
    "swept dumps": Search(
        "runs/fuzz/20270104T053550.150Z",
        "--set flaw=notes --sweep only --faults step:crash-before,compact",
        [
            "dumps: lost after a crash in the recovery",
            "dumps: lost after a crash",
            "dumps: lost after a fault in the recovery from a crash",
        ],
    ),
    "commands": Search(
        "runs/fuzz/20270104T053624.687Z",
        "--set flaw=forgets --sweep off --faults kill --workload dumps",
        ["dumps: lost notes"],
    ),
    "rounds": Search(
        "runs/fuzz/20270104T053624.966Z",
        "--set flaw=forgets --sweep off --faults kill --workload set --rate 20",
        ["set: lost"],
    ),
}
RUNS = {
    "runs/set/20270104T053657.173Z": "run --system db:Db --set flaw=forgets --situation kill "
    "--time-limit 0.1 --rate 20 --fault-interval 0.4 --seed 1",
    "runs/register/20270104T053702.464Z": "run --level one --nodes 3 --faults partition:isolate@n1 "
    "--time-limit 6 --rate 20 --seed 1",
}
"""The failed runs, each with the command that the release printed for it."""
FINDINGS = [f"{search.folder}/findings/1" for search in SEARCHES.values()]
EACH_SEARCH = pytest.mark.parametrize("search", SEARCHES.values(), ids=SEARCHES)


@pytest.fixture
def project(tmp_path):
    with tarfile.open(Path(__file__).parent / "cdaf0941/project.tar.xz") as archive:
        archive.extractall(tmp_path)
    return tmp_path


@pytest.mark.slow
def test_files_lose_no_field(project):
    plans, results = list(project.rglob("plan.json")), list(project.rglob("results.json"))
    stems = {folder.with_suffix("") for folder in (project / "runs/failures").iterdir()}
    kept = {folder: entry for stem in stems for folder, entry in Ledger(stem).entries().items()}
    assert (len(plans), len(results), len(kept)) == (26, 20, 6)
    for path in plans:
        stored, plan = json.loads(path.read_text()), recorded_plan.load(path)
        assert stored.pop("format") == 10
        assert tuple(OwnFault(*fields) for fields in stored.pop("own_faults", ())) == plan.own_faults
        assert is_read_whole(stored, plan), path
    for path in results:
        assert is_read_whole(json.loads(path.read_text())["verdict"], RunDir(path.parent).read_verdict())
    for folder, entry in kept.items():
        assert is_read_whole(json.loads((folder / "finding.json").read_text()), entry)


@pytest.mark.slow
@EACH_SEARCH
def test_journal_loses_no_field(project, search):
    journal, stored = Journal(project / search.folder), records_of(project / search.folder / "journal.jsonl")
    assert list(journal.findings) == search.findings
    assert is_read_whole([each for each in stored if each["type"] == "sweep"], journal.sessions)
    for old, run in zip([each for each in stored if each["type"] == "run"], journal.runs, strict=True):
        assert tuple(msgspec.convert(old.pop("defects", []), list[Defect])) == run.defects  # they have sets
        assert is_read_whole(old, as_stored(run))


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize("command", [*RUNS.values(), *[f"replay {folder}" for folder in FINDINGS]])
def test_printed_command_still_fails(project, command):
    done = harness(project, *command.split())
    assert done.returncode == 1, done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.parametrize("folder", [*RUNS, *FINDINGS])
def test_analysis_keeps_the_verdict(project, folder):
    done = harness(project, "analyze", folder)
    assert done.returncode == 1, done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
@EACH_SEARCH
def test_regression_test_still_fails(project, search):
    plan = project / search.folder / "findings/1/finding.plan.json"
    plan.rename(project / "lost.plan.json")
    command = [sys.executable, "-m", "pytest", "--chaos", "lost.plan.json"]
    done = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
    assert (done.returncode, "invalid: " in done.stdout) == (1, True), done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
@EACH_SEARCH
def test_old_names_accept_search(project, search):
    accept = [f"--accept={name}" for name in search.findings]
    words = ("fuzz", "--system", "db:Db", "--seed", "1", "--runs", "1", *search.options.split())
    done = harness(project, *words, *accept)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.real
@pytest.mark.needs("linux")
@EACH_SEARCH
def test_search_is_resumed(project, search):
    """It is interrupted once it has recorded a further result, because shrinking would take minutes."""
    file = project / search.folder / "journal.jsonl"
    before = file.read_text()
    with started(project, "fuzz", "--resume", search.folder, "--time", "5m", "--jobs", "1") as resumed:
        try:
            eventually(lambda: resumed.poll() is not None or '"run"' in file.read_text()[len(before) :])
        finally:
            resumed.send_signal(signal.SIGINT)
        output = resumed.communicate()[0]
    assert resumed.returncode == 1, output
    assert file.read_text().startswith(before)
    assert [name for name in search.findings if name not in output] == [], output
