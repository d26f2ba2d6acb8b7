"""A replay on a server that has changed."""

from unittest.mock import Mock

import msgspec
import pytest

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.commands import replay
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.records.servers import Servers
from stormcellar.harness.one_run.analysis.failovers import Failover
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.servers.reproducer.baseline import Baseline, baseline_of
from stormcellar.harness.servers.reproducer.recipe import Recipe
from stormcellar.harness.servers.reproducer.regression_test import RegressionTest, read_kept, write_kept

CASE = ServerCase((Plan(schedule="schedule.jsonl"),))


def recorded(path, outcomes="", version="1.0", failovers=()):
    """`outcomes` are words such as `put:ok`, and `failovers` are the faults that have caused one."""
    path.mkdir()
    run = RunDir(path)
    run.servers.write_bytes(msgspec.json.encode(Servers(0, {"n1": ServerSetup(version, {})})))
    executed = [
        [command, "", outcome, "why"] for command, outcome in (each.split(":") for each in outcomes.split())
    ]
    append_lines(run.history, Op(process=0, type="ok", f="execute", key="ns1", value=executed))
    run.write_results({"failovers": [Failover(fault, 1, "n1", "n2", 1, 1, 0, 0) for fault in failovers]})
    return run


@pytest.mark.parametrize(
    ("then", "now", "refused"),
    [
        ("put:ok tag:ok", "put:ok tag:refused", "tag"),
        ("put:ok tag:ok", "put:ok tga:refused", "tga"),
        ("put:ok tag:refused", "put:ok tag:refused", ""),
        ("put:ok put:ok", "put:refused put:ok", ""),
        ("put:internal", "put:refused", ""),
        ("put:unknown", "put:refused tag:refused", ""),
    ],
)
def test_only_new_refusals_are_vacuous(tmp_path, then, now, refused):
    baseline = baseline_of(recorded(tmp_path / "then", then), has_schedule=True)
    kept = RegressionTest(cause="dumps: lost *", rounds=CASE, baseline=baseline)
    reason = kept.why_vacuous(recorded(tmp_path / "now", now))
    assert f"{refused!r} (why)" in reason if refused else not reason


@pytest.mark.parametrize(
    ("cause", "now", "is_vacuous"),
    [
        ("dumps: lost *", "put:refused", True),
        ("dumps: lost *", "put:ok tag:refused", False),
        ("crashes: SIGSEGV", "put:refused", False),
    ],
)
def test_older_finding_needs_some_data(tmp_path, cause, now, is_vacuous):
    kept = RegressionTest(cause=cause, rounds=CASE)
    assert bool(kept.why_vacuous(recorded(tmp_path / "now", now))) == is_vacuous


@pytest.mark.parametrize(
    ("then", "now", "is_vacuous"),
    [
        (["kill"], [], True),
        (["kill", "partition"], ["kill"], True),
        (["kill", "kill"], ["kill"], False),
        ([], [], False),
    ],
)
def test_replay_needs_recorded_failovers(tmp_path, then, now, is_vacuous):
    baseline = baseline_of(recorded(tmp_path / "then", failovers=then), has_schedule=False)
    case = ServerCase((Plan(situation="kill:primary", has_failover=True),))
    write_kept(tmp_path / "kept.json", RegressionTest(cause="set: lost", rounds=case, baseline=baseline))
    reason = read_kept(tmp_path / "kept.json").why_vacuous(recorded(tmp_path / "now", failovers=now))
    assert bool(reason) == is_vacuous


@pytest.mark.parametrize(("now", "code"), [(["kill"], 0), ([], 125)])
def test_replay_without_failover_cannot_tell(tmp_path, monkeypatch, now, code):
    baseline = baseline_of(recorded(tmp_path / "then", failovers=["kill"]), has_schedule=False)
    monkeypatch.setattr(
        replay, "of_run", lambda run: RegressionTest(cause="", rounds=CASE, baseline=baseline)
    )
    folder = recorded(tmp_path / "now", failovers=now).path
    summary = Mock(run_dir=folder, failures=(), verdict=Verdict("run", Status.VALID, ""))
    assert replay._conclude(RunDir(tmp_path / "then"), summary) == code


@pytest.mark.parametrize(
    ("situation", "has_failover", "is_vacuous"),
    [
        ("kill:primary", True, True),
        ("kill:primary", False, False),
        ("kill:primary briefly", True, False),
        ("kill:replica", True, False),
    ],
)
def test_older_finding_needs_aimed_failover(tmp_path, situation, has_failover, is_vacuous):
    case = ServerCase((Plan(situation=situation, has_failover=has_failover),))
    kept = RegressionTest(cause="set: lost", rounds=case)
    assert bool(kept.why_vacuous(recorded(tmp_path / "without"))) == is_vacuous
    assert not kept.why_vacuous(recorded(tmp_path / "with", failovers=["kill"]))


@pytest.mark.parametrize(("violation_s", "is_plain"), [(0.5, True), (2.0, False)])
def test_plain_script_needs_no_failover(tmp_path, violation_s, is_plain):
    """The failover comes at 1 s, and nothing else stands in the way of a plain script."""
    run = recorded(tmp_path / "then", failovers=["kill"])
    recipe = Mock(run=run, case=CASE, steps=[], _until_s=violation_s)
    recipe.nodes.are_apart, recipe.expectation.obstacle = False, ""
    assert (not Recipe._obstacle(recipe)) == is_plain


def test_other_version_is_named(tmp_path):
    baseline = baseline_of(recorded(tmp_path / "then"), has_schedule=False)
    assert not baseline.changed_version(recorded(tmp_path / "same"))
    sentence = baseline.changed_version(recorded(tmp_path / "now", version="2.0"))
    assert sentence.index("1.0") < sentence.index("2.0")


@pytest.mark.parametrize("name", ["finding.plan (1).json", "finding.plan.JSON", "bug.txt"])
def test_plan_may_be_renamed(tmp_path, name):
    kept = RegressionTest(cause="dumps: lost *", rounds=CASE, baseline=Baseline("1.0", {"put": True}))
    write_kept(tmp_path / "finding.plan.json", kept)
    assert read_kept((tmp_path / "finding.plan.json").rename(tmp_path / name)) == kept
