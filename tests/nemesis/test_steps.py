"""The fault `step`, on the bundled store, on simulated programs and on Maelstrom's."""

import sys
from pathlib import Path

import pytest

from stormcellar import run
from stormcellar.harness.core.interfaces.step_failures import FAILURES
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.report.fault_table import describe
from stormcellar.harness.one_run.trial import summarized
from tests.support.command import call_harness
from tests.support.programs.raft import Raft

BRIEF = {
    "cluster": "sim",
    "nodes": ("n1", "n2", "n3"),
    "time_limit_s": 2.0,
    "rate": 15.0,
    "concurrency": 3,
    "seed": 1,
}


def played(fault, **more):
    """The steps of a valid run, the first that was struck, and the cluster."""
    plan = complete({**BRIEF, "faults": (fault,), **more}, ())
    pieces = catalog.assemble(plan)
    summary = summarized(plan, pieces)
    assert summary.status == "valid", summary.reason
    steps = list(pieces.cluster.failpoints.steps)
    return steps, next(step for step in steps if step.fate), pieces.cluster


@pytest.mark.slow
@pytest.mark.parametrize("failure", FAILURES)
def test_store_survives_each_failure(failure):
    _, struck, cluster = played(f"step:{failure}=Accept")
    assert struck.payload.name == "Accept"
    assert "ballot=" in struck.payload.text
    if failure != "crash-all":
        assert (struck.arrived_ns is None) == (failure in ("lose", "crash-before"))
    victim = struck.receiver if failure == "forget" else struck.sender
    assert (cluster._hosts[victim].disk.boot > 1) == ("crash" in FAILURES[failure])
    if failure == "hold":
        assert struck.arrived_ns - struck.sent_ns >= 250e6


@pytest.mark.slow
def test_one_failure_leads_to_another():
    steps, _, _ = played("step:crash-before=sync.p@lose=Prepare@outage")
    assert [step.payload.name for step in steps if step.fate][:2] == ["Prepare", "sync.p"]


@pytest.mark.slow
def test_reports_begin_at_the_occasion():
    plan = complete({**BRIEF, "faults": ("step:watch@outage",)}, ())
    first = summarized(plan, catalog.assemble(plan)).entries[0]
    assert first.from_s == first.intended_s < first.applied_s
    assert describe(first.value) == "watch@outage"


@pytest.mark.slow
def test_missing_step_is_vacuous():
    plan = complete({**BRIEF, "faults": ("step:lose=Vote",)}, ())
    summary = summarized(plan, catalog.assemble(plan))
    assert (summary.status, "Accept" in summary.reason) == ("vacuous", True)


@pytest.mark.parametrize("choice", ["melt=x", "lose=sync.log", "lose=x@n1", "watch=x"])
def test_wrong_choices_are_refused(choice):
    with pytest.raises(PlanError, match=choice):
        catalog.assemble(complete({"faults": (f"step:{choice}",)}, ()))


@pytest.mark.real
@pytest.mark.needs("linux")
@pytest.mark.parametrize(
    ("choice", "happens"),
    [("crash-before=sync.log", False), ("crash-after=sync.log", True), ("lose=append-reply", False)],
)
def test_program_fails_at_its_step(choice, happens):
    steps, struck, _ = played(
        f"power-step:{choice}", system="tests.support.programs.raft:Raft", time_limit_s=4.0
    )
    assert (struck.arrived_ns is not None) == happens
    if struck.kind == "sync":  # it had no time to tell anybody
        later = [step for step in steps[steps.index(struck) + 1 :] if step.sender == struck.sender]
        assert later[0].sent_ns > struck.sent_ns + 1e6


@pytest.mark.real
@pytest.mark.parametrize("failure", ["lose", "crash-before"])
def test_maelstrom_shows_the_lost_copy(failure, tmp_path):
    node = str(Path(__file__).parents[1] / "support" / "maelstrom_node.py")
    options = (
        f"--workload broadcast --nodes 2 --time-limit 2 --rate 20 --faults step:{failure}=gossip".split()
    )
    done = call_harness(
        tmp_path, "run", "--system", "maelstrom", *options, "--bin", sys.executable, "--", node, "gossip-once"
    )
    assert (done.returncode, "gossip {messages:[" in done.stdout) == (1, True), done.stdout


@pytest.mark.real
@pytest.mark.needs("linux")
def test_shrunk_run_keeps_its_step(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    fault = "power-step:forget=vote@restart"
    brief = {"concurrency": 6, "rate": 15, "time_limit": 6, "fault_interval": 2, "seed": 6}
    result = run(Raft("late_vote"), cluster="sim", faults=[fault], shrink=60, **brief)
    smallest = result.smallest
    assert (smallest.status, smallest.plan.faults) == ("invalid", (fault,))
    assert len(smallest.history) < len(result.history) / 10
    assert any(row.mark and "vote" in row.text for row in smallest._explanation.rows)
