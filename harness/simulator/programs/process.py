"""The simulator's side of a process, which takes a turn when it has an event, or its time has come."""

from __future__ import annotations

import os
import random
import re
import signal
from collections.abc import Mapping
from itertools import chain
from pathlib import Path
from typing import Any, Final, Protocol

from stormcellar import marks
from stormcellar.harness.cluster.base import ClusterError
from stormcellar.harness.simulator.inside.boundary import WAY_OUT
from stormcellar.harness.simulator.inside.link import Link
from stormcellar.harness.simulator.programs import fork_server
from stormcellar.harness.simulator.programs.fork_server import ForkServer
from stormcellar.harness.simulator.world.world import MS, US, World

START_NS: Final = 200 * MS
"""The time that a program takes to load."""
PATIENT: Final = frozenset({"accepted", "ended"})
"""Events that wait for a further one, at most for `PATIENCE_NS`, as turns are what costs most."""
PATIENCE_NS: Final = MS
SERVICE_US: Final = 50
"""The mean duration of a turn, in which further events have to wait."""


class Owner(Protocol):
    """The host of a process."""

    name: str

    def wall_offset(self) -> int: ...
    def act(self, process: Process, at: int, kind: str, values: tuple[Any, ...]) -> None:
        """Carries out an action that the process has asked for."""

    def ended(self, process: Process, status: int) -> None:
        """Called when the process has ended by itself."""

    def killed(self, process: Process) -> None:
        """Called when the process has ended after `doom`."""


class Process:
    def __init__(
        self, world: World, server: ForkServer, owner: Owner, name: str, order: Mapping[str, Any]
    ) -> None:
        """`name`: for messages."""
        self.name = name
        self.log = Path(order["log"])
        self.is_running = True
        self.is_paused = False
        self.is_stopping = False
        self.turns = 0
        self.status: int | None = None
        """The exit status, if it has ended by itself."""
        self._world = world
        self._server = server
        self._owner = owner
        self._rng: random.Random = world.random(f"turns of {name} {order['pid']}")
        self._inbox: list[tuple[Any, ...]] = []
        self._next: int | None = None
        self._busy_until = 0
        self._is_doomed = False
        self._order = order
        self._pid = 0
        """0 before its first turn."""
        self._link: Link
        self._wake_at(world.now + START_NS)

    def post(self, *event: Any) -> None:
        """Delivers an event: its kind and its values."""
        if self.is_running:
            self._inbox.append(event)
            self._wake_at(self._world.now + (PATIENCE_NS if event[0] in PATIENT else 0))

    def _wake_at(self, time: int) -> None:
        time = max(time, self._busy_until, self._world.now)
        if self._next is None or time < self._next:
            self._next = time
            self._world.at(time, self._turn, time)

    def _turn(self, time: int) -> None:
        if time != self._next or not self.is_running or self.is_paused:
            return
        self._next = None
        self.turns += 1
        events, self._inbox = self._inbox, []
        if not self._pid:  # only now, as others may have loaded its libraries meanwhile
            self._pid, self._link = self._server.start(self._order)
            self._link.receive()
        now, until, actions = self._exchange(events)
        self._busy_until = now + int(self._rng.expovariate(1 / SERVICE_US) * US)
        for kind, *values in actions:
            if kind == "loaded":
                self._server.load(values[0], self._order["env"])
                continue
            if kind == "exit":
                self._end(*values)
                return
            if kind == "killed":
                self.kill()
                self._owner.killed(self)
                return
            self._owner.act(self, now, kind, tuple(values))
        if self._inbox:  # for example by the process itself
            self._wake_at(now)
        if until is not None:
            self._wake_at(until)

    def _exchange(self, events: list[tuple[Any, ...]]) -> tuple[int, int | None, list[tuple[Any, ...]]]:
        """Lets the process run until it waits: the time then, until when, and what it asks for."""
        world = self._world
        try:
            self._link.send((world.now, self._owner.wall_offset(), world.quiet_until(), events))
            now, until, actions, reached = self._link.receive()
            marks.add(reached)
            return now, until, actions
        except TimeoutError:
            self.kill(signal.SIGABRT)  # which `faulthandler` answers with the place
            place = computed_line(self.log)
            raise ClusterError(
                f"{self.name} has computed for {fork_server.STUCK_S:g} s without waiting{place}; {WAY_OUT}"
            ) from None
        except (EOFError, ConnectionError):  # a signal has ended it
            return world.now, None, [("killed",) if self._is_doomed else ("exit", None)]

    def _end(self, status: int | None) -> None:
        """`status` None: a signal has ended it."""
        real = self._server.status(self._pid)
        self.is_running, self.status = False, real if status is None else status
        self._link.close()
        self._owner.ended(self, self.status)

    def pause(self) -> None:
        self.is_paused = True

    def resume(self) -> int:
        """Returns the number of events that have waited."""
        self.is_paused, self._next = False, None
        self._wake_at(self._world.now)
        return len(self._inbox)

    def doom(self, lines: int, calls: int) -> None:
        """Ends the process in the middle of its work (`harness/simulator/inside/killing.py`)."""
        self._is_doomed = True
        self.post("kill", lines, calls)

    def terminate(self) -> None:
        """Sends SIGTERM."""
        self.is_stopping = True
        self.post("signal", signal.SIGTERM.value)

    def kill(self, by: int = signal.SIGKILL) -> None:
        was_running, self.is_running = self.is_running, False
        if was_running and self._pid:
            os.kill(self._pid, by)
            self._link.close()
            self._server.status(self._pid)


def computed_line(log: Path) -> str:
    """Where a program computed when SIGABRT ended it. All its other threads wait for the simulation."""
    threads = re.split(r"[Tt]hread 0x.*\n", log.read_text(errors="replace").rpartition("Aborted")[2])[1:]
    computing = [
        thread.splitlines() for thread in threads if "inside/scheduler.py" not in thread.partition("\n")[0]
    ]
    own = [place.strip() for place in chain(*computing) if "harness/simulator/inside/" not in place]
    return f": {own[0]}" if own else ""
