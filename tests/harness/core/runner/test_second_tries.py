"""Retries of faults that had no effect within the time limit."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import pytest

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry, ledger
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.observer import Observer
from stormcellar.harness.core.runner.run import execute
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.nemesis.targets import ROLE_LIMIT_S

LIMIT_S = 10.0


class Ran(NamedTuple):
    history: list[Op]
    entries: list[FaultEntry]

    @property
    def effective(self) -> set[str]:
        return {entry.fault for entry in self.entries if entry.observed}


class StopsAt(Observer):
    """Requests a stop at the first injection after `at_s`."""

    def __init__(self, stop: StopRequest, at_s: float) -> None:
        self._stop, self._at_s = stop, at_s

    def on_op(self, op: Op) -> None:
        if op.process == NEMESIS and op.f == "kill" and op.time / 1e9 > self._at_s:
            self._stop.requested = True


def run(tmp_path: Path, faults: str, seed: int, stop_at_s: float = 1e9, limit_s: float = LIMIT_S) -> Ran:
    plan = Plan(
        nodes=node_names(3), faults=tuple(faults.split(",")), time_limit_s=limit_s, rate=20, seed=seed
    )
    pieces, stop = catalog.assemble(plan), StopRequest()
    recorded = execute(plan, pieces, RunDir(tmp_path), StopsAt(stop, stop_at_s), stop)
    return Ran(recorded.history, ledger(recorded.history, pieces.requested))


@pytest.mark.slow
@pytest.mark.parametrize("seed", [5, 8, 16, 20, 27])
def test_pauses_that_hit_only_dead_nodes(tmp_path: Path, seed: int) -> None:
    assert run(tmp_path, "pause,kill:all", seed, limit_s=20).effective == {"pause", "kill"}


def late(ran: Ran) -> list[FaultEntry]:
    return [entry for entry in ran.entries if entry.intended_s >= LIMIT_S]


def test_clients_go_on_asking_meanwhile(tmp_path: Path) -> None:
    ran = run(tmp_path, "kill:all,pause:n2,restart:rolling", 1, limit_s=0.2)
    assert ran.effective == {"kill", "pause", "restart"}
    (first, *_) = [entry for entry in ran.entries if entry.intended_s >= 0.2]
    assert first.healed_s is not None
    asked_s = [op.time / 1e9 for op in ran.history if op.type == "invoke"]
    meanwhile = [at_s for at_s in asked_s if first.intended_s < at_s < first.healed_s]
    assert len(meanwhile) > 10 * (first.healed_s - first.intended_s)


def test_effective_faults_are_not_tried_again(tmp_path: Path) -> None:
    ran = run(tmp_path, "partition,kill", 1)
    assert ran.effective == {"partition", "kill"}
    assert late(ran) == []


@pytest.mark.slow
def test_hopeless_fault_is_given_up(tmp_path: Path) -> None:
    ran = run(tmp_path, "kill:spare", 1)
    assert ran.effective == set()
    assert 2 <= len(late(ran)) <= 4
    waited_s = ROLE_LIMIT_S * len(late(ran))  # for a spare
    assert ran.history[-1].time / 1e9 < LIMIT_S + 40 + waited_s


def test_stop_request_ends_retries(tmp_path: Path) -> None:
    ran = run(tmp_path, "kill:spare", 1, stop_at_s=LIMIT_S + ROLE_LIMIT_S)  # an earlier one waits
    assert len(late(ran)) == 1
