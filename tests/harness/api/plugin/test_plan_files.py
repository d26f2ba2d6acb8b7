"""`pytest --chaos` on the plan of a failed run."""

from __future__ import annotations

import pytest

from stormcellar.harness.api.plugin import plan_files
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records import recorded_plan
from stormcellar.harness.one_run.kept_failure import OTHER_COURSE
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.draw import drawn
from stormcellar.harness.servers.reproducer.regression_test import RegressionTest, write_kept
from tests.harness.api.plugin.test_plugin import OURS

pytest_plugins = ["pytester"]


@pytest.mark.parametrize(("level", "outcome"), [("one", "failed"), ("linearizable", "passed")])
def test_plan_file_is_a_test(pytester: pytest.Pytester, level: str, outcome: str) -> None:
    given = {"workload": "queue", "level": level, "faults": (), "time_limit_s": 1.0, "rate": 200.0}
    recorded_plan.save(drawn(given, 5)[0], pytester.mkdir("failures") / "5.plan.json")
    result = pytester.runpytest_inprocess(*OURS, "--chaos")
    result.assert_outcomes(**{outcome: 1})
    assert (OTHER_COURSE in result.stdout.str()) == (outcome == "passed")


def test_plain_pytest_skips_kept_plans(pytester: pytest.Pytester) -> None:
    pytester.makefile(".plan.json", ours='{"seed": 7}', terraform='{"resources": []}')
    pytester.makefile(".json", **{"search/options": "{}"})
    (pytester.mkdir("search/failures") / "7.plan.json").write_text('{"seed": 7}')
    pytester.runpytest_inprocess(*OURS).assert_outcomes(skipped=1)


def test_unknown_run_fails(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    pytester.makefile(".plan.json", stuck='{"seed": 7}')
    monkeypatch.setattr(plan_files, "play", lambda *_: Trial(7, "unknown", "", "", 1, "", ""))
    pytester.runpytest_inprocess(*OURS, "--chaos").assert_outcomes(failed=1)


@pytest.mark.parametrize(
    ("statuses", "outcome"),
    [
        (["valid", "vacuous", "valid"], "passed"),
        (["valid", "valid", "invalid"], "failed"),
        (["valid", "unknown"], "failed"),
        (["vacuous"] * 3, "failed"),
    ],
)
def test_finding_plays_for_its_rate(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, statuses: list[str], outcome: str
) -> None:
    kept = RegressionTest(cause="lost", repetitions=3, repeated=3, rounds=ServerCase((Plan(),)))
    write_kept(pytester.path / "lost.plan.json", kept)
    trials = [Trial(1, status, "", "", 1, "", "") for status in statuses]
    monkeypatch.setattr(plan_files, "play_once", lambda _: (trials.pop(0), pytester.path))
    pytester.runpytest_inprocess(*OURS, "--chaos").assert_outcomes(**{outcome: 1})
    assert not trials
