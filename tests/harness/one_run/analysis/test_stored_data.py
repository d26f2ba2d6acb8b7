"""When replicas that still differ are a violation."""

import pytest

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.stored_data import ReplicaReport
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.core.runner.stalls import Stall
from stormcellar.harness.one_run.analysis.stored_data import verdicts_on_data


@pytest.mark.parametrize(
    ("is_stuck", "stalls", "status"),
    [
        (True, [], Status.INVALID),
        (True, [Stall(0, 30), Stall(110, 150)], Status.INVALID),
        (True, [Stall(50, 90)], Status.UNKNOWN),
        (False, [], Status.UNKNOWN),
    ],
)
def test_only_undisturbed_standstill_counts(is_stuck, stalls, status):
    report = ReplicaReport(waited_s=100, is_stuck=is_stuck, unfinished="s1 joins")
    (verdict,) = verdicts_on_data(Plan(), RecordedRun(stored_data=[report], stalls=stalls))
    assert verdict.status is status
