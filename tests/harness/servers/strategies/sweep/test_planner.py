"""The order of a sweep's checks, and its place in a search."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.step_failures import CRASH, ERRORS, STOP, Failpoint
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.crash_points import (
    TRIES_EACH,
    Checked,
    CrashPointQueue,
    SessionRecord,
    StepPair,
    failpoints_at,
)
from stormcellar.harness.servers.model.result import result_of
from stormcellar.harness.servers.strategies.strategy import SearchContext, Turn
from stormcellar.harness.servers.strategies.sweep.option import check_alone
from stormcellar.harness.servers.strategies.sweep.planner import plan_of
from stormcellar.harness.servers.strategies.sweep.strategy import SweepStrategy
from tests.support.ledger import LEDGER

pytestmark = pytest.mark.needs("linux")
TURN = Turn("sweep")
ONE, OTHER = [(Failpoint("work", CRASH, step),) for step in ("write.log", "sync.log")]


def space(**options):
    return space_of({"system": LEDGER, "cluster": "local", "seed": 1, **options})


def sweep_in(folder, mode="auto", **options):
    return SweepStrategy(SearchContext(space(**options), Journal(folder), modes={"sweep": mode}))


def finish(sweep, proposal, record):
    result = result_of(proposal.case.own_plan, Trial(1, "valid", "", "", 0, "", ""))
    sweep.context.journal.add(sweep.learn(proposal, result.with_coverage(session=record)))


@given(st.lists(st.sets(st.sampled_from("abcdef")), max_size=6))
def test_fewest_tries_come_first(passes):
    queue, played = CrashPointQueue(), []
    for number, steps in enumerate(passes):
        queue.offer(number, [(Failpoint("work", CRASH, step, nth=number + 1),) for step in steps])
        left = {step for step in steps if played.count(step) < TRIES_EACH}
        while failpoints := queue.next(number):
            assert played.count(failpoints[0].step) == min(map(played.count, left))
            left.remove(failpoints[0].step)
            played.append(failpoints[0].step)
            queue.note(number, Checked(failpoints, "passed", 1.0))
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
    Journal(tmp_path).add(result_of(Plan(), Trial(1, "valid", "", "", 0, "", "")))
    assert sweep_in(tmp_path, **options).propose(TURN) is None
    with pytest.raises(PlanError):
        check_alone(space(**options))


def test_resumed_sweep_continues(tmp_path):
    Journal(tmp_path).add(SessionRecord(0, (ONE, OTHER), (Checked(ONE, "passed", 1.0),)))
    sweep = sweep_in(tmp_path)
    proposal = sweep.propose(TURN)
    assert CrashPointQueue(proposal.guide.earlier).next(0) == OTHER
    assert sweep.has_news is False, "its first pass is under way"
    finish(sweep, proposal, SessionRecord(0, checked=(Checked(OTHER, "passed", 1.0),)))
    assert sweep.propose(TURN).case.own_plan.workload == "dumps"  # the second pass


@pytest.mark.parametrize(
    ("outcome", "status"),
    [("passed", Status.VALID), ("missed", Status.VACUOUS), ("undecided", Status.UNKNOWN)],
)
def test_verdict_needs_decided_checks(tmp_path, outcome, status):
    sweep = sweep_in(tmp_path, "only")
    proposal = sweep.propose(TURN)
    finish(sweep, proposal, SessionRecord(0, (ONE,), (Checked(ONE, outcome, 1.0),)))
    assert sweep.verdict().status is status


def test_seed_keeps_its_choices():
    """Release 0.6.0 has chosen these occurrences."""
    pairs = [StepPair("", f"write.{name}", (), 40) for name in "abcd"]
    assert [each.nth for each in failpoints_at("work", pairs, [CRASH], seed=1)] == [10, 20, 6, 3]
