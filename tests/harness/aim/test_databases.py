"""The search at the steps of a database."""

import shlex

import pytest

from stormcellar import run
from stormcellar.harness.aim.databases import StepPlanner
from stormcellar.harness.fuzz.campaign import Campaign
from stormcellar.harness.fuzz.draw import space_of
from stormcellar.harness.fuzz.step_tries import StepTries
from stormcellar.harness.search.phase import Budget
from tests.support.command import call_harness
from tests.support.programs.raft import Raft


def planned(harm, usual, shown):
    planner, aims = StepPlanner(harm), []
    while aim := planner.next():
        aims.append(str(aim))
        planner.learn(aim, usual | shown.get(str(aim), {}))
    return aims


def test_each_step_fails_once():
    shown = {"watch@restart": {"vote": 2}, "strand=append": {"snapshot": 1}}
    aims = planned({"crash", "cut", "loss", "delay"}, {"append": 90, "sync.log": 40}, shown)
    assert aims[4] == "forget=vote@restart"
    assert "crash-after=snapshot@strand=append" in aims
    assert len(aims) == len(set(aims)) == 4 + 3 * 7 + 3


def test_only_allowed_harm_is_done():
    assert planned({"loss"}, {"append": 90, "sync.log": 40}, {"watch": {"gc": 1}}) == [
        "watch",
        "lose=gc",
        "lose=append",
    ]
    assert StepTries(space_of({"faults": ("kill:one", "pause")}), Budget()).propose() is None


def test_unrelated_nodes_cost_one_try():
    assert planned({"crash"}, {"sync.log": 40}, {}) == ["watch"]


@pytest.mark.real
@pytest.mark.needs("linux")
def test_double_vote_is_found_and_shown(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = run(Raft("late_vote"), cluster="sim", seed=1, runs=30, jobs=1, shrink=False)
    assert (result.status, result.plan.faults) == ("invalid", ("power-step:forget=vote@restart",))
    rows = [row for row in result._explanation.rows if row.kind in ("message", "fault")]
    stories = [rows[at - 1 : at + 4] for at, row in enumerate(rows) if row.mark and "ok:true" in row.text]
    assert any(
        "vote" in first.text
        and crash.kind == "fault"
        and "vote" in second.text
        and second.result in granted.text
        and second.result
        and first.lane != second.lane
        and first.place.startswith("node.py:")
        for first, granted, crash, _, second in stories
    )
    correct = run(Raft, cluster="sim", seed=1, faults=result.plan.faults, time_limit=6, rate=15)
    assert correct.status == "valid"


@pytest.mark.real
def test_fuzz_keeps_aimed_failures(tmp_path):
    options = "--workload register --level one --nodes 3 --faults partition --time-limit 1 --rate 20 --seed 1"
    done = call_harness(
        tmp_path, "fuzz", *options.split(), "--concurrency", "3", "--runs", "21", "--jobs", "1"
    )
    campaign = Campaign(next(tmp_path.glob("runs/fuzz/*Z")))
    assert (done.returncode, len(campaign.results)) == (1, 21)
    assert len(campaign.aimed) == len(list(campaign.failures.glob("aimed-*"))) > 0
    assert call_harness(tmp_path, *shlex.split(campaign.aimed[-1].replay)[1:]).returncode == 1
