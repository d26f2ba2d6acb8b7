"""The context and the types shared by all operations of the fault agent."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Callable, Dict, TypeVar

from stormcellar.harness.hosts.agent.undo_log import UndoLog

Value = Dict[str, Any]  # Python 3.8 cannot subscript `dict` at run time
"""A JSON object: an operation's arguments, or its result."""


class HostError(Exception):
    """The host cannot carry out the request. The message is one sentence without the host's name."""


@dataclass
class Context:
    """`state_dir` is the agent's directory on the host (`/srv/stormcellar`). `state` holds what modules keep
    in memory, by module. `no_mounts` is the reason why the agent may not mount anything; empty if it may."""

    state_dir: Path
    undo: UndoLog
    state: defaultdict[str, Any] = field(default_factory=lambda: defaultdict(dict))
    no_mounts: str = ""

    def require_private_mounts(self) -> None:
        """Call it before mounting; raises `HostError` if other processes would see the mount."""
        if self.no_mounts:
            raise HostError(self.no_mounts)


Operation = Callable[[Context, Value], Value]
"""Raises `HostError`. Other exceptions are reported as errors, and the agent goes on. Each change to the host
is first entered in `context.undo`."""

Undoer = Callable[[Value], str]
"""Undoes one entry and describes the result; raises `HostError`. It gets only the entry's arguments, and may
run in another process, after a reboot, for the second time, or for a change that was never made."""

F = TypeVar("F")


class Table(Dict[str, F]):
    """Functions by name."""

    def add(self, name: str) -> Callable[[F], F]:
        """Decorates a function that has this name in requests, or in the undo log."""

        def added(function: F) -> F:
            self[name] = function
            return function

        return added


OPERATIONS: Table[Operation] = Table()
UNDOERS: Table[Undoer] = Table()
"""By the kind of their entries."""
