"""The figures of a run in progress."""

from __future__ import annotations

from typing import Any

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.one_run.report.live import LiveState
from stormcellar.nemesis.partition import ClientsFault, PartitionFault

FAULTS = tuple([fault(("n1", "n2")).requested for fault in (PartitionFault, ClientsFault)])


def nemesis(state: LiveState, f: str, value: Any = None, error: str | None = None) -> None:
    state.on_op(Op(process=NEMESIS, type="info", f=f))
    state.on_op(Op(process=NEMESIS, type="info", f=f, value=value, error=error))


def test_fault_lasts_until_healed() -> None:
    state = LiveState(FAULTS)
    nemesis(state, "partition", {"bit": True, "grudge": {"n1": ["n2"]}})
    nemesis(state, "cut-clients", {"bit": False, "nodes": ["n4"]})
    nemesis(state, "heal-partition", error="n1 does not answer")
    assert [(fault.fault, fault.observed) for fault in state.active.values()] == [
        ("partition", True),
        ("clients", False),
    ]
    nemesis(state, "heal-partition")
    nemesis(state, "heal-clients")
    assert state.active == {}
    assert state.missed == {"clients"}


def test_only_clients_operations_are_counted() -> None:
    state = LiveState(FAULTS)
    nemesis(state, "partition")
    for kind in ("invoke", "ok", "invoke", "info"):
        state.on_op(Op(process=1, type=kind, f="read"))  # type: ignore[arg-type]
    assert state.counts == {"invoke": 2, "ok": 1, "fail": 0, "info": 1}
    assert state.completed == 2
