"""The interface of a backend: the program that runs the nodes, and may restart them by itself."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol, runtime_checkable

from stormcellar.harness.core.interfaces.cluster import NodeState


class Program(NamedTuple):
    """A part of a node, such as a container or a unit.

    `started_s` is the time of its last start, or 0 if that is not known. `server` is the id of its process
    that serves the clients, or 0 if there is none or the backend cannot tell.

    If the program is down, `status` is its exit status, as in `subprocess`, and `will_restart` says whether
    the manager is going to start it again. An engine of containers does not do that after our own kill, so
    `has_policy` says whether it would after a real crash. `boot` changes whenever the node's host reboots."""

    name: str
    state: NodeState
    started_s: float
    status: int | None = None
    will_restart: bool = False
    is_removed: bool = False
    server: int = 0
    has_policy: bool = False
    boot: str = ""

    @property
    def stays_down(self) -> bool:
        return self.state == "down" and not self.will_restart


class Exit(NamedTuple):
    """`status` is as in `subprocess`, or None if it is not known. If it `is_ordered`, the manager has stopped
    the program on purpose, as when it replaces a pod. That order `is_foreign` unless a fault has given it."""

    program: str
    at_s: float
    status: int | None
    is_ordered: bool = False
    is_foreign: bool = False


class ServiceManager(Protocol):
    """Reports what the nodes do, and judges nothing. All times are seconds on the clock that the manager has
    for that node. All methods raise `ClusterError`.

    `noun` is its word for a program, such as "container"."""

    noun: str

    async def now_s(self, node: str) -> float: ...

    async def inspect(self) -> Mapping[str, Sequence[Program]]:
        """The programs of each node. It leaves out a node whose host may be rebooting."""

    async def exits(self, node: str, since_s: float) -> Sequence[Exit]:
        """The exits since that time that the manager remembers, in their order, even if the program runs
        again."""

    async def last_lines(self, node: str, program: str, since_s: float, until_s: float | None) -> list[str]:
        """The end of what the program has logged between these times."""

    async def save_log(self, node: str, since_s: float, log: Path) -> None:
        """Writes all that the node has logged since then. Also raises OSError."""

    async def end(self, nodes: Sequence[str], is_graceful: bool) -> None:
        """Stops or kills all programs of these nodes, and returns when they have exited. The manager may
        restart a killed one, as it would after any crash."""

    async def start(self, nodes: Sequence[str]) -> Collection[str]:
        """Starts the programs that our faults have ended, unless somebody else has started or stopped them
        since. Returns the running programs that had to be stopped for that."""

    async def freeze(self, nodes: Sequence[str], is_frozen: bool) -> None: ...


@runtime_checkable
class StopsForGood(Protocol):
    """A `ServiceManager` that leaves it to us to start what we have ended, as Kubernetes does not."""

    async def stop_for_good(self, node: str, programs: Collection[str]) -> None:
        """Stops these programs gracefully, and returns when they have exited. Neither `start` nor the undo
        log starts them again."""


def state_of(programs: Sequence[Program]) -> NodeState:
    states = {program.state for program in programs}
    if states == {"up"}:
        return "up"
    return "paused" if "paused" in states else "down"
