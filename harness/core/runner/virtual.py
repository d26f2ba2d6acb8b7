"""The interface of clusters that run in virtual time."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol, runtime_checkable

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import Cluster
from stormcellar.harness.core.interfaces.stored_data import BlockedNode
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.world.world import World


@runtime_checkable
class VirtualCluster(Cluster, Protocol):
    """Its coroutines run in `world`."""

    world: World


@runtime_checkable
class HasStatus(Protocol):
    """A cluster whose nodes can be read without an event in the simulation."""

    def peek_status(self, node: str) -> dict[str, Any] | None: ...
    def clock_ms(self, node: str) -> float: ...


@runtime_checkable
class TimesSteps(Protocol):
    """A cluster that knows how long each step of its nodes takes."""

    def blocked_node(self) -> BlockedNode | None:
        """The longest step, if it has made its node look dead."""


@runtime_checkable
class HoldsUp(Protocol):
    """A cluster that delays threads and processes on purpose, to bring out races."""

    def held_up_s(self) -> float:
        """The most time that any node has lost that way."""


@runtime_checkable
class HasClients(Protocol):
    """A cluster whose clients run in a simulated process, too."""

    async def performer(self, workload: Workload) -> Callable[[int, Op, float], Awaitable[Op]]:
        """The function that carries out an operation of a client thread within a timeout."""


@runtime_checkable
class FollowsScripts(Protocol):
    """A cluster that can hold single steps."""

    def follow(self, gate: Gate) -> None:
        """Begins the script, and asks the gate about each step from now on."""
