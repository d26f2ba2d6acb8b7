"""The benchmark of a search's time, and the counts of its planner, which have no noise."""

import os
import sys

import pytest

from benchmarks.search_time import bugs, reach
from tests.support.seeds import seeds

IN_0_7_0 = {
    "PAUSED_LEADER": [10, 37, 40, 26, 25, 31, 33, 35, 44, 24, 24, 15, 19, 26, 22, 36, 27, 31, 27, 48],
    "WIPED_VOTER": [31, 28, 26, 40, 24, 24, 56, 26, 30, 28, 35, 39, 32, 27, 29, 27, 26, 30, 26, 36],
}
"""The rounds that release 0.7.0 has planned until each bug's case, for `reach.SEEDS`."""
ROUNDS_MAX = {"PAUSED_LEADER": 3, "WIPED_VOTER": 15}


@pytest.mark.parametrize("seed", seeds(20))
@pytest.mark.parametrize("bug", IN_0_7_0)
def test_planted_bug_is_planned_early(bug, seed):
    position = seed % len(reach.SEEDS)
    rounds = reach.rounds_until(bug, reach.SEEDS[position])
    assert rounds <= ROUNDS_MAX[bug]
    assert 2 * rounds <= IN_0_7_0[bug][position]


@pytest.mark.real
@pytest.mark.needs("linux", "root")
def test_search_ends_at_its_last_bug(tmp_path):
    target = bugs.Target("", "", {"known": "lost"}, seeds=1, limit_s=60)
    code = (
        "import signal; print('no lost write yet\\nafter 1 s, found set: lost', flush=True); signal.pause()"
    )
    assert list(bugs.reports_of([sys.executable, "-c", code], tmp_path, os.environ, target)) == ["known"]
    with pytest.raises(RuntimeError, match="exited with 3"):
        bugs.reports_of([sys.executable, "-c", "exit(3)"], tmp_path, os.environ, target)
