"""The failures that a job has seen, and leaves to a later one to sort."""

from __future__ import annotations

from typing import NamedTuple

from stormcellar.checkers.dumps.records import Script
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.plan.plan import Plan


class Unshrunk(NamedTuple):
    """A script that has shown a symptom with this plan, as far as it is shrunk."""

    plan: Plan
    script: Script
    symptom: str
    original: Script
    """The commands by which its result and the journal know it."""
    is_crash: bool = False
    tour: Plan | None = None
    """If a tour has shown it, the plan only has the guilty event, and this one the earlier events, too."""
    restarts: tuple[Plan, ...] = ()
    """If the sweep has shown it, a plan for each way in which that has restarted its node."""
    turns: int = 0
    """The number of jobs whose time has not been enough for it."""

    @property
    def key(self) -> tuple[str, Script]:
        return self.symptom, self.original

    @property
    def cause(self) -> str:
        """The name under which it is reported until it is sorted."""
        return self.symptom if self.is_crash else str(Cause(DUMPS, (self.symptom,)))


class Backlog(NamedTuple):
    """Experiments take their replacements from the `commands` that the client was seen to send."""

    failures: tuple[Unshrunk, ...] = ()
    commands: frozenset[str] = frozenset()
