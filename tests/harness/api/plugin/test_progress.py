"""What pytest shows during a search, and what it keeps of a search with several failures."""

import pytest

from tests.harness.api.plugin.test_plugin import OURS

pytest_plugins = ["pytester"]

TWO_BUGS = """
from stormcellar import Scenario, operation

class Broken(Scenario):
    @operation
    def first(self):
        assert 1 == 2

    @operation
    def second(self):
        assert 3 == 4

def test_it(chaos_run):
    chaos_run(Broken, faults=[], runs=3, jobs=1, shrink=False)
"""


@pytest.mark.parametrize(("options", "is_shown"), [((), True), (("-s",), True), (("-qq",), False)])
def test_progress_passes_the_capture(pytester, options, is_shown):
    pytester.makepyfile("def test_it(chaos_run): chaos_run.caller.progress().conclude('half' + 'way')")
    result = pytester.runpytest_inprocess(*OURS, "--chaos", *options)
    assert (result.ret, "halfway" in result.stdout.str()) == (0, is_shown)


@pytest.mark.real
@pytest.mark.needs("linux")
def test_keep_going_keeps_every_failure(pytester):
    pytester.makepyfile(TWO_BUGS)
    result = pytester.runpytest_subprocess(*OURS, "--chaos-sim", "--chaos-keep-going")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines_random(["*assert 1 == 2*", "*assert 3 == 4*"])
    assert len(list(pytester.path.glob("runs/pytest/test-it/*"))) == 2
