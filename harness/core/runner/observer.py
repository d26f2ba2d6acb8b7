"""The interface through which the live display follows a run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.interfaces.cluster import NodeState

STARTING: Final = "starting nodes"
RUNNING: Final = "running"
STOPPING: Final = "stopping nodes"
CHECKING: Final = "checking"


class Observer:
    """Follows a run and its analysis, as a context manager around both. These methods do nothing."""

    def __enter__(self) -> Observer:
        return self

    def __exit__(self, *error: object) -> None:
        pass

    def phase(self, name: str) -> None:
        """A new phase of the run begins."""

    def starting(self, steps: Mapping[str, str]) -> None:
        """Called several times a second while hosts start, with what each of them is doing."""

    def on_op(self, op: Op) -> None:
        """An event was added to the history."""

    def tick(self, elapsed_s: float, states: Mapping[str, NodeState]) -> None:
        """Called several times a second, with the run's own time and the states of the nodes."""

    def watched(self, checkers: Sequence[Checker]) -> list[Checker]:
        """Checkers that give the same verdicts and report their progress."""
        return list(checkers)

    def restore_terminal(self) -> None:
        """Called before a second ctrl-C ends the process."""


SILENT: Final = Observer()
