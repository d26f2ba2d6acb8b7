"""The report files of `harness run` and `harness analyze`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.command import call_harness


@pytest.mark.real
def test_run_and_analyze_write_report(tmp_path: Path) -> None:
    done = call_harness(tmp_path, "run", "--time-limit", "5", "--seed", "1", "--faults", "clock")
    assert done.returncode == 0, done.stdout + done.stderr
    latest = tmp_path / "runs" / "latest"
    names = ("report.html", "latency.svg", "rate.svg", "clocks.svg")
    written = {name: (latest / name).read_text() for name in names}
    assert (latest / "nodes.jsonl").read_text().count("\n") >= 5
    assert "report.html" in done.stdout
    assert 'class="verdict"' in written["report.html"]
    for name in names:
        (latest / name).unlink()
    assert call_harness(tmp_path, "analyze", "latest").returncode == 0
    again = {name: (latest / name).read_text() for name in names}
    assert {name: again[name] for name in names[1:]} == {name: written[name] for name in names[1:]}
    assert 'class="verdict"' in again["report.html"]
