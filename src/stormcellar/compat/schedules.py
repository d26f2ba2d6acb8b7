"""Names of `harness/core/runner/schedule.py` that the final phase has replaced."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.final_phase import STALLED_NS, FinalPhase
from stormcellar.harness.core.runner.pacing import Pace

FINAL_S: Final = STALLED_NS // 1_000_000_000


def read_again(plan: Plan, workload: Workload, history: Sequence[Op]) -> Generator:
    """A run that only adds the final operations to the `history` of an earlier one."""
    return FinalPhase(plan, workload, history, Pace(plan, (), workload)).generator()
