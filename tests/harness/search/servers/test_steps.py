"""Which steps a search of real servers strikes, in which order and in which ways."""

from collections import Counter
from typing import ClassVar

import pytest

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.core.interfaces.situation import Situation
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.search.servers import summary
from stormcellar.harness.search.servers.coverage import Coverage, RoundRecord
from stormcellar.harness.search.servers.planner import RoundPlanner
from stormcellar.harness.search.servers.steps import MISSES_MAX, TRIES_EACH, Setup, StepCoverage
from tests.support.diary import DIARY, Diary

GIVEN = {"system": DIARY, "cluster": "netns", "seed": 1}


class Sized(Diary):
    search_settings: ClassVar = {"segment": (1, 100)}

    def __init__(self, segment=100):
        super().__init__()


class Hurried(Diary):
    survives: ClassVar = {"pause": False, "power": False}


def usual_steps(name, plan):
    steps = {"sync.log": 200, "log.served": 1}
    return {**steps, "rename.snapshot": 1} if name == "kill alone" else steps


def search(given, runs, steps_of=usual_steps, comes=lambda step: True):
    """Returns what the search knows about the steps, and the plans of its rounds that have armed one."""
    coverage, steps, armed = Coverage(), StepCoverage(), []
    planner = RoundPlanner(space_of(given), coverage, steps=steps)
    for seed in range(1, runs + 1):
        rounds = planner.plan(seed)
        for number, name in planner.finish(seed).items():
            plan = rounds.plans[number]
            situation = Situation.parse(plan.situation)
            armed += [plan] if situation.step else []
            record = RoundRecord(
                situation=name,
                seed=plan.seed,
                workload=plan.workload,
                level=plan.level,
                status="valid",
                seconds=3,
                is_reached=True,
                has_effect=True,
                steps=steps_of(name, plan) if rounds.watches_steps and not situation.step else {},
                at_step=situation.at_step,
                has_struck=bool(situation.step) and comes(step_of(plan)),
            )
            coverage.add(record)
            steps.add(record, Setup(len(plan.nodes), plan.set))
    return steps, armed


def step_of(plan):
    return FaultSpec.parse(Situation.parse(plan.situation).step).amount


@pytest.mark.slow
def test_rare_step_fails_first_and_in_each_way():
    steps, armed = search(GIVEN, 30)
    assert armed[0].situation == "kill alone with step:crash-after=rename.snapshot"
    rare = steps.by_name["rename.snapshot"]
    assert {way.failure for way in rare.struck} == {"crash-before", "crash-after", "hold", "hold-after"}
    assert {way.fault for way in rare.struck} == {"step", "power-step"}
    assert set(rare.struck.values()) == {TRIES_EACH}
    assert "has struck 3" in summary.steps_struck(steps)[0]


@pytest.mark.slow
def test_lines_beside_a_file_call_come_early():
    def steps_of(name, plan):
        beside = {"rename.snapshot": 1, "log.saved": 1} if name in ("kill alone", "pause alone") else {}
        return {"sync.log": 9, **beside, **({"log.hello": 1} if name == "kill alone" else {})}

    order = list(map(step_of, search(GIVEN, 6, steps_of)[1]))
    assert set(order[:2]) == {"rename.snapshot", "log.saved"}
    assert "log.hello" in order


@pytest.mark.slow
def test_step_that_never_comes_is_given_up():
    steps, armed = search(GIVEN, 16, comes=lambda step: step != "rename.snapshot")
    assert Counter(map(step_of, armed))["rename.snapshot"] == MISSES_MAX
    assert f"in {MISSES_MAX} of" in summary.steps_struck(steps)[0]


@pytest.mark.slow
def test_strike_has_the_settings_that_showed_its_step():
    def steps_of(name, plan):
        return {"unlink.segment": 2} if "segment=1" in plan.set else {"sync.log": 9}

    _, armed = search({**GIVEN, "system": f"{__name__}:Sized"}, 24, steps_of)
    assert {(step_of(plan), plan.set) for plan in armed} == {
        ("unlink.segment", ("segment=1",)),
        ("sync.log", ()),
    }


@pytest.mark.slow
def test_only_promised_failures_strike():
    steps, _ = search({**GIVEN, "system": f"{__name__}:Hurried"}, 10)
    ways = {way[:2] for step in steps.by_name.values() for way in step.armed}
    assert ways == {("step", "crash-before"), ("step", "crash-after")}


@pytest.mark.slow
@pytest.mark.parametrize(("faults", "has_steps"), [(("kill",), False), (("kill", "step"), True)])
def test_named_faults_decide(faults, has_steps):
    _, armed = search({**GIVEN, "faults": faults}, 4)
    assert bool(armed) == has_steps
    assert all(FaultSpec.parse(fault).name in faults for plan in armed for fault in plan.faults)
