"""The gate lets steps pass in the order of their turns."""

from functools import partial

from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.recorded import decode_invocations
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.interleaving.turns import StepName, Turn, schedule_text, split_turns
from stormcellar.harness.core.world.world import MS, SECOND, World
from tests.support.steps import step

UPDATE = "UPDATE items SET stock = ?"


def request(operation, number=1, **options):
    return Turn("request", operation, StepName("app", "db", UPDATE, number), **options)


def started(turns, operations):
    gate, world = Gate(turns), World(0)
    gate.begin(world)
    for operation in operations:
        gate.started(operation, operation)
    return gate, world


def send(gate, passed, operation, text="UPDATE items SET stock = 1"):
    release = partial(passed.append, operation)
    if not gate.holds_request([step(text, operation=operation)], release):
        release()


@given(st.permutations(range(5)), st.permutations(range(5)))
def test_any_arrival_gives_the_scripts_order(order, arrivals):
    (gate, _), passed = started([request(each) for each in order], order), []
    for operation in arrivals:
        send(gate, passed, operation)
    assert passed == order
    assert gate.is_over
    assert not gate.missed()


def test_other_statement_changes_nothing():
    (gate, _), passed = started([request(1), request(0)], [0, 1]), []
    send(gate, [], 0, "SELECT 2 FROM sessions")
    send(gate, passed, 0)
    send(gate, passed, 1)
    assert passed == [1, 0]


def test_blocked_turn_is_skipped():
    (gate, world), passed = started([Turn("end", 1, wait_ns=50 * MS), request(0)], [0, 1]), []
    send(gate, passed, 0)
    world.run_until(49 * MS)
    assert passed == []
    world.run_until(50 * MS)
    assert passed == [0]


def test_absent_step_is_missed():
    (gate, world), passed = started([request(0, number=2), request(1)], [0, 1]), []
    send(gate, passed, 1)
    send(gate, passed, 0)
    world.run_until(10 * SECOND)
    assert passed == [0, 1]
    assert gate.missed() == [request(0, number=2)]


def test_step_after_its_turn_is_late():
    hold = Turn("sent", 0, StepName("app", "db", UPDATE), wait_ns=50 * MS)
    gate, world = started([hold, Turn("end", 1), request(0)], [0, 1])
    world.run_until(60 * MS)
    send(gate, [], 0)
    assert (gate.missed(), gate.late()) == ([request(0)], [hold])


def test_start_waits_for_its_pause():
    gate, world = started([Turn("start", 0), Turn("start", 1, pause_ns=SECOND)], [0])
    assert not gate.may_start(1)
    world.run_until(SECOND)
    assert gate.may_start(1)


def test_idle_polls_are_not_counted():
    turn = Turn("response", None, StepName("app", "cache", "LPOP ?", finds=True), pause_ns=SECOND)
    gate, _ = started([turn], [])
    results = ["nil", "nil", "job 1", "job 2"]
    held = [gate.holds_response([step("redis: LPOP jobs", it)], lambda: None) for it in results]
    assert held == [False, False, True, False]


def test_file_names_operations_by_line():
    operations = [
        Op(index=7, time=0, process=0, f="turn", value={"turn": 1}),
        Op(index=3, time=0, process=1, f="b"),
    ]
    lines, turns = split_turns(schedule_text(operations, [request(3), Turn("end", 7)]))
    assert [op.f for op in decode_invocations(lines, 2)] == ["turn", "b"]
    assert turns == [request(1), Turn("end", 0)]


def behind_a_hold(waits_for_lock):
    """The operation 0 is held until the operation 1 ends, whose statement has had no response."""
    gate, world, passed = Gate([Turn("end", 1), request(0)]), World(0), []
    gate.begin(world, lambda: waits_for_lock)
    for operation in (0, 1):
        gate.started(operation, operation)
    send(gate, passed, 0)
    waiting = step("BEGIN IMMEDIATE", operation=1)
    waiting.arrived_ns, waiting.answered_ns = world.now, None
    assert not gate.holds_request([waiting], lambda: None)
    return waiting, world, passed


def test_lock_ends_a_hold_early():
    blocked = []
    waiting, world, passed = behind_a_hold(blocked.__contains__)
    world.run_until(100 * MS)
    assert passed == []
    blocked.append(waiting)
    world.run_until(120 * MS)
    assert passed == [0]


def test_answered_step_waits_for_no_lock():
    waiting, world, passed = behind_a_hold(lambda step: True)
    waiting.answered_ns = world.now
    world.run_until(SECOND)
    assert passed == []
