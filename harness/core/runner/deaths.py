"""The nodes that have ended by themselves or did not start.

A node that a fault has ended must run again afterwards. If it does not, that is a violation.
The exits of a database's nodes are passed to the run's supervisor, and every other death fails the run.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, Protocol, runtime_checkable

from stormcellar.checkers.notes import Departure, NodeCrashed, NodeExited, RefusedToStart, Remark
from stormcellar.harness.hosts.agent.failure_reports import is_defect

DEFECT_SIGNALS: Final = (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGTRAP)
CRASH_SIGNALS: Final = (*DEFECT_SIGNALS, signal.SIGABRT)
"""A program may also abort on purpose, as PostgreSQL does when its disk is full."""
OUTSIDE_SIGNALS: Final = (signal.SIGKILL, signal.SIGTERM)
BY_SIGNAL: Final = 128
"""A shell, Java and the engines of containers add this to the number of the signal that has ended a
program."""


@runtime_checkable
class NotesExits(Protocol):
    def exits(self) -> list[NodeExited]:
        """The cluster's `unexpected_deaths`, each with its node."""


@runtime_checkable
class NotesCollision(Protocol):
    may_start_again: bool
    collision: Remark | None
    """What happened when the programs started at the same time, if they had to be started one by one."""


@runtime_checkable
class SeesExits(Protocol):
    @property
    def deaths(self) -> Deaths: ...


class ProcessExit(NamedTuple):
    """`status` is as in `subprocess`, or None if it is not known. The other fields are its `LastWords`."""

    status: int | None
    panic: str
    lines: Sequence[str]

    @property
    def signal(self) -> int | None:
        """The signal that has ended the program, or the server for which its start script was waiting."""
        status = self.status or 0
        if status - BY_SIGNAL in (*CRASH_SIGNALS, *OUTSIDE_SIGNALS):
            return status - BY_SIGNAL
        return -status if status < 0 else None

    @property
    def is_clean(self) -> bool:
        """Whether the program has decided to exit, as when it refuses to start."""
        return not self.panic and self.signal is None

    @property
    def is_defect(self) -> bool:
        """Whether it is a memory error or a failed assertion, which no fault excuses."""
        return not self.is_from_outside and (self.signal in DEFECT_SIGNALS or is_defect(self.panic))

    @property
    def is_from_outside(self) -> bool:
        """Whether another program has ended it, or the kernel for lack of memory. That is no bug of the
        node, whatever it has logged before."""
        return self.signal in OUTSIDE_SIGNALS

    @property
    def is_crash(self) -> bool:
        """Whether it has panicked or died of a defect's signal, so that nobody has meant it to exit."""
        return self.signal in CRASH_SIGNALS or bool(self.panic and not self.is_from_outside)

    @property
    def is_crash_in_shutdown(self) -> bool:
        """Servers differ in the status with which they exit after SIGTERM, so only a panic or another signal
        is a crash."""
        return self.signal in CRASH_SIGNALS or bool(self.panic and self.status and not self.is_from_outside)

    def as_note(
        self, node: str, at_s: float, expected: Iterable[str], mask: Callable[[str], str]
    ) -> NodeCrashed:
        """Compares its words with the `expected` texts first, because masking may change them."""
        said = "\n".join([self.panic, *self.lines])
        matches = tuple([position for position, text in enumerate(expected) if text in said])
        panic, lines = mask(self.panic), tuple(map(mask, self.lines))
        return NodeCrashed(node, at_s, self.status, panic, lines, matches=matches, is_defect=self.is_defect)


class Unhandled(NamedTuple):
    """An exit that the supervisor has not seen yet. Unless it `needs_start`, a fault will start the node."""

    node: str
    exit: ProcessExit
    needs_start: bool


class Deaths(dict[str, str]):
    """The first reason by node."""

    def __init__(self) -> None:
        super().__init__()
        self.notes: list[str] = []
        self.excused: set[str] = set()
        """Nodes that need not run again, because their files were damaged."""
        self.leaving: set[str] = set()
        """Nodes that may exit cleanly, because they are being removed from their cluster."""
        self.is_supervised = False
        self.expects_kills = False
        """Whether a fault may have its nodes killed, as a failpoint can."""
        self.has_had_fault = False
        self.unhandled: list[Unhandled] = []
        self.departures: list[Departure] = []
        """Those that the supervisor has not seen yet, and to which it adds the time."""
        self._restarting: set[str] = set()
        """Nodes that the supervisor is responsible for, until they run again."""
        self._struck: set[str] = set()
        """Nodes that a fault has ended, and that have not been seen to serve since."""
        self._after_fault: set[str] = set()
        self._exits: dict[str, ProcessExit | None] = {}
        """The exit behind each first reason, if the run is supervised."""

    def strike(self, nodes: Iterable[str]) -> None:
        """Called when a fault ends these nodes."""
        self._struck.update(nodes)

    def add(self, node: str, why: str, exit: ProcessExit | None = None) -> str:
        """Returns the first reason. `exit` is given if a process of the node has exited."""
        if node in self.leaving and exit is not None and exit.is_clean:
            return why
        if exit is not None and self.is_supervised:
            if self.expects_kills or not exit.is_from_outside:
                self._hand_over(node, exit)
            else:
                self.fail(node, f"{why}; {from_outside(exit)}")
        if node not in self:
            self[node], self._exits[node] = why, exit if self.is_supervised else None
            (self._after_fault.add if node in self._struck else self._after_fault.discard)(node)
        return self[node]

    def fail(self, node: str, why: str) -> None:
        """Called if the harness cannot bring a node back, which is no violation."""
        self[node] = why
        self._after_fault.discard(node)
        self.excused.discard(node)

    def _hand_over(self, node: str, exit: ProcessExit) -> None:
        """A node may refuse to start after a fault, or to continue with damaged files, but not panic."""
        is_after_fault = node in self._struck or node in self.excused
        if not (is_after_fault and exit.is_clean):
            self.unhandled.append(Unhandled(node, exit, needs_start=not is_after_fault))
        if not is_after_fault:
            self._struck.add(node)
            self._restarting.add(node)

    def note_restart(self, node: str, exit: ProcessExit) -> None:
        """Called for an exit after which something else starts the node again, as a restart policy does."""
        if not (node in self._struck and exit.is_clean):
            self.note_exit(node, exit)

    def note_exit(self, node: str, exit: ProcessExit) -> None:
        """Has the exit judged, without asking the supervisor to start the node."""
        if self.is_supervised:
            self.unhandled.append(Unhandled(node, exit, needs_start=False))

    def note_stop(self, node: str, exit: ProcessExit) -> None:
        """Called for an exit after the SIGTERM of a fault, with the last words since that signal."""
        if exit.is_crash_in_shutdown:
            self.note_restart(node, exit)

    def forgive(self, nodes: Iterable[str]) -> None:
        """Called for nodes that have exited too late in the run to be started again."""
        for node in nodes:
            self.pop(node, None)

    def recovered(self, nodes: Iterable[str]) -> None:
        """Called when these nodes serve again."""
        for node in nodes:
            self._struck.discard(node)
            self.restarted([node])

    def restarted(self, nodes: Iterable[str]) -> None:
        """Called when these nodes run again. Until they have `recovered`, another exit is a failed start."""
        for node in nodes:
            if node in self and node in self._after_fault:
                self._after_fault.remove(node)
                why = self.pop(node)
                if node not in self._restarting:
                    self.notes.append(f"{why}. It was started once more, and runs again")
            self._restarting.discard(node)

    def unexpected(self) -> list[str]:
        return [note.account for note in self.exits()]

    def exits(self) -> list[NodeExited]:
        expected = self._after_fault | self.excused
        return [NodeExited(node, why) for node, why in self.items() if node not in expected]

    def stayed_down(self) -> dict[str, str]:
        """Those that a fault had ended before."""
        return {node: why for node, why in self.items() if node in self._after_fault - self.excused}

    def refusals(self) -> list[RefusedToStart]:
        """Those of them that have exited in an orderly way."""
        exits = {node: self._exits.get(node) for node in self.stayed_down()}
        return [
            RefusedToStart(node, exit.status, tuple(exit.lines))
            for node, exit in exits.items()
            if exit is not None and exit.is_clean
        ]


def from_outside(exit: ProcessExit) -> str:
    """Explains an exit that `is_from_outside`."""
    name = signal.Signals(exit.signal or 0).name
    return (
        f"no fault has sent that {name}, so it came from outside the run: from another program, or from the "
        "kernel if memory ran out"
    )


def never_accepted(node: str, ready_s: float) -> str:
    """The note for a node whose port is open, but whose program has not called `accept`."""
    return (
        f"{node} listens, but had not accepted a connection after {ready_s:g} s, so the run went on "
        "without waiting; raise ready_s if it needs longer to start"
    )
