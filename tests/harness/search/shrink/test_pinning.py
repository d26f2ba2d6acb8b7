"""A recorded run becomes a script with the same order."""

from stormcellar.checkers.history import Op
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.search.shrink.pinning import pinned, related
from stormcellar.harness.statements.recording import Recording, ThreadStop
from stormcellar.harness.statements.step import StepMishap
from tests.support.steps import step

PLAN = Plan(cluster="sim", faults=(), nodes=("app", "db"), concurrency=2)
HISTORY = [
    Op(0, 0, 0, "invoke", "buy", "a"),
    Op(1, 5, 1, "invoke", "buy", "b"),
    Op(2, 80, 1, "ok", "buy", "b"),
    Op(3, 90, 0, "ok", "buy", "a"),
]


def at(time, operation, text):
    return step(text, "1 row", operation=operation, sent_ns=time, arrived_ns=time, answered_ns=time + 1)


def race(other_row=1):
    return [
        at(10, 0, "SELECT name FROM users WHERE id = 1"),
        at(20, 0, "SELECT free FROM shows WHERE id = 1"),
        at(30, 1, f"UPDATE shows SET free = 0 WHERE id = {other_row}"),
        at(40, 0, "UPDATE shows SET free = 0 WHERE id = 1"),
    ]


def test_conflicting_steps_keep_their_order():
    turns = pinned(PLAN, HISTORY, Recording(race())).turns
    held = [(turn.operation, turn.step.shape[:11]) for turn in turns if turn.turn == "request"]
    assert held == [(0, "SELECT free"), (1, "UPDATE show"), (0, "UPDATE show")]
    frame = [(turn.turn, turn.operation) for turn in turns if turn.step is None]
    assert frame == [("start", 0), ("start", 1), ("end", 1), ("end", 0)]


def test_mishap_becomes_a_fault():
    steps = race()
    steps[2].suffer(StepMishap("response", "reset", 0))
    case = pinned(PLAN, HISTORY, Recording(steps))
    assert [op.f for op in case.operations] == ["buy", "buy", "reset-response", "reset-end"]
    assert case.plan.faults == ("reset",)
    assert [turn.turn for turn in case.turns if turn.operation == 1 and turn.step] == ["answered", "response"]


def test_stops_are_pinned_on_demand():
    recording = Recording(race(), [ThreadStop("app", 0, 25, 7, "shop.py", 12)])
    assert not [turn for turn in pinned(PLAN, HISTORY, recording).turns if turn.place]
    stop = pinned(PLAN, HISTORY, recording, with_stops=True).turns[-1]
    assert (stop.operation, stop.place.line, stop.pause_ns) == (0, 12, 7)


def test_writers_of_a_row_are_related():
    assert related(Recording(race()), {0}) == {0, 1}
    assert related(Recording(race(other_row=2)), {0}) == {0}
