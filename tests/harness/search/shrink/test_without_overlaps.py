"""A small run only trades its times for turns if that makes it no less certain to fail."""

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators.recorded import invocations
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.search.shrink.without_overlaps import REPEATS, without_overlaps

HISTORY = [
    Op(time=10, process=0, type="invoke", f="add", key="s", value=1),
    Op(time=210, process=0, type="ok", f="add", key="s", value=1),
    Op(time=250, process=NEMESIS, type="info", f="kill"),
    Op(time=260, process=NEMESIS, type="info", f="kill"),
    Op(time=350, process=NEMESIS, type="info", f="start"),
    Op(time=600, process=1, type="invoke", f="read", key="s"),
    Op(time=700, process=NEMESIS, type="info", f="start"),
]
CASE = Case(Plan(cluster="local"), invocations(HISTORY, 2))


def test_pause_counts_from_the_previous_end():
    """A later kill could miss a bug, such as a write that is flushed soon after its acknowledgement."""
    case = without_overlaps(CASE, HISTORY, lambda _: True)
    assert [turn.pause_ns for turn in case.turns if turn.turn == "start"] == [10, 40, 90, 0]


def test_lucky_failure_is_not_enough():
    failures = iter([True] * (REPEATS - 1) + [False])
    assert without_overlaps(CASE, HISTORY, lambda _: next(failures)) is None
