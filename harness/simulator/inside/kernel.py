"""The operating system of a simulated process: its time, and its connection to the simulator.

The process and the simulator take turns. Time stands still while the process computes, and passes when all
its threads wait.

Turns are the main cost. So a process that only sleeps, and wakes up before the world's next event,
advances its own clock without a turn.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVarTuple

from stormcellar.harness.simulator.inside.link import Link
from stormcellar.harness.simulator.protocol import Message, ProtocolError
from stormcellar.harness.simulator.protocol.actions import Action, Call, Exit, Killed
from stormcellar.harness.simulator.protocol.events import NAMES, Answer, ChildExited, Event, Signal

FREE_TURNS = 100
"""Turns of an event loop that take no time between two waits. Further ones take `TURN_NS`, so that a program
that polls in a loop comes to an end."""
TURN_NS = 10_000
ANY_HOSTS = ("0.0.0.0", "::")

REAL_DATE_S = time.time()
"""The machine's date when the fork server started."""
real_monotonic_ns = time.monotonic_ns
"""The machine's own clock, saved before `clocks.py` replaces it."""
real_exit = os._exit
SIGNALLING = frozenset({NAMES[Signal], NAMES[ChildExited]})
"""The events that may end the process."""

Fields = TypeVarTuple("Fields")


class Kernel:
    """`now`: virtual nanoseconds. `hosts`: the addresses of all hosts by name; `address`: that of this one.
    `wall_offset`: the time since 1970 is ahead of `now` by this."""

    def __init__(self) -> None:
        self.now = 0
        self.wall_offset = 0
        self.boot = 0
        """The virtual time at which the monotonic clock of this host was zero."""
        self.hosts: dict[str, str] = {}
        self.address = ""
        self._handlers: dict[str, Callable[..., None]] = {}
        """The function that takes the fields of each event, by the name of its type."""
        self.link: Link | None = None
        self.c_wall: Any = None
        """The wall clock of libraries in C, a `ctypes.c_longlong`."""
        self.c_monotonic: Any = None
        self._quiet_until = 0
        """No event arrives before this time."""
        self._actions: list[Message] = []
        self._events: list[Message] = []
        """Events that have arrived, but are not handled yet."""
        self._turns = 0
        self.readings = 0
        """The number of times that the program has read the clock since its last wait."""
        self.take_marks: Callable[[], dict[str, bool]] = dict
        """Returns the news about `stormcellar.marks` for the harness. Marks alone do not cause a turn."""
        self.pid = 1
        """The simulated process id. Libraries may remember it when the fork server imports them."""
        self.has_relatives = False
        """The process has a parent or has asked about children, so others may share its kernel objects."""
        self.publish: Callable[[], None] = lambda: None
        """Adds the actions that keep the replicas of other processes up to date (`replicas.py`)."""
        self.is_inside = False
        """Replicas may be inconsistent at this moment, so a kill has to wait."""
        self._answers: list[tuple[int, Any]] = []
        self.on(Answer, lambda *answer: self._answers.append(answer))

    def on(self, kind: Callable[[*Fields], Event], handler: Callable[[*Fields], None]) -> None:
        """Lets `handler` take the fields of each event of this type."""
        self._handlers[kind.__name__] = handler

    def check_handlers(self) -> None:
        """Raises `ProtocolError` unless every event has a handler. An error at the time of the event would
        be raised in a thread of the program, which might swallow it."""
        if unhandled := [name for name in NAMES.values() if name not in self._handlers]:
            raise ProtocolError(f"a simulated process does not handle {', '.join(unhandled)}")

    def act(self, kind: Callable[[*Fields], Action], *values: *Fields) -> None:
        """Asks the simulator for an action at the end of this turn, as in `act(Close, number)`. The type
        checker compares the values with the fields of `kind`, so the process need not build the action."""
        self._actions.append((kind.__name__, *values))

    def pass_time(self, until: int | None) -> None:
        """Waits for the first event, or until the time `until`."""
        self.readings = self._turns = 0
        if not self._events:
            self._exchange(until)
        self._handle_events()

    def _handle_events(self) -> None:
        events, self._events = self._events, []
        if self.has_relatives:  # a process that dies publishes its replicas, so they must be up to date first
            events.sort(key=lambda event: event[0] in SIGNALLING)
        for kind, *values in events:
            self._handlers[kind](*values)
        self.is_inside = False

    def call(self, kind: Callable[[*Fields], Call], *values: *Fields, fds: Sequence[int] = ()) -> Any:
        """A system call that concerns other processes, which the simulator answers. No other thread runs
        meanwhile. `fds` are real descriptors that go with it."""
        self.has_relatives = True
        self.act(kind, *values)
        while not self._answers:
            self._exchange(None, fds)
            self._handle_events()
            fds = ()
        number, result = self._answers.pop()
        if number:
            raise error(number)
        return result

    def after_fork(self, link: Link, real_pid: int) -> None:
        """Makes this the kernel of the child, and waits for its first turn."""
        self.link, self._actions, self._quiet_until = link, [], 0
        try:
            link.send(real_pid)
            self._receive(link)
        except (EOFError, ConnectionError):  # the parent or the simulator has ended
            real_exit(1)
        self._handle_events()

    def stall(self, until: int) -> None:
        """Stops the whole process until a time. Events are handled at the next `pass_time`, unless they may
        concern replicas."""
        while self.now < until:
            self._exchange(until)
            if self.has_relatives:
                self._handle_events()

    def _exchange(self, until: int | None, fds: Sequence[int] = ()) -> None:
        """Gives the simulator its turn, unless nothing can happen before `until`."""
        if self.has_relatives:
            self.is_inside = True
            self.publish()
        if until is not None and until < self._quiet_until and not self._actions:
            self._advance(until)
        elif self.link is None:
            raise RuntimeError("a module waits while it is imported")
        else:
            actions, self._actions = self._actions, []
            try:
                self.link.send((self.now, until, actions, self.take_marks()), fds)
                self._receive(self.link)
            except (EOFError, ConnectionError):  # the simulator has ended
                real_exit(1)

    def _receive(self, link: Link) -> None:
        now, self.wall_offset, self._quiet_until, events = link.receive()
        self._events += events
        self._advance(now)

    def _advance(self, now: int) -> None:
        self.now = max(self.now, now)
        if self.c_wall is not None:
            self.c_wall.value = self.now + self.wall_offset
            self.c_monotonic.value = self.now - self.boot

    def end(self, status: int, how: type[Exit | Killed] = Exit) -> None:
        """Sends the last actions, and the exit status, which is negative for a signal."""
        self.is_inside = True
        self.publish()
        self.act(how, status)
        self.flush()

    def flush(self, fds: Sequence[int] = ()) -> None:
        """Sends the last actions."""
        if self.link is not None:
            self.link.send((self.now, None, self._actions, self.take_marks()), fds)

    def turn(self) -> None:
        """Counts a turn of an event loop that does not wait."""
        self._turns += 1
        if self._turns > FREE_TURNS:
            turns = self._turns
            self.pass_time(self.now + TURN_NS)
            self._turns = turns

    def address_of(self, host: str | bytes | None) -> str:
        """The address of the host that a name or an address leads to."""
        address = self.resolve(host)
        return self.address if address in ANY_HOSTS or is_loopback(address) else address

    def resolve(self, host: str | bytes | None) -> str:
        """The address for a name. Raises `socket.gaierror` for a host outside of the simulation."""
        name = (host.decode() if isinstance(host, bytes) else host or "0.0.0.0").removeprefix("::ffff:")
        if name == "localhost":
            return "127.0.0.1"
        if name in ANY_HOSTS or is_loopback(name) or name in self.hosts.values():
            return name
        if name in self.hosts:
            return self.hosts[name]
        labels = name.lower().removesuffix(".").split(".")
        for pattern in (".".join(labels), *[".".join(["*", *labels[at:]]) for at in range(1, len(labels))]):
            if pattern in self.hosts:
                return self.hosts[pattern]
        from socket import gaierror

        known, remedy = ", ".join(self.hosts), "give an outside service a Fake with this name in hosts"
        raise gaierror(-2, f"{name} is not in the simulation; its hosts are {known}; {remedy}")


def is_loopback(address: str) -> bool:
    return address == "::1" or (address.startswith("127.") and address.replace(".", "").isdigit())


def error(number: int) -> OSError:
    """The exception for an error number, of the class that Python uses for it."""
    return OSError(number, os.strerror(number))


kernel = Kernel()
"""The kernel of this process."""
