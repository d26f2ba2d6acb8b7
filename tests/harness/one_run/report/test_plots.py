"""The SVG plots of a run."""

from stormcellar.checkers.history import Op
from stormcellar.harness.one_run.report import plots


def test_burst_is_cut_off():
    times = [step * 10**8 for step in range(120)] + [119 * 10**8] * 500
    drawn = plots.rate([Op(time=at, process=0, type="ok", f="read") for at in times], [], 12.0)
    assert drawn.count("a burst of") == 1
    assert ">1000/s<" not in drawn
