"""A fault that is declared in one class, and that all other parts of the harness understand."""

from __future__ import annotations

from typing import ClassVar

import pytest
import trio

from stormcellar.checkers.faults import FaultTimeline
from stormcellar.checkers.history import Op, OpPair
from stormcellar.harness.core.interfaces.cluster import Cluster, Evidence, Pause
from stormcellar.harness.core.interfaces.fault import Effect, FaultSpec, HostNeed
from stormcellar.harness.core.interfaces.fault_ledger import ledger
from stormcellar.harness.core.plan.plan import Plan, replay_command
from stormcellar.harness.one_run.analysis.expected_availability import Timeline
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.report.live import LiveState
from stormcellar.nemesis.amounts import FRACTION
from stormcellar.nemesis.base import Fault, FaultKind, nemesis_op
from stormcellar.nemesis.targets import nodes_of

S = 1_000_000_000
PLAN = Plan(faults=("heat:one=0.5",))


class HeatFault(Fault):
    name = "heat"
    summary = "let processors overheat, and cool them"
    kinds: ClassVar = {
        "": FaultKind(
            "overheat", Effect.PAUSED, ("one",), frozenset({HostNeed.STRACE}), FRACTION, words="overheated"
        )
    }
    end = "cool"
    abilities = (Pause,)

    async def invoke(self, op: Op, cluster: Pause) -> Evidence:
        return Evidence(True, "cool" if op.f == self.end else f"hot: {nodes_of(op)}")


@pytest.fixture(autouse=True)
def declared(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(catalog.FAULTS, "heat", HeatFault)  # type: ignore[arg-type]


def events(cluster: Cluster, *ops: Op) -> list[Op]:
    nemesis = catalog.faults_for(PLAN.fault_specs, PLAN.nodes, cluster)
    found: list[Op] = []
    for op in ops:
        found += [op, trio.run(nemesis.invoke, op, cluster)]
    return found


def test_declared_fault_in_plan() -> None:
    pieces = catalog.assemble(PLAN)
    assert [fault.name for fault in pieces.requested] == ["heat"]
    assert "--faults heat:one=0.5" in replay_command(PLAN)


def test_declared_fault_needs() -> None:
    assert catalog.host_needs([FaultSpec("heat")]) == {HostNeed.STRACE}


def test_declared_fault_in_analysis() -> None:
    pieces = catalog.assemble(PLAN)
    injection = nemesis_op("overheat", {"target": "n2", "nodes": ["n2"]})
    history = events(pieces.cluster, injection, nemesis_op("cool"))
    (entry,) = ledger(history, pieces.requested)
    assert (entry.fault, entry.observed, entry.value) == ("heat", True, {"target": "n2", "nodes": ["n2"]})
    assert Timeline(history[:2], pieces.requested).states[-1].paused == {"n2"}  # type: ignore[union-attr]
    assert Timeline(history, pieces.requested).states[-1].paused == set()  # type: ignore[union-attr]
    live = LiveState(pieces.requested)
    for op in history[:2]:
        live.on_op(op)
    assert set(live.active) == {"heat"}
    during = OpPair(Op(time=S), None, 2, 3)
    assert FaultTimeline(history[:2]).situation("n2", during) == "overheated"
    assert (
        FaultTimeline(history).situation("n2", OpPair(Op(time=S), None, 5, 6)).startswith("overheated until")
    )
