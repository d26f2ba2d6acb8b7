from __future__ import annotations

from socket import socketpair

import pytest

from stormcellar.harness.search.fuzz.single_run import run_seed
from stormcellar.harness.simulator.inside.kernel import Kernel
from stormcellar.harness.simulator.inside.link import Link


@pytest.mark.real
def test_marks_of_simulated_processes() -> None:
    given = {
        "system": "tests.support.programs:Registers",
        "set": ("keeps=memory",),
        "workload": "register",
        "faults": (),
        "nodes": ("n1", "n2"),
        "time_limit_s": 1.0,
        "rate": 50.0,
    }
    result = run_seed(given, 1)
    assert result.status == "valid"
    assert result.marks == {"a cached value was read": False, "another node was asked": True}


def test_marks_cause_no_turn() -> None:
    """Otherwise they would change the history."""
    ours, theirs = socketpair()
    kernel, simulator = Kernel(), Link(ours)
    kernel.link, kernel.take_marks = Link(theirs), lambda: {"a": True}
    simulator.send((0, 0, 1_000, []))
    kernel.pass_time(0)
    assert simulator.receive() == (0, 0, [], {"a": True})
    kernel.pass_time(500)
    assert kernel.now == 500
    kernel.link.close()
    with pytest.raises(EOFError):
        simulator.receive()
