"""`harness shrink` finds a small run, and a test that fails until the bug is mended."""

from __future__ import annotations

import json
import runpy
from pathlib import Path

import pytest

from stormcellar.harness import cli
from stormcellar.harness.core.records.run_dir import find_run_dir

SYSTEM = "tests.support.broken_store:BrokenStore"
RUN = f"run --quiet --system {SYSTEM} --seed 1 --time-limit 1s --rate 100 --faults"
VALID = "run --quiet --faults none --seed 1 --time-limit 0.5 --rate 100"


@pytest.mark.real
def test_shrunk_run_fails_until_the_bug_is_mended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[3]))
    monkeypatch.chdir(tmp_path)
    assert cli.main([*RUN.split(), "kill"]) == 1
    assert cli.main(["shrink", "latest"]) == 0
    shrunk = find_run_dir(Path("runs"), "latest")
    assert len((shrunk.path / "schedule.jsonl").read_text().splitlines()) <= 3
    assert shrunk.read_plan().faults == ()
    written = shrunk.path / "test_reproduction.py"
    with pytest.raises(AssertionError):
        runpy.run_path(str(written))["test_linearizable"](tmp_path)
    written.write_text(written.read_text().replace(SYSTEM, "store"))
    runpy.run_path(str(written))["test_linearizable"](tmp_path)


def test_shrink_refuses_valid_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert cli.main(VALID.split()) == 0
    assert cli.main(["shrink", "latest"]) == 254


@pytest.mark.parametrize("lines", ["{", json.dumps({"process": "nemesis", "f": "kill"})])
def test_schedule_that_cannot_be_played(lines: str, tmp_path: Path) -> None:
    schedule = tmp_path / "schedule.jsonl"
    schedule.write_text(lines)
    assert cli.main(["run", "--faults", "none", "--schedule", str(schedule)]) == 254
