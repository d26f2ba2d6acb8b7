"""Looks after the nodes of a run between its faults, as systemd would.

A database's node that has exited by itself is started again, so that the run continues, and the analysis
judges its exit (`harness/one_run/analysis/node_crashes.py`). And since the nemesis does one thing at a time,
it stops waiting for a starting node when it is needed elsewhere. Otherwise a node that waits for its peers
would keep the partition between them from healing. The wait is made up for once all faults are healed.

Both are operations of the nemesis, so they never overlap a fault, and they appear in the history.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.notes import Departure, FatalSignal, NodeCrashed
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError, Kill, StartsSlowly
from stormcellar.harness.core.interfaces.fault import (
    AWAIT_START,
    CRASH,
    OF_SUPERVISOR,
    STARTING,
    RequestedFault,
)
from stormcellar.harness.core.interfaces.fault_ledger import Ledger
from stormcellar.harness.core.runner.deaths import Deaths, SeesExits
from stormcellar.harness.core.runner.fatal_signals import SeesFatalSignals

RESTARTS_MAX: Final = 50
"""For each node, so that one which exits right after every start does not keep the run from ending."""


class Supervisor:
    """`crashes` are the exits that it has seen, which are none unless it `restarts` nodes. `mask` removes the
    run's secrets from a line of a log."""

    def __init__(
        self,
        cluster: Cluster,
        requested: Sequence[RequestedFault],
        restarts: bool,
        mask: Callable[[str], str] = str,
        expected_exits: Collection[str] = (),
    ) -> None:
        self.crashes: list[NodeCrashed | FatalSignal | Departure] = []
        self._cluster = cluster
        self._requested = requested
        self._restarts = restarts
        self._mask = mask
        self._expected_exits = expected_exits
        self._deaths: Deaths | None = None
        self._slow = cluster if isinstance(cluster, StartsSlowly) else None
        self._down: list[str] = []
        self._restarted = Counter[str]()
        self._ledger = Ledger(requested)
        self._latest = ""
        """The name of the latest operation of the nemesis."""
        self._in_force: set[str] = set()

    async def note_fatal_signals(self, elapsed_s: Callable[[], float]) -> None:
        """Adds what the nodes' tracers have seen to the `crashes`."""
        if self._restarts and isinstance(self._cluster, SeesFatalSignals):
            deaths = await self._cluster.traced_deaths()
            self.crashes += [death.as_note(elapsed_s(), self._expected_exits, self._mask) for death in deaths]

    def begin(self, is_fault_due: Callable[[], bool]) -> None:
        """Called once the cluster is set up, because a node that exits before that has never started."""
        if self._restarts and isinstance(self._cluster, SeesExits):
            self._deaths = self._cluster.deaths
            self._deaths.is_supervised = True
            self._deaths.expects_kills = any(fault.exits for fault in self._requested)
        if self._slow is not None:
            self._slow.is_needed_elsewhere = lambda: self._holds_up_healing() and is_fault_due()

    def end(self, now_ns: int, is_followed: bool = False) -> None:
        """If the run `is_followed` by another on the same nodes, that one gets the exits from now on."""
        self._cluster.states()  # which makes some clusters look at their processes
        self._collect(now_ns)
        if self._deaths is not None:
            self._deaths.is_supervised = is_followed
            self._deaths.forgive(self._down)
        if self._slow is not None:
            self._slow.is_needed_elsewhere = lambda: False

    def on_fault(self, event: Op) -> None:
        """Called for each event of the nemesis."""
        self._latest = event.f
        if self._deaths is not None:
            self._deaths.has_had_fault = True
        if self._slow is not None:
            self._ledger.add(event)
            self._in_force = {entry.fault for entry in self._ledger.unhealed}

    def next_operation(self, now_ns: int, is_free: bool) -> Op | None:
        """The operation that the nemesis has to carry out first, if it `is_free`."""
        self._collect(now_ns)
        if not is_free:
            return None
        if self._down:
            nodes, self._down = self._down, []
            return _operation(CRASH, nodes)
        if not self._in_force and (nodes := self._starting()):
            return _operation(AWAIT_START, nodes)
        return None

    async def invoke(self, op: Op, inject: Callable[[Op, Cluster], Awaitable[Op]]) -> Op:
        """Carries out any operation of the nemesis, and returns its completion. Faults go to `inject`."""
        done = await (self._start(op) if op.f in OF_SUPERVISOR else inject(op, self._cluster))
        if isinstance(done.value, dict) and (nodes := self._starting()):
            return replace(done, value={**done.value, STARTING: nodes})
        return done

    async def _start(self, op: Op) -> Op:
        """A start that fails is no error of the operation, because the node has crashed all the same."""
        cluster, nodes = self._cluster, tuple(op.value["nodes"])
        assert isinstance(cluster, Kill)
        try:
            if op.f == CRASH and (running := self._running(nodes)):
                await cluster.kill(running)  # a node may consist of several programs
            detail = (await cluster.start(nodes)).detail
        except ClusterError as error:
            detail = str(error)
        return replace(op, value={**op.value, "detail": self._mask(detail)})

    def _starting(self) -> list[str]:
        return self._slow.still_starting() if self._slow is not None and self._slow.starting else []

    def _running(self, nodes: Sequence[str]) -> tuple[str, ...]:
        states = self._cluster.states()
        return tuple([node for node in nodes if states.get(node, "down") != "down"])

    def _holds_up_healing(self) -> bool:
        """Whether a fault is in force, apart from the one whose operation is under way."""
        current = self._latest
        return bool(self._in_force - {fault.name for fault in self._requested if current in fault.operations})

    def _collect(self, now_ns: int) -> None:
        while self._deaths is not None and self._deaths.departures:
            self.crashes.append(replace(self._deaths.departures.pop(0), at_s=round(now_ns / 1e9, 3)))
        while self._deaths is not None and self._deaths.unhandled:
            node, exit, needs_start = self._deaths.unhandled.pop(0)
            self.crashes.append(exit.as_note(node, round(now_ns / 1e9, 3), self._expected_exits, self._mask))
            if needs_start and self._restarted[node] < RESTARTS_MAX:
                self._restarted[node] += 1
                self._down.append(node)


def _operation(f: str, nodes: Sequence[str]) -> Op:
    return Op(process=NEMESIS, type="info", f=f, value={"nodes": list(nodes)})
