"""Which of a journey's failed tries may owe their failure to an earlier one."""

import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interleaving.naming import Names
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.search.aim.journey_failures import inherits_lockstep
from stormcellar.harness.statements.recording import Recording
from tests.support.scripted_tries import SECOND, trial
from tests.support.steps import step

CALM, KILL = Case(Plan(), []), Case(Plan(), [Op(process=NEMESIS, f="kill")])


@pytest.mark.parametrize(
    ("second", "after_ns", "case", "before", "inherits"),
    [
        ("worker2", 0, CALM, [KILL], True),
        ("worker2", SECOND // 3, CALM, [KILL], False),
        ("worker1", 0, CALM, [KILL], False),
        ("worker2", 0, KILL, [KILL], False),
        ("worker2", 0, CALM, [], False),
    ],
)
def test_workers_in_lockstep(second, after_ns, case, before, inherits):
    poll = "SELECT id FROM jobs"
    polls = [step(poll, sender="worker1", sent_ns=0), step(poll, sender=second, sent_ns=after_ns)]
    failed = Tried(case, trial("invalid"), [], Recording(polls), Names(), (), before)
    assert inherits_lockstep(failed) == inherits
