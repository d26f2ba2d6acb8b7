"""The files that bf7aca8a wrote (format 3) are analyzed, reported and replayed."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.search.fuzz.campaign import Campaign
from tests.support.command import LIMIT_S, call_harness, harness

SERVERS = pytest.mark.needs("linux", "cc", "postgres")
FINDINGS = {
    "scenario": "no_seat_is_sold_twice",
    "race": "race: shows.free",
    "crash": "crash: missing row in tickets",
}


@pytest.fixture
def project(tmp_path):
    return shutil.copytree(Path(__file__).parent / "bf7aca8a", tmp_path / "project")


def only_run(project, folder):
    (path,) = (project / "runs" / folder).iterdir()
    return RunDir(path)


def run_pytest(project, *words):
    command = [sys.executable, "-m", "pytest", "-q", "--chaos", *words]
    return subprocess.run(command, cwd=project, capture_output=True, text=True, timeout=LIMIT_S, check=False)


def test_store_run_is_analyzed(project):
    run = only_run(project, "shrunk")
    cause = run.read_verdict().cause
    assert call_harness(project, "analyze", str(run.path)).returncode == 1
    assert run.read_verdict().cause == cause
    assert "stale" in run.report.read_text()


def test_store_run_is_replayed(project):
    run = only_run(project, "shrunk")
    assert call_harness(project, "replay", str(run.path)).returncode == 1
    assert only_run(project, "replay").read_verdict().cause == run.read_verdict().cause


@pytest.mark.real
def test_generated_test_still_fails(project):
    done = run_pytest(project, str(only_run(project, "shrunk").path / "test_reproduction.py"))
    assert "1 failed" in done.stdout
    assert "stale" in done.stdout.rpartition("AssertionError: ")[2], done.stdout


@pytest.mark.real
def test_campaign_is_continued(project):
    path = only_run(project, "fuzz").path
    before = (path / "runs.jsonl").read_text()
    done = harness(project, "fuzz", "--resume", str(path), "--runs", "3", "--jobs", "1")
    assert done.returncode == 1, done.stderr
    assert (path / "runs.jsonl").read_text().startswith(before)
    assert sorted(Campaign(path).results) == [1, 2, 3]


@pytest.mark.real
@SERVERS
@pytest.mark.parametrize("name", FINDINGS)
def test_service_run_is_analyzed(project, name):
    run = only_run(project, f"pytest/test-{name}")
    done = harness(project, "analyze", str(run.path))
    assert done.returncode == 1, done.stdout + done.stderr
    assert run.read_verdict().cause.kinds == (FINDINGS[name],)
    assert "UPDATE shows SET free = 999" in run.report.read_text()


@pytest.mark.real
@SERVERS
@pytest.mark.parametrize("name", FINDINGS)
def test_service_run_is_replayed(project, name):
    done = harness(project, "replay", str(only_run(project, f"pytest/test-{name}").path))
    assert done.returncode == 1, done.stdout + done.stderr
    assert only_run(project, "replay").read_verdict().cause.kinds == (FINDINGS[name],)
    assert "tickets.py:24" in done.stdout


@pytest.mark.real
@SERVERS
@pytest.mark.parametrize("name", FINDINGS)
def test_kept_failure_is_tried_first(project, name):
    done = run_pytest(project, "--chaos-sim", "-x", f"sales.py::test_{name}")
    assert done.returncode == 1
    assert "earlier search, which was tried first" in done.stdout, done.stdout


@pytest.mark.real
@SERVERS
def test_accepted_names_still_match(project):
    done = run_pytest(project, "--chaos-sim", "sales.py::test_accepted")
    assert done.returncode == 0, done.stdout
    assert done.stdout.count("accepted by") == 2, done.stdout
