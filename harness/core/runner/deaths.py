"""The nodes that have ended by themselves or did not start.

A node that a fault has ended must run again afterwards. If it does not, that is a finding about the system;
every other death fails the run.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol, runtime_checkable

from stormcellar.checkers.notes import NodeExited, Remark


@runtime_checkable
class NotesExits(Protocol):
    def exits(self) -> list[NodeExited]:
        """The cluster's `unexpected_deaths`, each with its node."""


@runtime_checkable
class NotesCollision(Protocol):
    may_start_again: bool
    collision: Remark | None
    """What happened when the programs started at the same time, if they had to be started one by one."""


class Deaths(dict[str, str]):
    """The first reason by node."""

    def __init__(self) -> None:
        super().__init__()
        self.notes: list[str] = []
        self.excused: set[str] = set()
        """Nodes whose end is no finding at all."""
        self._struck: set[str] = set()
        """Nodes that a fault has ended, and that have not been seen to serve since."""
        self._after_fault: set[str] = set()

    def strike(self, nodes: Iterable[str]) -> None:
        """Called when a fault ends these nodes."""
        self._struck.update(nodes)

    def add(self, node: str, why: str) -> str:
        """Returns the first reason."""
        if node not in self:
            self[node] = why
            (self._after_fault.add if node in self._struck else self._after_fault.discard)(node)
        return self[node]

    def recovered(self, nodes: Iterable[str]) -> None:
        """Called when these nodes run again."""
        for node in nodes:
            self._struck.discard(node)
            if node in self and node in self._after_fault:
                self._after_fault.remove(node)
                self.notes.append(f"{self.pop(node)}. It was started once more, and runs again")

    def unexpected(self) -> list[str]:
        return [note.account for note in self.exits()]

    def exits(self) -> list[NodeExited]:
        expected = self._after_fault | self.excused
        return [NodeExited(node, why) for node, why in self.items() if node not in expected]

    def stayed_down(self) -> dict[str, str]:
        """Those that a fault had ended before."""
        return {node: why for node, why in self.items() if node in self._after_fault - self.excused}


def never_accepted(node: str, ready_s: float) -> str:
    """The note for a node whose port is open, but whose program has not called `accept`."""
    return (
        f"{node} listens, but had not accepted a connection after {ready_s:g} s, so the run went on "
        "without waiting; raise ready_s if it needs longer to start"
    )
