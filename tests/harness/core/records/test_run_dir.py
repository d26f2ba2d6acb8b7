"""The run directory: names, atomic files, and the link to the newest run."""

import errno
import json
import os
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import pytest

from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.records import atomic_write
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import (
    ArtifactsError,
    RunDir,
    create_run_dir,
    find_run_dir,
    point_latest,
    read_lines,
)
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.core.runner.stalls import Stall

NOW = datetime(2026, 1, 31, 14, 22, 33, 123_999, tzinfo=UTC)


RESULTS = """{
  "a": {
    "x": [
      1,
      2,
      3
    ],
    "y": null
  },
  "b": 1
}
"""


def test_create_names_workload_and_time(tmp_path):
    run = create_run_dir(tmp_path / "runs", "register", NOW)
    assert run.path == tmp_path / "runs" / "register" / "20260131T142233.123Z"
    assert run.nodes.is_dir()
    elsewhere = NOW.astimezone(timezone(timedelta(hours=9)))
    assert create_run_dir(tmp_path / "other", "register", elsewhere).path.name == run.path.name


def test_create_twice_in_one_millisecond(tmp_path):
    names = [create_run_dir(tmp_path, "register", NOW).path.name for _ in range(3)]
    assert names == ["20260131T142233.123Z", "20260131T142233.123Z-2", "20260131T142233.123Z-3"]


def test_create_in_unwritable_place(tmp_path):
    (tmp_path / "register").write_text("in the way")
    with pytest.raises(ArtifactsError, match="register must be a directory, but is a file"):
        create_run_dir(tmp_path, "register", NOW)
    with pytest.raises(ArtifactsError, match="could not be made: Not a directory"):
        create_run_dir(tmp_path / "register", "x", NOW)


def test_run_directory_has_all_files(tmp_path):
    run = create_run_dir(tmp_path, "register", NOW)
    run.write_plan(Plan(seed=9))
    run.write_faults(
        [FaultEntry("kill", "kill", None, 1.0), FaultEntry("pause", "pause", {"nodes": ["n1"]}, 2.5)]
    )
    run.write_results({"b": 1, "a": {"y": float("nan"), "x": {3, 1, 2}}})
    assert run.read_plan() == Plan(seed=9)
    assert [entry["fault"] for entry in json.loads(run.faults.read_bytes())] == ["kill", "pause"]
    assert run.results.read_text() == RESULTS
    assert sorted(path.name for path in run.path.iterdir()) == [
        "faults.json",
        "nodes",
        "plan.json",
        "results.json",
    ]


def test_read_plan_without_file(tmp_path):
    with pytest.raises(PlanError, match=r"the plan .*plan\.json cannot be read: No such file"):
        RunDir(tmp_path).read_plan()


def test_read_results_with_and_without_results(tmp_path):
    run = create_run_dir(tmp_path, "register", NOW)
    assert run.read_results(RecordedRun) is None
    run.write_results({"status": "failed", "interrupted_s": 1.5, "failures": ["a node died"], "notes": ["a"]})
    assert run.read_results(RecordedRun) == RecordedRun([], "", 1.5, ["a node died"], ["a"])
    run.results.write_text("[")
    assert run.read_results(RecordedRun) is None


def test_stalls_of_earlier_release(tmp_path):
    assert RunDir(tmp_path).stalls.name == "stalls.jsonl"
    (tmp_path / "stood_still.jsonl").write_text("[1.5,2.5]\n")
    assert read_lines(RunDir(tmp_path).stalls, Stall) == [Stall(1.5, 2.5)]


@pytest.mark.parametrize("step", ["fsync", "replace"])
def test_failed_write_keeps_old_file(tmp_path, monkeypatch, step):
    path = tmp_path / "plan.json"
    write_atomically(path, b"old")

    def full(*args):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(*((atomic_write.os, "fsync") if step == "fsync" else (Path, "replace")), full)
    with pytest.raises(ArtifactsError, match=r"plan\.json could not be written: No space left on device"):
        write_atomically(path, b"new")
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]


def test_file_is_synced_before_rename(tmp_path, monkeypatch):
    steps = []
    fsync, replace = os.fsync, Path.replace
    monkeypatch.setattr(atomic_write.os, "fsync", lambda fd: (steps.append("sync"), fsync(fd)))
    monkeypatch.setattr(Path, "replace", lambda old, new: (steps.append("rename"), replace(old, new)))
    write_atomically(tmp_path / "x", b"1")
    assert steps == ["sync", "rename", "sync"]


def test_latest_is_relative_link(tmp_path):
    for workload in ("register", "sets"):
        run = create_run_dir(tmp_path, workload, NOW)
        assert point_latest(tmp_path, run) is None
    assert os.readlink(tmp_path / "latest") == "sets/20260131T142233.123Z"
    moved = tmp_path.rename(tmp_path.with_name("moved"))
    assert (moved / "latest").resolve() == moved / "sets" / "20260131T142233.123Z"


@pytest.mark.parametrize("kind", ["file", "directory"])
def test_latest_that_is_no_link(tmp_path, kind):
    latest = tmp_path / "latest"
    latest.write_text("mine") if kind == "file" else latest.mkdir()
    sentence = point_latest(tmp_path, create_run_dir(tmp_path, "register", NOW))
    assert (
        sentence == f"{latest} is not a symbolic link, so it was left as it is and does not point to this run"
    )
    assert latest.read_text() == "mine" if kind == "file" else latest.is_dir()


def test_latest_that_is_dangling(tmp_path):
    (tmp_path / "latest").symlink_to("gone")
    run = create_run_dir(tmp_path, "register", NOW)
    assert point_latest(tmp_path, run) is None
    assert (tmp_path / "latest").resolve() == run.path


def test_latest_that_cannot_be_created(tmp_path):
    run = create_run_dir(tmp_path, "register", NOW)
    sentence = point_latest(tmp_path / "gone", run)
    assert sentence is not None
    assert sentence.endswith("latest could not be pointed to this run: No such file or directory")


def test_find_by_directory_file_or_latest(tmp_path):
    run = create_run_dir(tmp_path, "register", NOW)
    run.history.write_text("")
    point_latest(tmp_path, run)
    assert find_run_dir(tmp_path, str(run.path)).path == run.path
    assert find_run_dir(tmp_path, str(run.history)).path == run.path
    assert find_run_dir(tmp_path, "latest").path == run.path.resolve()


def test_find_of_missing_run(tmp_path):
    with pytest.raises(ArtifactsError, match="latest does not exist"):
        find_run_dir(tmp_path, "latest")
    (tmp_path / "latest").symlink_to("gone")
    with pytest.raises(ArtifactsError, match="latest points to a run that is gone"):
        find_run_dir(tmp_path, "latest")
    with pytest.raises(ArtifactsError, match="nowhere does not exist"):
        find_run_dir(tmp_path, "nowhere")
    with pytest.raises(ArtifactsError, match="xx does not exist"):
        find_run_dir(tmp_path, 5000 * "x")
    with pytest.raises(ArtifactsError, match=r"is not the directory of a run: it has no history\.jsonl"):
        find_run_dir(tmp_path, str(tmp_path))
