"""Stalls of the harness."""

from __future__ import annotations

from pathlib import Path

from stormcellar.harness.core.records.run_dir import read_lines
from stormcellar.harness.core.runner.stalls import Stall, StallDetector, describe_stalls


def test_short_pause_is_no_stall(tmp_path: Path) -> None:
    detector = StallDetector(tmp_path / "spans")
    for now_s in (0.1, 0.2, 0.6, 3.0, 3.1, 3.9):
        detector.tick(now_s)
    assert detector.spans == [(0.6, 3.0), (3.1, 3.9)]
    (sentence,) = describe_stalls(detector.spans)
    assert sentence.startswith("the harness stalled 2 times, 3.2 s in all (for 2.4 s at 0.6 s), ")


def test_stall_at_start(tmp_path: Path) -> None:
    detector = StallDetector(tmp_path / "spans")
    detector.tick(0.7)
    assert detector.spans == [(0.0, 0.7)]


def test_read_stalls_of_killed_run(tmp_path: Path) -> None:
    detector = StallDetector(tmp_path / "spans")
    assert read_lines(tmp_path / "spans", Stall) == []
    detector.tick(1.5)
    detector.tick(3.0)
    with (tmp_path / "spans").open("ab") as file:
        file.write(b"[4.0, 5")
    assert read_lines(tmp_path / "spans", Stall) == detector.spans


def test_unwritable_stall_file_is_ignored(tmp_path: Path) -> None:
    detector = StallDetector(tmp_path / "gone/spans")
    detector.tick(2.0)
    assert detector.spans == [(0.0, 2.0)]


def test_description_without_stalls() -> None:
    assert describe_stalls([]) == []
    assert describe_stalls([(1.0, 2.0)])[0].startswith("the harness stalled once (for 1.0 s at 1.0 s), ")
