"""The symptom, the trigger and the place of a violation."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.kinds import each_kind
from stormcellar.checkers.notes import NodeCrashed
from stormcellar.checkers.recovery import Recovery
from stormcellar.checkers.set_full import SetFull
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.checkers.verdict import Cause, Status
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.deaths import Deaths, ProcessExit
from stormcellar.harness.one_run.analysis.acceptance import Itemized, absorbed_names, accepting
from stormcellar.harness.one_run.analysis.node_crashes import node_crashes, with_refusal
from stormcellar.harness.one_run.analysis.run_signatures import RunSignatures, signature_in
from stormcellar.harness.one_run.analysis.signature import Signature, Trigger, closest_faults, span_of

PLAN = Plan(nodes=("n1", "n2"))
LOST = Cause("set", ("lost",))


def fault(name, at_s, observed=True):
    return FaultEntry(name, name, None, at_s, at_s + 0.1, observed, healed_s=at_s + 0.5)


def loss(add_s, *reads_s):
    """A history in which all reads miss the only element."""
    operations = [("add", 1, add_s), *[("read", [], at_s) for at_s in reads_s]]
    return [
        Op(process=0, type=kind, f=f, key="s", value=value, time=round(at_s * 1e9))
        for f, value, at_s in operations
        for kind in ("invoke", "ok")
    ]


def judged(violation, texts, history=(), entries=(), crashes=()):
    (checker,) = accepting(texts, [Itemized(violation)], RunSignatures(texts, history, entries, crashes))
    return checker.check(list(history))


@pytest.mark.parametrize("checker", [SetAtEnd(), SetFull()])
def test_first_miss_dates_a_loss(checker):
    history, entries = loss(1, 3, 9), [fault("kill", 2), fault("partition", 4)]
    (violation,) = each_kind(checker.check(history))
    assert signature_in(violation, history, entries).name.endswith("lost after a kill")


def test_idle_and_distant_faults_come_last():
    violation = SetAtEnd().check(loss(2, 6))
    entries = [fault("pause", 1), fault("power", 3), fault("delay", 4, observed=False), fault("kill", 7)]
    assert closest_faults(entries, span_of(violation)) == ["a power failure"]


@pytest.mark.parametrize(
    ("faults", "is_accepted"), [(["kill"], True), (["pause"], False), (["kill", "pause"], False), ([], False)]
)
def test_run_needs_the_whole_trigger(faults, is_accepted):
    history, text = loss(1, 3), "set: lost after a kill"
    entries = [fault(name, 2 + 3 * number) for number, name in enumerate(faults)]
    signatures = RunSignatures([text], history, entries, ())
    verdict = accepting([text], [SetAtEnd()], signatures)[0].check(history)
    assert (verdict.status is Status.VALID) == is_accepted
    assert absorbed_names([verdict]) == ({(text, text)} if is_accepted else set())


def test_power_failure_includes_a_kill():
    history = [Op(process=NEMESIS, type="info", f="power-off", time=2 * 10**9)]
    seen = signature_in(SetAtEnd().check(loss(1, 3)), history, [fault("power", 2)])
    assert Signature(LOST, Trigger(frozenset(["a kill"]))).covers(seen)
    assert not Signature(LOST, Trigger(frozenset(["a pause"]))).covers(seen)


@given(st.frozensets(st.sampled_from(["a kill", "a pause", "a delay", "a restart"])), st.booleans())
def test_trigger_includes_its_parts(faults, has_kill):
    whole = Signature(LOST, Trigger(faults, has_kill=has_kill))
    parts = [whole.with_trigger(part) for part in whole.trigger.parts()]
    assert all(part.covers(whole) for part in parts)
    assert len({part.name for part in parts}) == 2 ** len(faults | {"a kill"} if has_kill else faults) - 1


@pytest.mark.parametrize(("down", "is_accepted"), [("n1", True), ("n2", False)])
def test_accepted_crash_explains_its_outage(down, is_accepted):
    crashes = node_crashes(PLAN, [NodeCrashed("n1", 3.0, -11)], (), ()).violations
    outage = Recovery((), lambda op: None, {down: "it is down"}).check([])
    verdict = judged(outage, ["crashes: died of SIGSEGV"], crashes=crashes)
    assert (verdict.status is Status.VALID) == is_accepted


def test_refusal_has_its_last_words():
    deaths = Deaths()
    deaths.is_supervised = True
    deaths.strike(["n1"])
    deaths.add(
        "n1", "it has exited", ProcessExit(1, "", ["starting", "Jan 3 09:15:02 segment 17 is missing"])
    )
    outage = with_refusal(
        Recovery((), lambda op: None, deaths.stayed_down()).check([]), *deaths.refusals(), PLAN
    )
    assert signature_in(outage, [], [fault("kill", 1)]).name == "recovery after a kill (segment N is missing)"
