"""Whether the fault after `then` has met a held thread."""

import pytest

from stormcellar.harness.core.interfaces.cluster import StepStrike
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis import reach


def hold(at_s):
    strike = StepStrike("n1", "sync.log", "hold", at_s + 1, held_s=2.0)
    return FaultEntry("step", "step", None, at_s, at_s, healed_s=at_s + 3, strikes=(strike,))


def pause(at_s):
    return FaultEntry("pause", "pause", None, at_s, at_s, healed_s=at_s + 0.5)


@pytest.mark.parametrize(
    ("entries", "status"),
    [
        ([hold(0), pause(0.5), pause(2)], "valid"),
        ([hold(0), pause(0.5)], "vacuous"),
        ([hold(0), pause(0.5), pause(2), hold(10)], "valid"),
        ([hold(0), pause(0.5), pause(10)], "vacuous"),
    ],
)
def test_later_faults_change_nothing(entries, status):
    """A second reading has the faults of later rounds, and a long run repeats its situation."""
    plan = Plan(situation="pause with step:hold=sync.log then again", faults=("pause", "step:hold=sync.log"))
    assert reach.judge(plan, entries, lambda op: True, []).status.value == status
