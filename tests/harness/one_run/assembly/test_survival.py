"""A finding says if its system does not promise to survive one of the faults."""

from pathlib import Path
from typing import ClassVar

import pytest

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.assembly.survival import check_survives
from tests.support.diary import Diary


class Modest(Diary):
    survives: ClassVar = {"power": {"set": False}, "disk:full": False, "upgrade": True}


def plan_with(*faults, **given):
    return complete({"system": f"{__name__}:Modest", "cluster": "netns", "faults": faults, **given}, ())


@pytest.mark.parametrize(
    ("fault", "workload", "unpromised"),
    [
        ("power:all", "set", ("power",)),
        ("power:all", "register", ()),
        ("disk", "set", ("disk:full",)),
        ("disk:slow@n1", "set", ()),
        ("wipe:n1", "set", ("wipe",)),
        ("upgrade", "set", ()),
        ("upgrade:back", "set", ("upgrade:back",)),
        ("failpoint", "set", ()),
    ],
)
def test_plan_names_unpromised_faults(fault, workload, unpromised):
    assert plan_with(fault, workload=workload).unpromised == unpromised


@pytest.mark.parametrize(
    ("f", "status", "has_caveat"),
    [
        ("disk-full", Status.INVALID, True),
        ("disk-slow", Status.INVALID, False),
        ("disk-full", Status.VALID, False),
    ],
)
def test_finding_has_its_caveat(f, status, has_caveat):
    entry = FaultEntry("disk", f, None, 1.0, 1.0, True)
    run = RunSummary(plan_with("disk"), [], Verdict("run", status, "lost"), [entry], "", Path())
    assert run.status == status.value
    assert ["not promise to survive disk:full" in text for text in (run.reason, run.conclusion)] == [
        has_caveat
    ] * 2


def test_misspelt_workload_is_refused():
    system = Modest()
    system.survives = {"power": {"streams": False}}
    with pytest.raises(PlanError, match="'streams' for power"):
        check_survives(system, ())
