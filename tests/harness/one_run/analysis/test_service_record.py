"""Rounds on a real server that stops working, or whose time runs out."""

import pytest

from stormcellar.harness.core.runner import staging
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.rounds import play_rounds
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.tries import Tries
from tests.support.diary import DIARY

pytestmark = pytest.mark.real

USUAL = {"system": DIARY, "cluster": "local", "situation": "contention", "rate": 100.0, "seed": 1}


def play(folder, flaw, workloads, **given):
    given = {**USUAL, "time_limit_s": 0.1, "set": (f"flaw={flaw}",), **given}
    plans = [
        complete({**given, "workload": name, "round": number}, ()) for number, name in enumerate(workloads)
    ]
    with Tries(NAMES_ONLY) as tries:
        yield from play_rounds(ServerCase(tuple(plans)), tries, folder)


def test_earlier_workload_is_asked_again(tmp_path, monkeypatch):
    """The machine's load decides whether that round is a violation or a doubt."""
    rounds = []
    for played in play(tmp_path, "read-only", ["register", "set"], recovery_limit_s=3.0):
        monkeypatch.setattr(staging, "PATIENCE_NS", staging.BRIEFLY_NS)
        rounds.append(played)
    assert [(each.plan.workload, each.ends_run) for each in rounds] == [
        ("register", False),
        ("set", False),
        ("register", True),
    ]
    assert "write at n1 has not succeeded" in rounds[-1].summary.verdict.summary


def test_correct_server_owes_nothing_more(tmp_path):
    assert [each.ends_run for each in play(tmp_path, "none", ["register", "set"])] == [False, False]


@pytest.mark.parametrize(("flaw", "event"), [("panics", b'"nemesis"'), ("none", b'"ok"')])
def test_crash_before_the_deadline_counts(tmp_path, flaw, event):
    history = tmp_path / "history.jsonl"
    with abandonment.when(lambda: history.exists() and event in history.read_bytes()):
        (played,) = play(tmp_path, flaw, ["register"], time_limit_s=3600.0)
    assert played.was_cut_short
    assert played.trial.cause.startswith("crashes: panic") == played.trial.is_failure == (flaw == "panics")
