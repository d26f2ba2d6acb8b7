"""The simulator's side of a running program: the process that its host has started, and all descendants."""

from __future__ import annotations

import signal
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, Protocol

from stormcellar.harness.cluster.workers import is_helper
from stormcellar.harness.simulator.inside.replicas import Key, Route
from stormcellar.harness.simulator.programs.fork_server import Starter
from stormcellar.harness.simulator.programs.member import Action, Member
from stormcellar.harness.simulator.programs.relatives import Relatives
from stormcellar.harness.simulator.programs.routes import EVENTS, Routes
from stormcellar.harness.simulator.world.world import US, World
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


FORK_US: Final = 500
"""The mean time until the parent continues after a fork, and until the child begins. Either may be first."""


class Owner(Protocol):
    """The host of a process."""

    name: str

    def new_process(self) -> dict[str, Any]:
        """The part of an order that differs for each process: its id, its seeds and the host's state."""

    def wall_offset(self) -> int: ...
    def act(self, process: Process, at: int, kind: str, values: tuple[Any, ...]) -> None:
        """Carries out an action that the process has asked for."""

    def ended(self, process: Process, status: int) -> None:
        """Called when the process has ended by itself."""

    def killed(self, process: Process) -> None:
        """Called when the process has ended after `doom`."""


class Process:
    """To the host and the network, a program is one process. As in a container, its descendants are paused
    and killed with it, and do not outlive it."""

    def __init__(
        self, world: World, server: Starter, owner: Owner, name: str, order: Mapping[str, Any]
    ) -> None:
        """`name` identifies the program in messages."""
        self.name = name
        self.log = Path(order["log"])
        self.is_running = True
        self.is_paused = False
        self.is_stopping = False
        self.status: int | None = None
        """The exit status, if it has ended by itself."""
        self.wall_offset = owner.wall_offset
        self._world = world
        self._server = server
        self._owner = owner
        self._rng = world.random(f"children of {name} {order['pid']}")
        self._is_doomed = False
        self._routes = Routes()
        self._unborn: dict[int, dict[str, Any]] = {}
        """The orders of children that have an id but do not exist yet."""
        self._first = Member(world, server, self, order)
        self._members = Relatives({self._first.pid: self._first})
        self._first.load(world.now)

    @property
    def turns(self) -> int:
        return sum(member.turns for member in self._members.values())

    def post(self, *event: Any) -> None:
        """Delivers an event to the processes that it concerns: its kind and its values."""
        if event[0] not in EVENTS:
            for member in self._members.running():
                member.post(*event)
            return
        holding = self._routes.of_event(event)
        if len(self._members) == 1:
            self._first.post(*event)
        elif holding is not None:
            for member in self._in_any_order(holding.pids):
                if len(holding.pids) == 1 or holding.key in member.watched:
                    member.post(*event)
                else:
                    member.inbox.append(event)

    def _in_any_order(self, pids: list[int]) -> list[Member]:
        """The seed decides which of several waiting processes gets a connection or a lock."""
        members = [member for pid in pids if (member := self._members.get(pid)) and member.is_running]
        self._rng.shuffle(members)
        return members

    # What processes ask for --------------------------------------------------------------------------

    def carry_out(self, member: Member, at: int, actions: list[Action]) -> None:
        for kind, *values in actions:
            match kind:
                case "loaded":
                    self._server.load(values[0], member.order["env"])
                case "share":
                    self._share(member, at, *values)
                case "watch":
                    member.watched = frozenset(values[0])
                case "call":
                    self._call(member, at, *values)
                case "reap":
                    self._members.pop(values[0], None)
                case "exec":
                    fds = member.take_fds()
                    member.reap()
                    member.order = {
                        **member.order,
                        **self._owner.new_process(),
                        "pid": member.pid,
                        **values[0],
                    }
                    member.load(at, fds)
                case "refusal":  # a parent would only start another child, so the whole program stops
                    with self.log.open("ab") as log:
                        log.write(values[0])
                    self._end(1)
                    return
                case "killed" if self._is_doomed:
                    self.kill()
                    self._owner.killed(self)
                    return
                case "exit" | "killed":
                    self._exit(member, at, values[0])
                    return
                case _ if self._routes.note(member.pid, kind, tuple(values)):
                    self._owner.act(self, at, kind, tuple(values))

    def _share(
        self,
        sender: Member,
        at: int,
        key: Key,
        route: Route | None,
        holders: list[int],
        audience: list[int],
        snapshot: Any,
    ) -> None:
        """Passes on the state of a shared object (`harness/simulator/inside/replicas.py`)."""
        if route is not None:
            self._close(at, self._routes.share(route, key, holders))
        for member in self._in_any_order([pid for pid in audience if pid != sender.pid]):
            member.inbox.append(("shared", key, holders, snapshot))
            if key in member.watched:
                member.wake_at(at)

    def _close(self, at: int, actions: list[tuple[str, Any]]) -> None:
        for kind, name in actions:
            self._owner.act(self, at, kind, (name,))

    def _call(self, caller: Member, at: int, name: str, *values: Any) -> None:
        """A new child has to exist at once, because the next actions share objects with it. All other calls
        wait until the world has reached the caller's time."""
        if name in ("fork", "spawn"):
            self._add_child(caller, at, *values)
            at += self._fork_ns()
        self._world.at(at, self._answer, caller, name, values)

    def _add_child(
        self,
        parent: Member,
        at: int,
        pid: int,
        program: Mapping[str, Any] = {},
        has_session: bool = False,
        group: int = -1,
    ) -> None:
        """Without a `program`, the child is a fork of its parent."""
        child = Member(self._world, self._server, self, {**parent.order, **self._unborn.pop(pid), **program})
        self._members.add_child(parent, child)
        if has_session:
            child.group = child.session = pid
        elif group >= 0:
            child.group = group or pid
        if program:
            child.load(at, parent.take_fds())
        else:
            child.attach(*parent.take_fds())
            child.wake_at(at + self._fork_ns())

    def _fork_ns(self) -> int:
        return int(self._rng.expovariate(1 / FORK_US) * US)

    def _answer(self, caller: Member, name: str, values: tuple[Any, ...]) -> None:
        if not caller.is_running:
            return
        result: Any = None
        try:
            if name == "new_pid":
                order = self._owner.new_process()
                self._unborn[order["pid"]], result = order, (order["pid"], order["seed"])
            elif name == "is_routed":
                result = values in self._routes
            elif name == "kill":
                for member in self._members.reached_by(caller, values[0]):
                    self._signal(member, values[1])
            elif name in ("getpgid", "setpgid", "getsid", "setsid"):
                result = getattr(self._members, name)(caller, *values)
        except OSError as failure:
            caller.post("answer", failure.errno, None)
        else:
            caller.post("answer", 0, result)

    def _signal(self, member: Member, number: int) -> None:
        if number == signal.SIGKILL and member.is_running:
            member.kill()
            self._exit(member, self._world.now, -number)
        elif number:
            member.post("signal", number)

    def _exit(self, member: Member, at: int, status: int | None) -> None:
        """Handles the exit of a process. `status` is None if a real signal has killed it."""
        real = member.reap() if member.is_running else -signal.SIGKILL.value
        member.is_running, status = False, real if status is None else status
        member.was_killed = status == -signal.SIGKILL
        if member is self._first:
            self._end(status)
        else:
            self._world.at(at, self._bury, member, status)

    def _bury(self, member: Member, status: int) -> None:
        if self.is_running:
            self._close(self._world.now, self._routes.leave(member.pid))
            self._members.bury(member, status)

    def _end(self, status: int) -> None:
        self.kill()
        self.status = status
        self._owner.ended(self, status)

    # Faults ------------------------------------------------------------------------------------------

    def pause(self) -> None:
        self.is_paused = True

    def resume(self) -> int:
        """Resumes the program, and returns the number of events that were waiting."""
        self.is_paused = False
        for member in self._in_any_order(list(self._members)):
            member.resume()
        return sum(len(member.inbox) for member in self._members.running())

    def workers(self) -> list[Member]:
        """The descendants that run, except for the helpers of `multiprocessing`."""
        return [
            member
            for member in self._members.running()
            if member is not self._first and not is_helper(member.order["argv"])
        ]

    def doom(self, lines: int, calls: int) -> None:
        """Ends the program in the middle of its work (`harness/simulator/inside/killing.py`), which its
        workers do if it has any."""
        self._is_doomed = True
        for member in self.workers() or [self._first]:
            self.doom_worker(member, lines, calls)

    def doom_worker(self, member: Member, lines: int, calls: int) -> None:
        """Ends one process in the middle of its work."""
        member.is_doomed = True
        member.post("kill", lines, calls)

    def kill_worker(self, member: Member) -> None:
        self._signal(member, signal.SIGKILL.value)

    def terminate(self) -> None:
        """Sends SIGTERM to the first process, which has to pass it on."""
        self.is_stopping = True
        self._first.post("signal", signal.SIGTERM.value)

    def kill(self, by: int = signal.SIGKILL) -> None:
        self.is_running = False
        for member in self._members.values():
            member.kill(by)
