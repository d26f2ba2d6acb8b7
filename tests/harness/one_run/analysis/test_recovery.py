from __future__ import annotations

from stormcellar.checkers.history import Op
from stormcellar.checkers.recovery import FaultFreePeriod
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.recovery import coordinator, fault_free_periods
from stormcellar.nemesis.compose import FAULTS, Nemesis

S = 1_000_000_000
EVERY_FAULT = Nemesis([fault(("n1", "n2")) for fault in FAULTS.values()]).requested


def entry(fault: str, f: str, begun_s: float, healed_s: float | None) -> FaultEntry:
    return FaultEntry(fault, f, None, begun_s, begun_s, True, "", healed_s)


def test_periods_after_last_healing() -> None:
    entries = [
        entry("kill", "kill", 1, 6),
        entry("partition", "partition", 2, 5),
        entry("pause", "pause", 10, 12),
    ]
    assert fault_free_periods(entries, EVERY_FAULT) == [
        FaultFreePeriod(("kill", "partition"), 6 * S, 10 * S),
        FaultFreePeriod(("pause",), 12 * S, None),
    ]


def test_periods_with_unhealed_fault() -> None:
    assert (
        fault_free_periods([entry("kill", "kill", 1, None), entry("pause", "pause", 2, 3)], EVERY_FAULT) == []
    )


def test_clock_faults_count_as_fault_free() -> None:
    entries = [
        entry("clock", "clock-bump", 0, None),
        entry("kill", "kill", 1, 2),
        entry("clock", "clock-bump", 3, 4),
    ]
    assert fault_free_periods(entries, EVERY_FAULT) == [FaultFreePeriod(("kill",), 2 * S, None)]


def test_coordinator_is_the_asked_node() -> None:
    """With --clients, the processes are spread over some of the nodes only."""
    of = coordinator(Plan(concurrency=10, nodes=("db", "app")))
    assert of(Op(process=0, f="read", node="app")) == "app"


def test_coordinator_of_process() -> None:
    of = coordinator(Plan(concurrency=10, nodes=("a", "b", "c")))
    assert [of(Op(process=process, f="read")) for process in (0, 4, 14, 9, 29)] == ["a", "b", "b", "a", "a"]
    assert of(Op(process="nemesis", f="kill")) is None
