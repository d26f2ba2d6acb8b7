"""A replay on a server that has changed."""

import msgspec
import pytest

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir, append_lines
from stormcellar.harness.core.records.servers import Servers
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.servers.reproducer.baseline import Baseline, baseline_of
from stormcellar.harness.servers.reproducer.regression_test import RegressionTest, read_kept, write_kept

CASE = ServerCase((Plan(schedule="schedule.jsonl"),))


def recorded(path, outcomes="", version="1.0"):
    """`outcomes` are words such as `put:ok`."""
    path.mkdir()
    run = RunDir(path)
    run.servers.write_bytes(msgspec.json.encode(Servers(0, {"n1": ServerSetup(version, {})})))
    executed = [
        [command, "", outcome, "why"] for command, outcome in (each.split(":") for each in outcomes.split())
    ]
    append_lines(run.history, Op(process=0, type="ok", f="execute", key="ns1", value=executed))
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
