"""The run directory of a single node is an ordinary one, which can be judged again and shrunk."""

import re

import pytest
from msgspec.structs import replace

from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.executors.assignment import Assignment
from stormcellar.harness.servers.jobs.dispatch import play_case
from stormcellar.harness.servers.strategies.sweep.planner import plan_of
from tests.harness.servers.executors.single_node.test_checks import FLAWS
from tests.support.command import call_harness
from tests.support.ledger import LEDGER

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]


def failed_run(tmp_path, flaw, **settings):
    space = space_of({"system": LEDGER, "cluster": "local", "seed": 1, "set": (f"flaw={flaw}",)})
    case = ServerCase((replace(plan_of(space, 0), **settings),), strikes=FLAWS[flaw][0])
    result = play_case(Assignment(case), space.definition, tmp_path / "run")
    assert result.main_cause == FLAWS[flaw][1]
    return RunDir(tmp_path / "run")


@pytest.mark.parametrize("flaw", FLAWS)
def test_analysis_gives_same_verdict(tmp_path, flaw):
    run = failed_run(tmp_path, flaw)
    before = run.read_verdict()
    done = call_harness(tmp_path, "analyze", "run")
    assert (done.returncode, run.read_verdict()) == (1, before), done.stderr
    assert str(before.cause) == FLAWS[flaw][1]
    assert "harness replay run" in done.stdout


def test_analysis_reads_the_history(tmp_path):
    run = failed_run(tmp_path, "notes")
    run.history.write_text(re.sub(r'"notes":\[.*?\]', '"notes":[]', run.history.read_text()))
    assert call_harness(tmp_path, "analyze", "run").returncode == 0


def test_cut_history_never_passes(tmp_path):
    run = failed_run(tmp_path, "notes")
    lines = run.history.read_text().splitlines(keepends=True)
    run.history.write_text("".join(lines[:-10]))
    assert call_harness(tmp_path, "analyze", "run").returncode == 254


@pytest.mark.parametrize(("flaw", "namespaces", "has_task"), [("stop", 0, False), ("notes", 1, True)])
def test_shrinking_keeps_what_is_needed(tmp_path, flaw, namespaces, has_task):
    failed_run(tmp_path, flaw, min_operations=5)
    done = call_harness(tmp_path, "shrink", "run", "--tries", "1", "--time-limit", "9m")
    assert done.returncode == 0, done.stderr
    smallest = RunDir(tmp_path / "runs/latest")
    plan = smallest.read_plan()
    assert (plan.min_operations, plan.namespaces, "compact" in plan.faults) == (0, namespaces, has_task)
    assert str(smallest.read_verdict().cause) == FLAWS[flaw][1]
    assert call_harness(tmp_path, "replay", "runs/latest/finding.plan.json").returncode == 1
