"""A script that makes a real node stop responding to all its clients."""

import json

import pytest

from stormcellar.harness.one_run.analysis import stuck
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.servers.executors.assignment import Assignment, Deadline, Knowledge
from stormcellar.harness.servers.executors.single_node.resting_case import play_at_rest
from tests.support.shelves import SHELVES

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux")]
OPTIONS = {"system": SHELVES, "set": ("flaw=freezes",), "workload": "dumps", "writers": 0, "seed": 1}


@pytest.mark.parametrize(("load", "status"), [("", "invalid"), ("the machine was busy", "unknown")])
def test_only_the_culprit_is_blamed(tmp_path, monkeypatch, load, status):
    """The commands of the other clients get no result either. A doubt makes the search repeat the run."""
    monkeypatch.setattr(stuck, "other_load", lambda *arguments: load)
    plan = complete(
        {**OPTIONS, "situation": "kill", "faults": ("kill",), "recovery_limit_s": 1.0}, (), NAMES_ONLY
    )
    assignment = Assignment(ServerCase((plan,)), Deadline(), Knowledge(resting=(plan,)))

    result = play_at_rest(assignment, NAMES_ONLY, tmp_path / "job")

    assert (result.trial.status, result.doubt is not None) == (status, bool(load))
    assert [each.name for each in result.failures] == ([] if load else ["recovery: stuck"])
    assert result.trigger.startswith("after `clear s")
    (script,) = json.loads((tmp_path / "job/schedule.jsonl").read_text())["scripts"]
    assert script["after"][-1].startswith("clear ")
    assert [folder.name for folder in tmp_path.iterdir()] == ["job"]
