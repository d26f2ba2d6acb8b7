"""One real process of a simulated program, which takes a turn when it has an event, or its time has come."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Final, Protocol

from stormcellar import marks
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.core.records.log_file import end_of
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.core.world.world import MS, US, World
from stormcellar.harness.simulator.inside.boundary import STUCK_SIGNAL
from stormcellar.harness.simulator.inside.link import Link
from stormcellar.harness.simulator.programs import fork_server
from stormcellar.harness.simulator.programs.fork_server import Starter
from stormcellar.harness.simulator.protocol import Key
from stormcellar.harness.simulator.protocol.actions import Action, Exit, Killed, decoded
from stormcellar.harness.simulator.protocol.events import Accepted, Ended, Event, encoded
from stormcellar.harness.simulator.protocol.order import STAND_IN, Order

START_NS: Final = 200 * MS
"""The time that a Python program takes to load. Others, such as `git`, take a millisecond."""
PATIENT: Final = frozenset({Accepted, Ended})
"""Events that may wait up to `PATIENCE_NS` for another event, because turns are the main cost of a run."""
PATIENCE_NS: Final = MS
SERVICE_US: Final = 50
"""The mean duration of a turn, in which further events have to wait."""


class Family(Protocol):
    """The program that a process belongs to."""

    name: str
    log: Path
    is_paused: bool

    def wall_offset(self) -> int: ...
    def carry_out(self, member: Member, at: int, asked: list[Action]) -> None:
        """Does what the process has asked for in a turn that ended at the time `at`."""


class Member:
    """`pid`, `group` and `session` are the ids that the program sees. `order` describes the process to the
    fork server. `watched` has the keys of the shared objects that it may be waiting for."""

    def __init__(self, world: World, server: Starter, family: Family, order: Order) -> None:
        self.order = order
        self.pid = order.pid
        self.group: int = self.pid
        self.session: int = self.pid
        self.parent: Member | None = None
        self.is_running = True
        self.is_doomed = self.was_killed = False
        self.turns = 0
        self.watched: frozenset[Key] = frozenset()
        self.inbox: list[Event] = []
        self._world = world
        self._server = server
        self._family = family
        self._rng = world.random(f"turns of {family.name} {self.pid}")
        self._next: int | None = None
        self._busy_until = 0
        self._real_pid = 0
        """0 while no real process exists."""
        self._fds: Sequence[int] = ()
        """The real descriptors that the process will inherit."""
        self._link: Link

    def load(self, at: int, fds: Sequence[int] = ()) -> None:
        """Lets the fork server start the program of `order`, which begins to load at the time `at`."""
        self._fds, self._next, self.watched = fds, None, frozenset()
        self.wake_at(at + (MS if self.order.argv[: len(STAND_IN)] == STAND_IN else START_NS))

    def attach(self, fd: int) -> None:
        """Takes over a process that has been forked, by the descriptor of its link."""
        self._link = fork_server.link_at(fd)
        try:
            self._real_pid = self._link.receive()
        except (EOFError, ConnectionError):
            raise ClusterError(
                f"this machine has no room for another process of {self._family.name}"
            ) from None

    def take_fds(self) -> list[int]:
        """The real descriptors that came with the last turn."""
        return self._link.take_fds()

    def post(self, event: Event) -> None:
        if self.is_running:
            self.inbox.append(event)
            self.wake_at(self._world.now + (PATIENCE_NS if type(event) in PATIENT else 0))

    def wake_at(self, time: int) -> None:
        time = max(time, self._busy_until, self._world.now)
        if self._next is None or time < self._next:
            self._next = time
            self._world.at(time, self._turn, time)

    def resume(self) -> None:
        self._next = None
        self.wake_at(self._world.now)

    def _turn(self, time: int) -> None:
        if time != self._next or not self.is_running or self._family.is_paused:
            return
        self._next = None
        self.turns += 1
        events, self.inbox = self.inbox, []
        if not self._real_pid:  # only now, as others may have loaded its libraries meanwhile
            self._start()
        now, until, actions = self._exchange(events)
        self._busy_until = now + int(self._rng.expovariate(1 / SERVICE_US) * US)
        self._family.carry_out(self, now, actions)
        if not self._real_pid:
            return
        if self.inbox:  # for example by the process itself
            self.wake_at(now)
        if until is not None:
            self.wake_at(until)

    def _start(self) -> None:
        self._real_pid, self._link = self._server.start(self.order, self._fds)
        self._close_fds()
        self._link.receive()

    def _exchange(self, events: list[Event]) -> tuple[int, int | None, list[Action]]:
        """Lets the process run until it waits. Returns the time then, the time until which it waits, and its
        actions."""
        world = self._world
        try:
            self._link.send((world.now, self._family.wall_offset(), world.quiet_until(), encoded(events)))
            progress.tick()
            with abandonment:
                now, until, actions, reached = self._link.receive()
            marks.add(reached)
            return now, until, decoded(actions)
        except TimeoutError:
            before = self._family.log.stat().st_size
            self.kill(STUCK_SIGNAL)
            name, place = self._family.name, computed_line(self._family.log, before)
            raise ClusterError(
                f"{name} has been stuck for {fork_server.STUCK_S:g} s, because it computes without a pause, "
                f"or waits inside C code that the simulator cannot see{place}; {WAY_OUT}"
            ) from None
        except (EOFError, ConnectionError):  # a signal has ended it
            return world.now, None, [Killed(None) if self.is_doomed else Exit(None)]

    def reap(self) -> int:
        """Waits for the end of the real process, and returns its exit status."""
        self._link.close()
        pid, self._real_pid = self._real_pid, 0
        return self._server.status(pid)

    def kill(self, by: int = signal.SIGKILL) -> None:
        self.is_running = False
        self._close_fds()
        if self._real_pid:
            with suppress(ProcessLookupError):  # it has died with its fork server
                os.kill(self._real_pid, by)
            self.reap()

    def _close_fds(self) -> None:
        for fd in self._fds:
            os.close(fd)
        self._fds = ()


def computed_line(log: Path, start: int = 0) -> str:
    """The line at which `STUCK_SIGNAL` killed a program, whose other threads were all waiting."""
    threads = re.split(r"[Tt]hread 0x.*\n", end_of(log, start))[1:]
    computing = [
        thread.splitlines() for thread in threads if "inside/scheduler.py" not in thread.partition("\n")[0]
    ]
    own = [place.strip() for place in chain(*computing) if "harness/simulator/inside/" not in place]
    return f": {own[0]}" if own else ""
