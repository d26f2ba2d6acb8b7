from __future__ import annotations

import os
import sys

import pytest

from benchmarks.process_tree import Line, Measurement, measure
from benchmarks.races_cost import Cause, Cost, causes_in, rows

PLAIN = Measurement(cpu_s=2, memory_mb=50, exit_code=0, lines=[])
SEAT = Cause("race: seats", "lost seat")
BURN = "import time\nwhile time.process_time() < 0.1: pass"


def figures(causes, *lines):
    return dict(rows(Cost(PLAIN, Measurement(20, 900, 1, [Line(*line) for line in lines]), causes)))


def test_causes_count_when_first_printed():
    shown = figures(
        [SEAT, Cause("race: votes", "lost vote"), Cause("race: likes", "only in the report")],
        (4, "Found race: votes: 1 instead of 2"),
        (6, "Found race: seats: 0 instead of 1"),
        (19, "RACE 1: lost seat"),
        (19, "RACE 2: lost vote"),
        (19, "Covered: 3 of 4 pairs. The search made 41 tries and 1,200 replays on PostgreSQL."),
    )
    assert shown["with `--races`"] == "20.0 CPU s, 10.0 times the plain tests"
    assert shown["until the first cause"].startswith("4.0 ")
    assert shown["until half of the causes"].startswith("6.0 ")
    assert (shown["tries"], shown["replays"], shown["replays for each cause"]) == ("41", "1,200", "400")


def test_missing_counts_are_not_guessed():
    shown = figures([SEAT], (19, "The search made 1 try on PostgreSQL."))
    assert shown["tries"] == "1"
    assert shown["replays"] == shown["replays for each cause"] == "not printed"
    assert shown["until the first cause"].startswith("20.0 ")


def test_only_races_are_causes(tmp_path):
    (tmp_path / "junit.xml").write_text(
        """<testsuite>
        <testcase classname="checks" name="test_seat"><failure>assert False</failure></testcase>
        <testcase classname="races" name="race: seats"><failure>lost seat\n  A: POST /</failure></testcase>
        <testcase classname="races" name="search"><failure>It broke off.</failure></testcase>
        </testsuite>"""
    )
    assert causes_in(tmp_path / "junit.xml") == [SEAT]


@pytest.mark.real
@pytest.mark.needs("root", "mounts")  # which a container that forbids the task clock lacks, too
def test_time_of_orphans_counts(tmp_path):
    script = '("$0" -S -c "$1" && echo done) & exit 3'
    measured = measure(["sh", "-c", script, sys.executable, BURN], tmp_path, os.environ)
    assert (measured.exit_code, measured.output) == (3, "done")
    assert measured.cpu_s >= measured.lines[0].cpu_s > 0.05, "this is CPU time, which no load can shorten"
