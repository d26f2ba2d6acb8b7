"""Recorded operations are played at their times, by their threads."""

from __future__ import annotations

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators import any_of, clients, limit, nemesis, stagger
from stormcellar.harness.core.generators.recorded import Recorded, invocations
from stormcellar.harness.core.interfaces.fault import ASKED
from tests.support.simulate import S, endless, imperfect, simulate


def test_played_history_is_the_same() -> None:
    faults = nemesis(limit(3, stagger(0.2, endless("kill"), seed=1)))
    source = any_of(clients(limit(20, stagger(0.01, endless("write"), seed=2))), faults)
    first = imperfect(source, concurrency=3)
    assert imperfect(Recorded(invocations(first, 3)), concurrency=3) == first


def test_busy_thread_does_not_delay_others() -> None:
    operations = [Op(time=0, process=0, f="a"), Op(time=1, process=0, f="b"), Op(time=2, process=1, f="c")]
    events = simulate(Recorded(operations), lambda op: (S, "ok"))
    assert [(op.f, op.time) for op in events if op.type == "invoke"] == [("a", 0), ("c", 2), ("b", S)]


def test_fault_has_its_chosen_parameters() -> None:
    drawn = Op(process=NEMESIS, type="info", f="kill", value={"target": "one", "seed": 1, ASKED: "kill:one"})
    done = Op(process=NEMESIS, type="info", f="kill", value={"nodes": ["n2"], "bit": True, "detail": "ended"})
    assert [op.value for op in invocations([drawn, done], 1)] == [{"nodes": ["n2"], ASKED: "kill:one"}]
