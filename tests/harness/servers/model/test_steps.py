"""Which steps a search of real servers strikes, in which order and in which ways."""

from collections import Counter
from typing import ClassVar

import pytest

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.harness.servers.report import summary
from tests.support.diary import DIARY, Diary
from tests.support.planning import PretendedSearch

pytestmark = pytest.mark.slow

GIVEN = {"system": DIARY, "cluster": "netns", "seed": 1}


class Sized(Diary):
    search_settings: ClassVar = {"segment": (1, 100)}

    def __init__(self, segment=100):
        super().__init__()


class Hurried(Diary):
    survives: ClassVar = {"pause": False, "power": False}


def search(given, runs, steps_of=lambda plan: {"sync.log": 200}, comes=lambda step: True):
    def outcome(plan):
        return {"steps": steps_of(plan), "has_struck": bool(plan.program.arm) and comes(step_of(plan))}

    return PretendedSearch(given, runs, outcome)


def step_of(plan):
    return plan.program.arm.failpoints[-1].step


@pytest.mark.slow
def test_failpoints_follow_the_first_pass():
    pretended = search({**GIVEN, "system": "etcd"}, 1)
    assert not pretended.armed
    while not any(plan.concurrency == 9 for plan in pretended.armed):
        assert len(pretended.starts) < 10, "no failpoint is at a step that a chain has shown"
        pretended.play(1 + len(pretended.starts))
    for plan in pretended.armed:
        kept = next(each for each in pretended.plans if each.seed == plan.seed)
        assert plan.program.unarmed in kept.program.parts
        for name in ("workload", "behaviours", "set", "rate", "concurrency"):
            assert getattr(plan, name) == getattr(kept, name)


def test_step_never_retires():
    pretended = search({**GIVEN, "faults": ("step", "power-step")}, 4)
    struck = pretended.steps.by_name["sync.log"].struck
    assert {way.failure for way in struck} == {"crash-before", "crash-after", "hold", "hold-after"}
    assert {way.fault for way in struck} == {"step", "power-step"}
    assert pretended.plans[-2].program.arm
    assert "1 of them had a failpoint" in summary.steps_struck(pretended.steps)[0]


def test_recovery_from_a_strike_is_struck():
    def steps_of(plan):
        return {"sync.log": 9, "truncate.log": 1} if plan.program.arm else {"sync.log": 9}

    armed = search({**GIVEN, "faults": ("step",)}, 2, steps_of).armed
    chains = {tuple(strike.step for strike in plan.program.arm.failpoints) for plan in armed}
    assert chains == {("sync.log",), ("sync.log", "truncate.log")}


def test_banner_counts_as_one_step():
    def steps_of(plan):
        banner = (
            {f"log.line-{letter}": 9 for letter in "abcdefghijklmnop"} if plan.faults == ("kill",) else {}
        )
        return {"sync.log": 9, "log.served": 9, f"sync.random{plan.seed}{plan.round}": 1, **banner}

    counts = Counter(
        step_of(plan)[:8] for plan in search({**GIVEN, "faults": ("kill", "step")}, 3, steps_of).armed
    )
    assert counts.keys() == {"sync.log", "log.serv", "log.line"}
    assert counts["log.line"] <= counts["log.serv"] + 1 <= counts["sync.log"]


def test_missed_step_gives_way():
    given, steps = {**GIVEN, "faults": ("step",)}, {"sync.log": 9, "sync.shy": 9}
    counts = Counter(
        map(step_of, search(given, 3, lambda plan: steps, lambda step: step == "sync.log").armed)
    )
    assert 1 < counts["sync.shy"] < 0.7 * counts["sync.log"]


def test_strike_has_the_settings_that_showed_its_step():
    def steps_of(plan):
        return {"unlink.segment": 2} if "segment=1" in plan.set else {"sync.log": 9}

    armed = search({**GIVEN, "system": f"{__name__}:Sized"}, 8, steps_of).armed
    assert {(step_of(plan), plan.set) for plan in armed} == {
        ("unlink.segment", ("segment=1",)),
        ("sync.log", ()),
    }


@pytest.mark.slow
def test_runs_of_one_round_strike_too():
    pretended = search({**GIVEN, "time_limit_s": 5.0}, 32)
    assert pretended.armed
    assert all(rounds.is_plain for rounds in pretended.starts)


def test_only_promised_failures_strike():
    steps = search({**GIVEN, "system": f"{__name__}:Hurried"}, 4).steps
    ways = {way[:2] for step in steps.by_name.values() for way in step.armed}
    assert ways == {("step", "crash-before"), ("step", "crash-after")}


@pytest.mark.parametrize(("faults", "has_steps"), [(("kill",), False), (("kill", "step"), True)])
def test_named_faults_decide(faults, has_steps):
    armed = search({**GIVEN, "faults": faults}, 1).armed
    assert bool(armed) == has_steps
    assert all(FaultSpec.parse(fault).name in faults for plan in armed for fault in plan.faults)
