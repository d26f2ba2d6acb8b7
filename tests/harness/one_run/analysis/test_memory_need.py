"""Histories that are too large for the memory."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.plan.sizes import MIB
from stormcellar.harness.one_run.analysis import memory_need
from stormcellar.harness.one_run.analysis.memory_need import MemoryGuard, check_room
from tests.support.command import call_harness, result_of


@dataclass
class Machine:
    total: int
    used: int = 0
    source: str = "free memory"

    def left(self) -> int:
        return self.total - self.used


def test_night_in_one_history_is_refused() -> None:
    check_room(Plan(one_history=True, time_limit_s=3600), Machine(4000 * MIB))
    with pytest.raises(PlanError, match="--time-limit"):
        check_room(Plan(one_history=True, time_limit_s=8 * 3600), Machine(4000 * MIB))


def test_guard_leaves_room_for_the_analysis() -> None:
    machine = Machine(900 * MIB)
    guard = MemoryGuard("the remedy", lambda: machine, lambda: machine.used)
    while not (sentence := guard()):
        machine.used += 10_000
    assert sentence.endswith("the remedy")
    assert 300 * MIB <= machine.used < 330 * MIB


@pytest.mark.slow
def test_outgrown_run_gets_its_verdict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory_need, "memory_room", lambda limit: Machine(0))
    monkeypatch.setattr(memory_need, "SMALL_BYTES", -(1 << 40))
    monkeypatch.setattr(memory_need, "ANALYSIS_FACTOR", 0)
    monkeypatch.setattr(memory_need, "EVENTS_PER_LOOK", 300)
    done = call_harness(tmp_path, "run", "--time-limit", "8h", "--faults", "none", "--seed", "1", "--json")
    result = result_of(done)
    assert (done.returncode, result["verdict"]["status"]) == (255, "valid")
    assert "lower --time-limit" in result["failures"][0]
    refused = call_harness(tmp_path, "analyze", "latest")
    assert (refused.returncode, "memory" in refused.stderr) == (254, True)
