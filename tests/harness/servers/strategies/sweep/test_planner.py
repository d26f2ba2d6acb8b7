"""The order of a sweep's checks, and its place in a search."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.step_failures import CRASH, ERRORS, STOP, Failpoint
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.crash_points import TRIES_EACH, Checked, CrashPointQueue, SweepRecord
from stormcellar.harness.servers.strategies.sweep.planner import SweepPlanner, check_alone, plan_of
from tests.support.ledger import LEDGER

pytestmark = pytest.mark.needs("linux")
ONE, OTHER = [(Failpoint("work", CRASH, step),) for step in ("write.log", "sync.log")]


def space(**options):
    return space_of({"system": LEDGER, "cluster": "local", "seed": 1, **options})


@given(st.lists(st.sets(st.sampled_from("abcdef")), max_size=6))
def test_fewest_tries_come_first(passes):
    agenda, played = CrashPointQueue(), []
    for number, steps in enumerate(passes):
        agenda.offer(number, [(Failpoint("work", CRASH, step, nth=number + 1),) for step in steps])
        left = {step for step in steps if played.count(step) < TRIES_EACH}
        while strikes := agenda.next(number):
            assert played.count(strikes[0].step) == min(map(played.count, left))
            left.remove(strikes[0].step)
            played.append(strikes[0].step)
            agenda.note(number, Checked(strikes, "passed", 1.0))
        assert not left


@pytest.mark.parametrize(
    ("options", "failures"),
    [
        ({}, {CRASH, STOP, *ERRORS}),
        ({"set": ("has_good_disk=true",)}, {CRASH, STOP}),
        ({"faults": ("step",)}, {CRASH, STOP}),
        ({"faults": ("step:io-error",)}, {"io-error"}),
    ],
)
def test_failures_are_promised_and_asked(options, failures):
    assert {spec.kind for spec in plan_of(space(**options), 0).fault_specs if spec.name == "step"} == failures


@pytest.mark.parametrize("options", [{"faults": ("kill",)}, {"situation": "kill"}, {"nodes": ("n1", "n2")}])
def test_options_rule_it_out(tmp_path, options):
    assert SweepPlanner(space(**options), Journal(tmp_path), "auto").order(has_rounds=True) is None
    with pytest.raises(PlanError):
        check_alone(space(**options))


def test_resumed_sweep_continues(tmp_path):
    Journal(tmp_path).add(SweepRecord(0, (ONE, OTHER), (Checked(ONE, "passed", 1.0),)))
    planner = SweepPlanner(space(), Journal(tmp_path), "auto")
    assert CrashPointQueue(planner.order(has_rounds=False).earlier).next(0) == OTHER
    assert planner.has_news is False, "its first pass is under way"
    planner.finish(SweepRecord(0, checked=(Checked(OTHER, "passed", 1.0),)))
    assert planner.order(has_rounds=False).number == 1


@pytest.mark.parametrize(
    ("outcome", "status"),
    [("passed", Status.VALID), ("missed", Status.VACUOUS), ("undecided", Status.UNKNOWN)],
)
def test_verdict_needs_decided_checks(tmp_path, outcome, status):
    planner = SweepPlanner(space(), Journal(tmp_path), "only")
    planner.finish(SweepRecord(0, (ONE,), (Checked(ONE, outcome, 1.0),)))
    assert planner.verdict().status is status
