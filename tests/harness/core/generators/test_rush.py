"""Faults right after an acknowledged change."""

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators import clients, nemesis, rush, sequence, sleep, stagger, time_limit
from tests.support.simulate import S, endless, simulate

MS = 1_000_000
LEAD_S = 0.02


def run(f, fate):
    faults = nemesis(sequence(sleep(1), Op(f="kill"), sleep(1), Op(f="start")))
    return simulate(time_limit(3, rush(LEAD_S, clients(stagger(0.5, endless(f), 1)), faults)), fate, 4)


def struck(history):
    return next(op.time for op in history if op.process == NEMESIS)


def test_clients_hurry_before_fault() -> None:
    history = run("write", lambda op: (3 * MS, "ok"))
    at = struck(history)
    asked = [op.time for op in history if op.type == "invoke"]
    assert sum(at - 20 * MS <= time <= at for time in asked) > 10
    assert sum(time < at - 30 * MS for time in asked) < 10


def test_fault_follows_acknowledged_change() -> None:
    history = run("write", lambda op: (7 * MS, "ok"))
    at = struck(history)
    assert at >= S
    assert any(op.time == at and op.type == "ok" for op in history)


def test_fault_does_not_wait_for_long() -> None:
    for f, fate in (("read", "ok"), ("write", "fail")):
        at = struck(run(f, lambda op: (3 * MS, fate)))  # noqa: B023
        assert S + 20 * MS <= at <= S + 30 * MS


def test_clients_end_with_faults() -> None:
    faults = nemesis(sequence(Op(f="kill"), sleep(1)))
    both = rush(LEAD_S, clients(stagger(0.01, endless("write"), 1)), faults, until_over=True)
    history = simulate(both, lambda op: (3 * MS, "ok"), 4)
    assert 0.9 * S < history[-1].time < 1.1 * S


def test_fault_that_is_due_soon_comes() -> None:
    faults = nemesis(sequence(sleep(LEAD_S / 2), Op(f="kill")))
    asking = clients(stagger(0.01, endless("write"), 1))
    history = simulate(time_limit(1, rush(LEAD_S, asking, faults)), lambda op: (3 * MS, "ok"), 4)
    assert struck(history) <= 2 * LEAD_S * S


def test_every_fault_comes() -> None:
    history = run("write", lambda op: (300 * MS if op.f == "start" else 3 * MS, "fail"))
    assert [op.f for op in history if op.process == NEMESIS] == ["kill", "kill", "start", "start"]
