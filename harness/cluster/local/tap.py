"""Reads the steps that pass the relay, and holds those that a script says must wait."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Final

import trio

from stormcellar.harness.cluster.local.attribution import Attribution
from stormcellar.harness.core.interfaces.cluster import Side
from stormcellar.harness.core.interfaces.workload import Steer
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.interleaving.traffic import Traffic
from stormcellar.harness.statements.step import Dialogue, Step, Steps
from stormcellar.harness.statements.traces.recorder import CLIENTS, operation_id
from stormcellar.trace_context import TraceContext

ROUNDING_S: Final = 1e-6
"""An alarm is this much late, so that rounding never makes it early."""


class Tap:
    """It is also the gate's `Clock`, which is that of trio. `databases` are the nodes whose contents the
    harness itself reads and restores, which are no steps."""

    def __init__(self, databases: Collection[str], cwd: Path | None = None) -> None:
        self.steps = Steps(cwd)
        self.attribution = Attribution()
        self.gate: Gate | None = None
        self.traffic = Traffic(self)
        self.senders: set[str] = set()
        """The nodes that have sent a step since their last start, apart from logins."""
        self.worked_ns = 0
        """When a node last got a response that was not empty."""
        self._databases = databases
        self._lines: set[Line] = set()
        self._alarms: list[trio.CancelScope] = []
        self._changed = trio.Event()

    @property
    def now(self) -> int:
        return round(trio.current_time() * 1e9)

    def at(self, time: int, act: Callable[[], None], /) -> None:
        async def ring(scope: trio.CancelScope) -> None:
            with scope:
                await trio.sleep_until(time / 1e9 + ROUNDING_S)
                act()

        self._alarms.append(trio.CancelScope())
        trio.lowlevel.spawn_system_task(ring, self._alarms[-1])

    def steering(self) -> Steer:
        token = trio.lowlevel.current_trio_token()
        return lambda method, *rest: trio.from_thread.run_sync(method, self.traffic, *rest, trio_token=token)

    def begin_run(self) -> None:
        """Forgets the last run, except for the polls of workers that still wait for their responses."""
        self.end_run()
        while self._alarms:
            self._alarms.pop().cancel()
        self.steps.take()
        self.attribution = Attribution()

    def end_run(self) -> None:
        """Lets go of the run's gate, so that another thread can read it while workers keep polling."""
        if self.gate is not None:
            self.gate.end()
        self.gate = None

    def watch(self, source: str, target: str) -> Line | None:
        """Takes a new connection, whose `source` is empty for the clients. Returns None if it has no
        steps."""
        if source == target or (not source and target in self._databases):
            return None
        self._lines.add(line := Line(self, source or CLIENTS, target))
        return line

    def forget(self, node: str) -> None:
        """Called when a node has exited, so that no response counts as delivered to it."""
        self.senders.discard(node)
        for line in [line for line in self._lines if line.sender == node]:
            self.close(line)

    def close(self, line: Line) -> None:
        self._lines.discard(line)
        self.attribution.closed(line.dialogue.number)
        self._wake()

    async def request(self, line: Line, data: bytes) -> None:
        operation = self.attribution.operation(line.sender, line.dialogue.number)
        number = "" if operation is None else operation_id(operation)
        cause = number and str(TraceContext(self.steps.run + number, number))
        steps = self.steps.request(line.dialogue, line.sender, line.receiver, data, cause, (), self.now)
        for step in steps:
            self.attribution.sent(step)
        if line.sender not in self.senders and not all(step.is_chatter for step in steps):
            self.senders.add(line.sender)
        self._wake()
        if self.traffic.holds(steps, (released := trio.Event()).set):
            await released.wait()
        await self._pass_gate("request", steps)
        for step in steps:
            self.attribution.arrived(step, self.now)

    async def response(self, line: Line, data: bytes) -> None:
        """A response of HTTP is held from its first piece on, because its client may not read the rest."""
        steps = self.steps.response(line.dialogue, data, self.now)
        if line.sender != CLIENTS and not all(step.is_empty or step.is_chatter for step in steps):
            self.worked_ns = self.now
        self._wake()
        begun = [step for step in line.dialogue.waiting.values() if step.protocol == "http"]
        await self._pass_gate("response", steps or begun[:1])
        while (turn_ns := max(map(self.attribution.turn_ns, steps), default=0)) > self.now:
            with trio.move_on_at(turn_ns / 1e9):
                await self._changed.wait()
        for step in steps if line in self._lines else ():
            self.attribution.delivered(step, self.now)

    async def _pass_gate(self, side: Side, steps: Sequence[Step]) -> None:
        if self.gate is not None and steps:
            released = trio.Event()
            holds = self.gate.holds_request if side == "request" else self.gate.holds_response
            if holds(steps, released.set):
                await released.wait()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()


class Line:
    """One connection that the tap reads. Implements `Watcher`."""

    def __init__(self, tap: Tap, sender: str, receiver: str) -> None:
        self.sender = sender
        self.receiver = receiver
        self.dialogue = Dialogue()
        self._tap = tap

    async def meet(self, side: Side, data: bytes) -> None:
        if side == "response":
            await self._tap.response(self, data)
        elif data:
            await self._tap.request(self, data)

    def close(self) -> None:
        self._tap.close(self)
