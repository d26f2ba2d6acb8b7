"""A script that makes a real node stop responding to all its clients."""

import json

import pytest

from stormcellar.harness.one_run.analysis import stuck
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.server_case import ExecutorName, ServerCase
from stormcellar.harness.servers.executors.assignment import Assignment, Deadline, Knowledge
from stormcellar.harness.servers.jobs.dispatch import play_here
from tests.support.shelves import SHELVES

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux")]
OPTIONS = {"system": SHELVES, "workload": "dumps", "writers": 0, "seed": 1, "recovery_limit_s": 1.0}


def play(flaw, folder):
    options = {**OPTIONS, "set": (f"flaw={flaw}",), "situation": "kill", "faults": ("kill",)}
    plan = complete(options, (), NAMES_ONLY)
    assignment = Assignment(
        ServerCase((plan,), executor=ExecutorName.SCRIPTS), Deadline(), Knowledge(resting=(plan,))
    )
    return play_here(assignment, NAMES_ONLY, folder)


def scripts_in(folder):
    return json.loads((folder / "schedule.jsonl").read_text())["scripts"]


@pytest.mark.parametrize(("load", "status"), [("", "invalid"), ("the machine was busy", "unknown")])
def test_only_the_culprit_is_blamed(tmp_path, monkeypatch, load, status):
    """The commands of the other clients get no result either. A doubt makes the search repeat the run."""
    monkeypatch.setattr(stuck, "other_load", lambda *arguments: load)

    result = play("freezes", tmp_path / "job")

    assert (result.trial.status, result.doubt is not None) == (status, bool(load))
    assert [each.name for each in result.failures] == ([] if load else ["recovery: stuck"])
    assert result.trigger.startswith("after `clear s")
    (script,) = scripts_in(tmp_path / "job")
    assert script["after"][-1].startswith("clear ")
    assert [folder.name for folder in tmp_path.iterdir()] == ["job"]


def test_hang_that_needs_an_earlier_script(tmp_path, monkeypatch):
    """The script that has prepared the hang has got all its results."""
    monkeypatch.setattr(stuck, "other_load", lambda *arguments: "")

    result = play("leaks", tmp_path / "job")

    assert [each.name for each in result.failures] == ["recovery: stuck"]
    assert result.trigger.startswith("after `clear s")
    *earlier, last = scripts_in(tmp_path / "job")
    assert earlier
    assert last["after"][-1].startswith("clear ")
