"""The live progress of a drill, in which each incident is a phase."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from rich.console import Console

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.drill import Drill
from stormcellar.harness.core.runner.observer import RUNNING
from stormcellar.harness.one_run.analysis.reach import stretches_of
from stormcellar.harness.one_run.report.live import Live

WARMING_UP: Final = "waiting for the first writes"


class DrillProgress(Live):
    def __init__(self, console: Console, plan: Plan, faults: Sequence[RequestedFault], drill: Drill) -> None:
        super().__init__(console, plan, faults)
        self._names = [incident.name for incident in drill.incidents]
        self._begun = 0

    def phase(self, name: str) -> None:
        """A drill has no time limit that a bar could show."""
        super().phase(WARMING_UP if name == RUNNING else name)

    def on_op(self, op: Op) -> None:
        super().on_op(op)
        if op.process != NEMESIS:
            return
        begun = len(stretches_of(self._plan.program, self._state.entries))
        if self._begun < begun <= len(self._names):
            self._begun = begun
            self.phase(f"{self._names[begun - 1]} ({begun} of {len(self._names)})")
