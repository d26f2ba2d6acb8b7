"""Shortages of processor time."""

from __future__ import annotations

import threading
import time
from pathlib import Path

import pytest

from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow
from stormcellar.harness.core.records.run_dir import read_lines
from stormcellar.harness.core.runner.processors import (
    ProcessorMonitor,
    Shortage,
    blame_load,
    describe_shortages,
    own_usage,
    united,
)


def test_only_busy_windows_are_recorded(tmp_path: Path) -> None:
    monitor = ProcessorMonitor(tmp_path / "found")
    readings = [(0.0, 0), (0.5, 50), (1.0, 95), (2.0, 130), (3.0, 230)]
    for now_s, used in readings:
        monitor.tick(now_s, {"n1": (used, round(now_s * 100)), "n2": (0, 0)})
    assert monitor.found == [Shortage(0.0, 1.0, "n1", 0.95), Shortage(2.0, 3.0, "n1", 1.0)]
    assert (monitor.is_due(3.9), monitor.is_due(4.0)) == (False, True)
    with (tmp_path / "found").open("ab") as file:
        file.write(b'[4.0, 5.0, "n')
    assert read_lines(tmp_path / "found", Shortage) == monitor.found


def test_late_reading_covers_its_whole_time(tmp_path: Path) -> None:
    monitor = ProcessorMonitor(tmp_path / "gone/found")
    for now_s, reading in [(0.0, (0, 0)), (1.0, (0, 0)), (2.0, (0, 0)), (3.0, (300, 300))]:
        monitor.tick(now_s, {"n1": reading})
    assert monitor.found == [Shortage(0.0, 3.0, "n1", 1.0)]


@pytest.mark.slow
@pytest.mark.parametrize("is_busy", [True, False])
def test_usage_of_this_thread(is_busy: bool) -> None:
    """A thread that computes is busy, one that waits for an event is not."""
    used, at_ns = own_usage()["the harness"]
    if is_busy:
        while time.thread_time_ns() < used + 50_000_000 and time.monotonic_ns() < at_ns + 10**9:
            pass
    else:
        threading.Event().wait(0.2)
    used_later, later_ns = own_usage()["the harness"]
    assert ((used_later - used) / (later_ns - at_ns) > 0.8) is is_busy


def test_united_spans() -> None:
    overlapping = [Shortage(2, 4, "n1", 1.0), (0.0, 1.0), Shortage(3, 5, "n2", 1.0), (4.5, 4.6)]
    assert united(overlapping) == [(0.0, 1.0), (2, 5)]


def test_description_names_longest_shortage() -> None:
    found = [Shortage(0, 1, "the harness", 0.9), Shortage(0, 2, "n1", 1.0), Shortage(3, 4, "n1", 0.94)]
    assert describe_shortages(found).startswith("n1 had no processor time left for 3 s (98% busy)")
    assert describe_shortages(found, 3) != ""
    assert describe_shortages(found, 3.1) == describe_shortages([], 1) == ""


def test_load_is_blamed_only_for_timeouts() -> None:
    busy = [Shortage(0, 9, "this machine", 1.0)]
    assert str(blame_load(ClusterError("no such role"), busy)) == "no such role"
    assert str(blame_load(TooSlow("n1 is late"), [])) == "n1 is late"
    assert str(blame_load(TooSlow("n1 is late"), busy)).startswith("n1 is late. Load may be the cause")
