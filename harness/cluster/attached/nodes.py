"""The lives of nodes that a service manager runs: judges their exits, and carries out the faults of
processes.

A manager may restart a program between two looks at it, so two states alone would hide a crash. We therefore
ask for every exit since the last one, and judge each with the log of its own life. What a node has done
before the run is no evidence about the run.

We only undo what we did, so a program that has exited without our doing stays down unless its own policy
restarts it. It may have been fenced, and starting it could leave the cluster with two primaries.
"""

from __future__ import annotations

import signal
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

import trio
from msgspec.structs import replace

from stormcellar.checkers.notes import Departure
from stormcellar.harness.cluster.attached.manager import Exit, Program, ServiceManager, StopsForGood, state_of
from stormcellar.harness.cluster.real_nodes import effect, ending
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, NodeState, check_nodes
from stormcellar.harness.core.runner.copied_logs import CopiedLogs
from stormcellar.harness.core.runner.deaths import BY_SIGNAL, CRASH_SIGNALS, Deaths, ProcessExit, from_outside
from stormcellar.harness.hosts.agent.last_words import last_words

WATCH_S: Final = 2.0
"""The time between two requests to the manager about all nodes."""
START_S: Final = 10.0
"""A program that exits this soon after its start or its last exit has failed to start."""
OF_WATCHDOGS: Final = (signal.SIGKILL, signal.SIGTERM, signal.SIGABRT)
"""The signals with which a manager ends a program that does not respond."""


@dataclass
class Followed:
    """What is known of one program. Its exits have been judged until `judged_s`, which is the start of the
    run or `last_exit_s`. `seen_s` is when its last start was first seen, on our own clock.

    `due` is the signal of a fault whose exit has not been seen yet, and `due_s` the time of that signal.
    `inferred` is an exit that only its state has shown, and that the manager may still report. It
    `is_starting` from the exit that a fault has caused until it has stayed up for a while. `server` is the
    last one that was seen in this life of the program, unless a fault has ended it. That life `is_our_start`
    if the program would have stayed down without us."""

    program: Program
    judged_s: float
    seen_s: float
    due: signal.Signals | None = None
    due_s: float = 0.0
    inferred: Exit | None = None
    last_exit_s: float = 0.0
    is_starting: bool = False
    server: int = 0
    is_our_start: bool = False

    def new_exits(self, now: Program, reported: Iterable[Exit], now_s: float) -> list[Exit]:
        """Those since the last call. If a life is over without a report, its exit is inferred."""
        exits = [each for each in reported if each.program == now.name and each.at_s > self.judged_s]
        inferred, self.inferred = self.inferred, None
        if inferred and exits and exits[0].status == inferred.status and exits[0].at_s < now.started_s:
            self.judged_s = exits.pop(0).at_s
        last_exit_s = exits[-1].at_s if exits else self.last_exit_s
        if now.state == "down":
            if last_exit_s <= (now.started_s or self.program.started_s):
                self.inferred = Exit(now.name, now_s, now.status)
                exits.append(self.inferred)
        elif self.program.state != "down" and last_exit_s <= self.program.started_s:
            exits.append(Exit(now.name, now.started_s, None))
        return exits

    def has_changed(self, now: Program) -> bool:
        has_exited = now.state == "down" and self.program.state != "down"
        return has_exited or now.started_s not in (0, self.program.started_s)


class AttachedNodes:
    """All methods raise `ClusterError`.

    `restarted` are the nodes that have exited by themselves and that their manager starts again, and `struck`
    those that a fault has ever ended. `ended` are those that a fault has ended and not yet healed, and
    `frozen` those of which a fault has frozen some processes.

    Nodes that `are_new` were made for this run, and have not started yet. If it `is_drill`, the nodes may
    respond to our faults in any deliberate way, and only a crash is a violation."""

    def __init__(
        self,
        manager: ServiceManager,
        names: Sequence[str],
        deaths: Deaths,
        logs: CopiedLogs | None = None,
        are_new: bool = False,
        is_drill: bool = False,
    ) -> None:
        self.names = tuple(names)
        self._are_new = are_new
        self._is_drill = is_drill and not are_new
        self._recovering: set[str] = set()
        """The nodes that have not been seen to serve since a fault or a reboot has ended them."""
        self.restarted: set[str] = set()
        self.struck: set[str] = set()
        self.ended: set[str] = set()
        self.frozen: set[str] = set()
        self._manager = manager
        self._deaths = deaths
        self._logs = logs or CopiedLogs()
        self._changing = trio.Lock()
        """Held while a fault changes nodes, so that its exits are not taken for crashes."""
        self._began_s: dict[str, float] = {}
        self._followed: dict[str, dict[str, Followed]] = {name: {} for name in names}
        self._replacements: dict[str, list[str]] = {}
        """The times of day at which each node's server was found to be a new process."""

    async def begin(self) -> None:
        """Nothing that has happened so far counts, unless the nodes are new."""
        for name in self.names:
            self._began_s[name] = 0.0 if self._are_new else await self._manager.now_s(name)
        await self.look()
        for name in self.in_state(self.names, "down") if not self._are_new else ():
            if any(program.will_restart for program in self.programs(name)):
                self.restarted.add(name)
            else:
                self._deaths.add(
                    name, f"the {self._manager.noun} of {name} is down: {await self.last_words(name)}"
                )

    # Their state -----------------------------------------------------------------------------------

    def programs(self, name: str) -> list[Program]:
        return [followed.program for followed in self._followed[name].values()]

    def state(self, name: str) -> NodeState:
        return state_of(self.programs(name))

    def in_state(self, names: Iterable[str], *wanted: NodeState) -> list[str]:
        names = list(names)
        check_nodes(names, self.names)
        return [name for name in names if self.state(name) in wanted]

    def are_exits_ours(self) -> bool:
        """Whether we may start a node that has exited by itself. We may if we have made it, or if the user
        has asked for a fault that makes nodes exit."""
        return self._are_new or (self._deaths.expects_kills and not self._is_drill)

    def left_down(self, name: str) -> list[str]:
        """A phrase for each of the node's programs that neither we nor its manager will start."""
        if name in self.ended or self.are_exits_ours():
            return []
        return [self._subject(name, program.name) for program in self.programs(name) if program.stays_down]

    def note_serving(self, name: str) -> None:
        if name not in self.ended:
            self._recovering.discard(name)

    def _subject(self, name: str, program: str) -> str:
        which = f" {program}" if len(self.programs(name)) > 1 else ""
        return f"the {self._manager.noun}{which} of {name}"

    def uptime_s(self, name: str) -> float:
        """For how long the node has been seen to run without a restart."""
        if self.state(name) == "down":
            return 0.0
        return trio.current_time() - max(followed.seen_s for followed in self._followed[name].values())

    async def last_words(self, name: str) -> str:
        """The last line of a node's output, with its exit status if it is down."""
        program = min(self.programs(name), key=lambda program: program.state != "down")
        lines = await self._manager.last_lines(name, program.name, self._began_s[name], None)
        return _summary(program.status if program.state == "down" else None, self._logs.excerpt(lines))

    def notes(self) -> list[str]:
        if not self._replacements:
            return []
        times = "; ".join(f"{name} at {', '.join(own)}" for name, own in sorted(self._replacements.items()))
        return [
            "servers were replaced by new processes although no fault had ended them, so their managers have "
            f"restarted them, either on purpose or after a crash (in UTC: {times})"
        ]

    async def save_logs(self, directory: Path) -> None:
        """A log that cannot be fetched is left out."""
        for name, began_s in self._began_s.items():
            with suppress(ClusterError, OSError), NamedTemporaryFile() as unmasked:
                await self._manager.save_log(name, began_s, Path(unmasked.name))
                await trio.to_thread.run_sync(self._logs.copy, Path(unmasked.name), directory / f"{name}.log")

    async def watch(self) -> None:
        """Looks for programs that have exited or restarted by themselves, until it is cancelled."""
        while True:
            await trio.sleep(WATCH_S)
            with suppress(ClusterError):  # the next fault reports it
                await self.look()

    async def look(self) -> None:
        async with self._changing:
            await self._look()

    async def _look(self) -> None:
        for name, programs in (await self._manager.inspect()).items():
            known = self._followed[name]
            if any(followed.program.boot != programs[0].boot for followed in known.values()):
                self._note_reboot(name, programs)
            for program in programs:
                followed = known.setdefault(
                    program.name, Followed(program, self._began_s[name], trio.current_time())
                )
                if program.is_removed:
                    self._deaths.add(name, f"the {self._manager.noun} of {name} was removed")
                elif followed.has_changed(program):
                    with trio.CancelScope(shield=True):  # so that no exit is judged twice, or not at all
                        await self._note_change(name, followed, program)
                    followed.server = 0
                elif program.server:
                    self._note_server(name, followed, program.server)
                followed.program = program

    # Their exits -----------------------------------------------------------------------------------

    @property
    def _is_in_incident(self) -> bool:
        return self._is_drill and self._deaths.has_had_fault

    def _note_reboot(self, name: str, programs: Sequence[Program]) -> None:
        known = self._followed[name]
        for program in programs:
            known[program.name] = Followed(program, known[program.name].judged_s, trio.current_time())
        self.frozen.discard(name)
        self.restarted.add(name)
        self._recovering.add(name)
        if self._is_in_incident:
            stays_down = any(program.stays_down for program in programs)
            self._deaths.departures.append(Departure(name, is_reboot=True, stays_down=stays_down))
        else:
            self._deaths.fail(name, f"the host {name} has rebooted, although no incident was under way")

    async def _note_change(self, name: str, followed: Followed, now: Program) -> None:
        followed.seen_s = trio.current_time()
        reported = await self._manager.exits(name, followed.judged_s)
        now_s = await self._manager.now_s(name) if now.state == "down" else now.started_s
        exits = followed.new_exits(now, reported, now_s)
        if exits:
            followed.is_our_start = False
        judged: set[int | None] = set()
        for exit in exits:
            is_final = exit is exits[-1] and now.state == "down" and not now.will_restart
            is_short = exit.at_s - max(followed.last_exit_s, followed.program.started_s) < START_S
            if exit.is_ordered and followed.due is None:
                if exit.is_foreign and self._is_in_incident:
                    self._note_departure(name, exit, is_final)
                followed.due = signal.SIGTERM
            followed.is_starting = followed.due is not None or (followed.is_starting and is_short)
            if followed.due is not None:
                await self._judge_due(name, followed, exit)
            elif is_final or exit.status not in judged:  # a crash loop may be faster than its judge
                judged.add(exit.status)
                lines = await self._lines_before(name, followed, exit, followed.judged_s)
                self._judge(name, exit, lines, is_final, followed.is_starting)
            followed.judged_s = followed.last_exit_s = exit.at_s

    def _note_server(self, name: str, followed: Followed, server: int) -> None:
        """A manager such as Patroni restarts its server after a crash, but also in order to demote it. Only
        the server's parent learns which of the two it was, so this is no violation."""
        if followed.server not in (0, server):
            self._replacements.setdefault(name, []).append(f"{datetime.now(UTC):%H:%M:%S}")
        followed.server = server

    async def _lines_before(self, name: str, followed: Followed, exit: Exit, since_s: float) -> list[str]:
        """A program that is still down has logged nothing since."""
        until_s = None if exit is followed.inferred else exit.at_s
        return self._logs.excerpt(await self._manager.last_lines(name, exit.program, since_s, until_s))

    async def _judge_due(self, name: str, followed: Followed, exit: Exit) -> None:
        """A program may still crash after a fault has told it to stop."""
        due, followed.due = followed.due, None
        if due is signal.SIGTERM or ProcessExit(exit.status, "", ()).signal in CRASH_SIGNALS:
            lines = await self._lines_before(name, followed, exit, max(followed.judged_s, followed.due_s))
            self._deaths.note_stop(name, ProcessExit(exit.status, *last_words(lines, between_max=0)))

    def _judge(self, name: str, exit: Exit, lines: list[str], is_final: bool, is_starting: bool) -> None:
        """Judges an exit that no fault has asked for. If it `is_final`, the manager leaves the node down.

        A further program that `is_starting` may give up in an orderly way, because the node's server has not
        recovered yet. The manager of a database often relies on its own restarts for that."""
        deaths, ended = self._deaths, ProcessExit(exit.status, *last_words(lines, between_max=0))
        subject = self._subject(name, exit.program)
        who = subject if len(self.programs(name)) > 1 else name
        why = f"{subject} ended by itself: {_summary(exit.status, lines)}"
        is_failure = ended.is_crash or (ended.is_clean and bool(exit.status))
        if name in self.frozen and ended.signal in OF_WATCHDOGS:
            if self._is_in_incident:
                self._note_departure(name, exit, is_final)
            else:
                deaths.notes.append(f"{name} {ending(exit.status)} while it was frozen, as a watchdog does")
            deaths.strike([name])
            self.ended.add(name)
        elif is_final and is_failure and name in self._recovering and not self.are_exits_ours():
            deaths.strike([name])  # it has failed to start, which is a violation even in a drill
            deaths.add(name, why, ended)
        elif self._is_in_incident and not ended.is_crash:
            self._note_departure(name, exit, is_final)
            self.restarted.add(name)
        elif is_final and (self.are_exits_ours() or ended.is_from_outside or not deaths.is_supervised):
            deaths.add(name, why, ended)
        elif is_final:
            deaths.note_exit(name, ended)
        elif ended.is_from_outside and deaths.is_supervised and not deaths.expects_kills:
            deaths.fail(name, f"{why}; {from_outside(ended)}")
        else:
            if not (is_starting and ended.is_clean and exit.program != self.programs(name)[0].name):
                deaths.note_restart(name, ended)
            self.restarted.add(name)
            note = f"{who} ended by itself, and its restart policy starts it again"
            if note not in deaths.notes:
                deaths.notes.append(note)

    def _note_departure(self, name: str, exit: Exit, is_final: bool) -> None:
        subject = self._subject(name, exit.program)
        self._deaths.departures.append(Departure(name, subject, exit.status, stays_down=is_final))

    # Faults ----------------------------------------------------------------------------------------

    @asynccontextmanager
    async def changing(self) -> AsyncIterator[None]:
        """Judges the exits before and after a change, so that each is judged as what it was."""
        async with self._changing:
            await self._look()
            try:
                yield
            finally:
                await self._look()

    async def end(self, nodes: Collection[str], is_graceful: bool) -> Evidence:
        try:
            async with self.changing():
                struck = self.in_state(nodes, "up", "paused")
                for name in struck:
                    await self.expect_exits(name, signal.SIGTERM if is_graceful else signal.SIGKILL)
                await self._manager.end(struck, is_graceful)
                self.frozen.difference_update(struck)
        finally:
            alive = self.forget_expected_exits()
        done = [name for name in struck if name not in alive]
        restarting = [name for name in done if self.is_restarted(name)]
        remarks = {name: _status(self.programs(name)[0].status) for name in done}
        remarks |= dict.fromkeys(restarting, "its restart policy starts it again")
        stranded = list(filter(self._is_stranded, done)) if self._is_drill and not is_graceful else []
        evidence = effect("ended", done, struck, nodes, remarks)
        return replace(evidence, restarting=restarting, stranded=stranded)

    def _is_stranded(self, name: str) -> bool:
        """Whether a real crash would have left a program of this killed node down. If we have to start its
        server in place of an engine, we cannot hold the others back."""
        programs = self.programs(name)
        if programs[0].stays_down and programs[0].has_policy:
            return False
        return any(program.stays_down and not program.has_policy for program in programs)

    def note_struck(self, name: str) -> None:
        """Called when a fault ends programs of this node, which `start` then has to wait for."""
        self.ended.add(name)
        self.struck.add(name)
        self._recovering.add(name)
        self._deaths.strike([name])

    async def expect_exits(self, name: str, cause: signal.Signals) -> None:
        """Call it while `changing`, before a fault ends programs of this node."""
        self.note_struck(name)
        now_s = await self._manager.now_s(name) if cause is signal.SIGTERM else 0.0
        for followed in self._followed[name].values():
            if followed.program.state != "down":
                followed.due, followed.due_s, followed.server = cause, now_s, 0

    def forget_expected_exits(self) -> set[str]:
        """Returns the nodes at which some have not come."""
        alive = set()
        for name, known in self._followed.items():
            for followed in known.values():
                if followed.due is not None:
                    alive.add(name)
                followed.due = None
        return alive

    def is_restarted(self, name: str) -> bool:
        """Whether its first program, which clients use, runs or is about to be restarted by its manager."""
        first = self.programs(name)[0]
        return first.state != "down" or first.will_restart

    async def start(self, nodes: Collection[str]) -> list[str]:
        """Starts what we have ended. Returns the nodes that are on their way back, including those that
        their manager has restarted."""
        try:
            async with self.changing():
                down = self.in_state(nodes, "down")
                awaited = [name for name in nodes if name in down or name in self.ended]
                awaited_programs = [each for name in awaited for each in self._followed[name].values()]
                left_to_us = [followed for followed in awaited_programs if followed.program.stays_down]
                stopped = await self._manager.start(awaited)
                for known in self._followed.values():
                    for program in known.keys() & set(stopped):
                        known[program].due = signal.SIGKILL
                self.ended.difference_update(awaited)
        finally:
            self.forget_expected_exits()
        for followed in left_to_us:
            followed.is_our_start = not followed.program.stays_down
        return [name for name in awaited if name in self._deaths or not self.left_down(name)]

    def is_our_start(self, name: str) -> bool:
        """Whether its first program, which clients use, only runs because we have started it."""
        first = next(iter(self._followed[name].values()))
        return first.is_our_start and isinstance(self._manager, StopsForGood)

    async def take_start_back(self, name: str, successor: str) -> Departure | None:
        """Stops the node's programs that we have started, and leaves them down. Returns None if its server
        turns out not to be one of them any more."""
        assert isinstance(self._manager, StopsForGood)
        ours: list[Followed] = []
        try:
            async with self.changing():
                if not self.is_our_start(name):
                    return None
                ours = [followed for followed in self._followed[name].values() if followed.is_our_start]
                now_s = await self._manager.now_s(name)
                for followed in ours:
                    followed.due, followed.due_s = signal.SIGTERM, now_s
                await self._manager.stop_for_good(name, [followed.program.name for followed in ours])
        finally:
            for followed in ours:
                followed.due = None
        subject = self._subject(name, ours[0].program.name)
        departure = Departure(name, subject, stays_down=True, successor=successor)
        self._deaths.departures.append(departure)
        return departure

    async def pause(self, nodes: Collection[str]) -> Evidence:
        async with self.changing():
            struck = self.in_state(nodes, "up")
            self.frozen.update(struck)
            await self._manager.freeze(struck, True)
        return effect("paused", self.in_state(struck, "paused"), struck, nodes)

    async def resume(self, nodes: Collection[str]) -> Evidence:
        async with self.changing():
            struck = self.in_state(nodes, "paused")
            await self._manager.freeze(struck, False)
        return effect("resumed", self.in_state(struck, "up"), struck, struck)

    def thawed(self, nodes: Iterable[str]) -> list[str]:
        """Called when nothing is frozen there any more. Returns those that a watchdog has ended meanwhile."""
        were_frozen = [name for name in nodes if name in self.frozen]
        self.frozen.difference_update(were_frozen)
        return [name for name in were_frozen if name in self.ended]


def _status(status: int | None) -> str:
    """As a shell and the engines of containers print it."""
    if status is None:
        return "unknown exit status"
    return f"exit status {status if status >= 0 else BY_SIGNAL - status}"


def _summary(status: int | None, lines: Sequence[str]) -> str:
    line = " ".join("".join(lines[-1:]).split()) or "no output"
    return line if status is None else f"{_status(status)}; {line}"
