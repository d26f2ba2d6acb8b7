"""The verdict on the reads between two faults."""

import pytest

from stormcellar.checkers.history import INTERIM, Op
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.interim_verdicts import also_at_interims


def status_of(read, fault_s=3.5, schedule=""):
    """An element is added at 1 s, the `read` comes at 3 s, and the last one at 4 s has the element."""
    operations = [
        (1, {"f": "add", "key": "s", "value": 7}),
        (3, {"f": "read", "key": "s", "value": [7], "final": INTERIM, **read}),
        (4, {"f": "read", "key": "s", "value": [7]}),
    ]
    history = [
        Op(process=0, type=kind, time=at_s * 10**9, **fields)
        for at_s, fields in operations
        for kind in ("invoke", "ok")
    ]
    entries = [FaultEntry("kill", "kill", {}, fault_s)]
    (checker,) = also_at_interims(Plan(schedule=schedule), [SetAtEnd()], ["set"], history, entries)
    return checker.check(history).status.value


@pytest.mark.parametrize(
    ("read", "options", "status"),
    [
        ({}, {}, "valid"),
        ({"value": []}, {}, "invalid"),
        ({"value": []}, {"schedule": "schedule.jsonl"}, "invalid"),
        ({"value": [], "final": False}, {}, "valid"),
        ({"value": []}, {"fault_s": 0.5}, "valid"),
        ({"key": "other", "value": []}, {}, "unknown"),
        ({"key": "other", "value": []}, {"schedule": "schedule.jsonl"}, "valid"),
    ],
)
def test_reads_before_fault_count(read, options, status):
    assert status_of(read, **options) == status


def test_failed_final_reads_hide_no_losses():
    """Only the first key is read after the last add to it."""
    operations = [
        {"f": "add", "key": "s", "value": 1},
        {"f": "add", "key": "t", "value": 2},
        {"f": "read", "key": "s", "value": [], "final": INTERIM},
        {"f": "read", "key": "t", "value": [], "final": INTERIM},
        {"f": "add", "key": "t", "value": 3},
    ]
    history = [
        Op(process=0, type=kind, time=at_s * 10**9, **fields)
        for at_s, fields in enumerate(operations)
        for kind in ("invoke", "ok")
    ]
    (checker,) = also_at_interims(
        Plan(), [SetAtEnd()], ["set"], history, [FaultEntry("kill", "kill", {}, 3.5)]
    )
    assert checker.check(history).details["lost"] == 2
