"""The second reading of a round of a long run, whose history begins with the events of that round."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from stormcellar.checkers.availability import Availability
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.read_back import ReadBack
from stormcellar.checkers.recovery import Recovery
from stormcellar.checkers.stats import Stats
from stormcellar.harness.one_run.analysis import liveness, reach, success_share

MARK: Final = "later rounds"
"""The operation of the nemesis that stands for the time in which other rounds were played."""
OF_THE_ROUND: Final = frozenset(
    {
        *(Availability.name, ReadBack.name, Recovery.name, Stats.name),
        *(liveness.NAME, reach.NAME, success_share.NAME, "faults"),
    }
)
"""These checkers have judged the round itself, and would take the time since then for an outage."""


def is_second_reading(history: Iterable[Op]) -> bool:
    return any(op.f == MARK and op.process == NEMESIS for op in history)
