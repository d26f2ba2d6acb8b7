"""Each strategy gets to the steps that only another one has seen."""

from typing import ClassVar

import pytest
from msgspec.structs import replace

from stormcellar.harness.core.interfaces.step_failures import CRASH, Failpoint
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.crash_points import SessionRecord
from stormcellar.harness.servers.model.purpose import NewCase
from stormcellar.harness.servers.model.result import result_of
from stormcellar.harness.servers.strategies.commands.planner import TURNS, CommandPlanner
from stormcellar.harness.servers.strategies.rounds.planner import RoundPlanner
from stormcellar.harness.servers.strategies.sweep.planner import plan_of
from stormcellar.harness.servers.strategies.sweep.shared_steps import informed_plan, with_rounds
from tests.support.shelves import WithRegisters

pytestmark = pytest.mark.needs("linux")
STEP, SETTINGS = "unlink.segment", ("segment=7",)


class Sized(WithRegisters):
    search_settings: ClassVar = {"segment": tuple(range(1, 9))}

    def __init__(self, segment=1):
        super().__init__()


@pytest.fixture(scope="module")
def space():
    return space_of({"system": f"{__name__}:Sized", "cluster": "local", "seed": 1})


def record_of(plan, **fields):
    same = {name: getattr(plan, name) for name in ("situation", "seed", "workload", "level")}
    return RoundRecord(status="valid", seconds=1, **same | fields)


def seen_by(strategy, space, folder):
    plan = plan_of(space, 0, SETTINGS)
    if strategy == "sweep":
        record = with_rounds(SessionRecord(0, seen=((Failpoint("recovery", CRASH, STEP),),)), plan)
    else:
        workload = "dumps" if strategy == "commands" else "register"
        played = record_of(plan, situation="kill", workload=workload, steps={STEP: 9})
        result = result_of(plan, Trial(1, "valid", "", "", 1, "", ""))
        record = replace(result, purpose=NewCase(strategy)).with_coverage(rounds=(played,))
    Journal(folder).add(record)
    return Journal(folder)


def outline(plan):
    return plan.program.arm.failpoints[0].step, plan.program.unarmed.faults, plan.set


@pytest.mark.parametrize("teacher", ["random", "sweep"])
def test_commands_learn(teacher, space, tmp_path):
    planner = CommandPlanner(space, seen_by(teacher, space, tmp_path).steps)
    plans = [planner.plan(number).plans[0] for number in range(len(TURNS))]
    assert {outline(plan) for plan in plans if plan.program.arm} == {(STEP, ("kill",), SETTINGS)}


@pytest.mark.parametrize("teacher", ["commands", "sweep"])
def test_rounds_learn(teacher, space, tmp_path):
    journal = seen_by(teacher, space, tmp_path)
    planner = RoundPlanner(space, journal.coverage, steps=journal.steps)
    for seed in range(30):
        first, guide = planner.plan(seed, most=1).plans[0], planner.guide(seed)
        guide.credit = 1
        guide.learn(first, record_of(first))
        if armed := guide.next(space.definition, ()):
            break
    assert (outline(armed), armed.workload) == ((STEP, ("kill",), SETTINGS), "register")


@pytest.mark.parametrize("teacher", ["random", "commands"])
def test_sweep_learns(teacher, space, tmp_path):
    journal = seen_by(teacher, space, tmp_path)
    plan = informed_plan(space, 2, journal)
    assert plan.set == SETTINGS != plan_of(space, 2).set
    journal.add(with_rounds(SessionRecord(2, seen=((Failpoint("work", CRASH, STEP),),)), plan))
    assert informed_plan(space, 2, journal) == plan
    assert informed_plan(space, 3, journal) == plan_of(space, 3)
