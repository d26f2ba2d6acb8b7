"""Jobs of the sweep on a real node that fails without any failpoint."""

import pytest
from msgspec.structs import replace

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.step_failures import CRASH, Failpoint
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.executors.assignment import Assignment
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.jobs.dispatch import play_case
from stormcellar.harness.servers.strategies.strategy import SearchContext
from stormcellar.harness.servers.strategies.sweep.guide import WORK, SweepGuide
from stormcellar.harness.servers.strategies.sweep.planner import plan_of
from stormcellar.harness.servers.strategies.sweep.strategy import SweepStrategy
from tests.support.ledger import LEDGER, NOTES

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]


def space_with(flaw):
    return space_of({"system": LEDGER, "cluster": "local", "seed": 1, "set": (f"flaw={flaw}",)})


def set_up(space, folder, is_alone, accept=()):
    """The plan has no failures, so the job only plays the lives without a failpoint."""
    plan = replace(plan_of(space, 0), faults=("compact",), accept=accept)
    assignment = Assignment(ServerCase((plan,), strikes=(WORK,)), guide=SweepGuide(is_alone=is_alone))
    return play_case(assignment, space.definition, folder / "job")


@pytest.mark.parametrize("kind", ["operation", "command", "task", "later-task"])
def test_early_crash_is_a_finding(tmp_path, kind):
    space = space_with(f"fatal-{kind}")
    (found,) = set_up(space, tmp_path, is_alone=True).proofs
    assert f"bad {kind}" in found.trial.summary
    assert found.trigger == "before any failpoint"
    case = ServerCase((found.plan,), strikes=found.evidence.failpoints)
    again = play_case(Assignment(case), space.definition, tmp_path / "again")
    assert again.trial.reason == found.trial.reason


@pytest.mark.parametrize("flaw", ["fatal-operation", "fatal-command", "forgets"])
def test_search_cannot_stay_green(tmp_path, flaw):
    space = space_with(flaw)
    sweep = SweepStrategy(SearchContext(space, Journal(tmp_path)))
    sweep.context.journal.add(set_up(space, tmp_path, is_alone=False).session)
    assert sweep.verdict().status is Status.UNKNOWN


def test_accepted_crash_raises_no_doubt(tmp_path):
    result = set_up(space_with("fatal-command"), tmp_path, is_alone=True, accept=("bad command",))
    assert (result.session.lacks_commands, result.session.is_suspect, result.proofs) == (True, False, ())


def test_failed_restart_names_its_crash(tmp_path):
    proofs = set_up(space_with("forgets"), tmp_path, is_alone=True).proofs
    assert {found.main_cause for found in proofs} == {"set: lost", "dumps: lost notes"}
    of_dumps, of_set = proofs
    assert (of_set.evidence.failpoints, of_set.trigger) == (
        (WORK,),
        "after a crash at the end of the node's work",
    )
    assert len(of_dumps.script.commands) == 1


def test_finding_with_only_commands(tmp_path):
    space = space_of({"system": NOTES, "cluster": "local", "seed": 1, "set": ("flaw=refuses",)})
    case = ServerCase((plan_of(space, 0),), strikes=(Failpoint("tasks", CRASH, "rename.snapshot"),))
    result = play_case(Assignment(case), space.definition, tmp_path)
    assert result.trial.cause == "crashes: exited with status 1 after a crash"
