"""A few operations before each fault."""

import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators import clients, nemesis, sequence, sleep, stagger
from stormcellar.harness.core.generators.burst import burst
from tests.support.simulate import S, endless, simulate

US = 1_000


def run(fate):
    faults = nemesis(sequence(sleep(1), Op(f="kill"), sleep(1), Op(f="start")))
    both = burst(8, 0.04, {"start"}, clients(stagger(100, endless("write"), 1)), faults, until_over=True)
    history = simulate(both, fate, 4)
    asked = [op for op in history if op.type == "invoke" and op.process != NEMESIS and op.time >= S]
    return history, asked, next(op.time for op in history if op.process == NEMESIS)


@pytest.mark.parametrize(("outcome", "most"), [("ok", 8), ("fail", 16)])
def test_burst_is_limited(outcome, most):
    history, asked, at = run(lambda op: (10 * US, outcome))
    assert len(asked) == most
    assert all(op.time <= at for op in asked)
    assert any(op.time == at and op.type == outcome for op in history)


def test_silence_delays_fault_briefly():
    assert run(lambda op: (S // 2, "ok"))[2] == S + 40_000 * US
