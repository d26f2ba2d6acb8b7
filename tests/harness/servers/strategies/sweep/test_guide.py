"""Jobs of the sweep on a real node that fails without any strike."""

import pytest
from msgspec.structs import replace

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.step_failures import CRASH, Failpoint
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.executors.cluster.run import Deadline
from stormcellar.harness.servers.executors.single_node.session import (
    WORK,
    Order,
    repeat_isolated,
    sweep_isolated,
)
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.strategies.sweep.planner import SweepPlanner, plan_of
from tests.support.ledger import LEDGER, NOTES

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]


def space_with(flaw):
    return space_of({"system": LEDGER, "cluster": "local", "seed": 1, "set": (f"flaw={flaw}",)})


def set_up(space, folder, is_alone, accept=()):
    """The plan has no failures, so the job only plays the lives without a strike."""
    plan = replace(plan_of(space, 0), faults=("compact",), accept=accept)
    return sweep_isolated(Order(plan, is_alone=is_alone), Deadline(300), space.definition, folder / "job")


@pytest.mark.parametrize("kind", ["operation", "command", "task"])
def test_early_crash_is_a_finding(tmp_path, kind):
    space = space_with(f"fatal-{kind}")
    (found,) = set_up(space, tmp_path, is_alone=True).found
    assert f"bad {kind}" in found.ran.trial.summary
    assert found.ran.trigger == "before any strike"
    rounds = ServerCase((found.ran.plan,), strikes=found.ran.strikes)
    again = repeat_isolated(rounds, Deadline(300), space.definition, tmp_path / "again")
    assert again.trial.reason == found.ran.trial.reason


@pytest.mark.parametrize("flaw", ["fatal-operation", "fatal-command", "forgets"])
def test_search_cannot_stay_green(tmp_path, flaw):
    space = space_with(flaw)
    planner = SweepPlanner(space, Journal(tmp_path), "auto")
    planner.finish(set_up(space, tmp_path, is_alone=False).record)
    assert planner.verdict().status is Status.UNKNOWN


def test_accepted_crash_raises_no_doubt(tmp_path):
    record, found = set_up(space_with("fatal-command"), tmp_path, is_alone=True, accept=("bad command",))
    assert (record.lacks_commands, record.is_suspect, found) == (True, False, ())


def test_failed_restart_names_its_crash(tmp_path):
    (found,) = set_up(space_with("forgets"), tmp_path, is_alone=True).found
    assert (found.ran.strikes, found.ran.trigger) == ((WORK,), "after a crash at the end of the node's work")


def test_finding_with_only_commands(tmp_path):
    space = space_of({"system": NOTES, "cluster": "local", "seed": 1, "set": ("flaw=refuses",)})
    rounds = ServerCase((plan_of(space, 0),), strikes=(Failpoint("tasks", CRASH, "rename.snapshot"),))
    result = repeat_isolated(rounds, Deadline(300), space.definition, tmp_path)
    assert result.trial.cause == "crashes: exited with status 1 after a crash"
