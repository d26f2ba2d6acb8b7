"""Sends the requests of tests to their workers, and carries their statements through the gate.

It decides nothing. The gate says when a request starts and which statement waits, as it does for a journey.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from multiprocessing.connection import Client, Connection
from select import select
from typing import Final, NamedTuple

from stormcellar.harness.core.interleaving.alarms import Alarms
from stormcellar.harness.core.interleaving.gate import Gate, WaitsForLock
from stormcellar.harness.core.interleaving.naming import Names
from stormcellar.harness.core.interleaving.traffic import Traffic
from stormcellar.harness.core.interleaving.turns import Turn
from stormcellar.harness.overlaps.messages import RecordedRequest, Response
from stormcellar.harness.races.model.clocks import clock_of_guest
from stormcellar.harness.races.model.messages import (
    Answered,
    Capture,
    Commanded,
    Ended,
    Loan,
    Order,
    Replied,
    Sent,
)
from stormcellar.harness.races.model.own_files import is_test_code
from stormcellar.harness.races.model.statement import REDIS
from stormcellar.harness.races.servers.site import Site
from stormcellar.harness.races.setups.side_effects import SideEffects
from stormcellar.harness.statements.accesses import EVERYTHING
from stormcellar.harness.statements.datastores.base import Role
from stormcellar.harness.statements.datastores.redis.store import REDIS as REDIS_STORE
from stormcellar.harness.statements.datastores.redis.wire import RedisWire
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.helpers import is_wrapper, skip_helpers
from stormcellar.harness.statements.recording import Decoded
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.step import Origin, Step
from stormcellar.harness.statements.wire import Content
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

APP: Final = "app"
DB: Final = "db"
"""The sender of all steps, and the receiver of those in SQL."""
LOANS_MAX: Final = 20
"""Each loan may cost a replay in a new worker."""
PATIENCE_S: Final = 60.0
POLL_S: Final = 1.0
IDLE_MAX: Final = 6
"""The workers that are kept. A batch stays with one pair for a whole turn, which needs two or three."""
ATTEMPTS_OF_WAITER: Final = 2
"""A request that has failed this often to take a lock in Redis, and tries again, is waiting for it."""

OnEnd = Callable[[Response | None], None]
"""Gets the response to a request, or None if its worker was killed."""


class Stuck(Exception):
    """The error for a worker that has crashed, or has not responded."""


class Overdue(Stuck):
    """The error for a request that has not ended in its time."""


class Replay(NamedTuple):
    """A captured request, perhaps with other ids and another login. If it has a `host`, it sees the time that
    the host's test has set."""

    capture: Capture
    request: RecordedRequest
    is_guest: bool = False
    host: Capture | None = None


class Kill:
    """An operation of a schedule, which kills the workers that are within a request."""


class _Worker(NamedTuple):
    address: str
    channel: Connection
    pid: int

    def kill(self) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGKILL)
        self.channel.close()


@dataclass(eq=False)
class Execution:
    """A request that has been sent. `names` are those of all steps of its schedule, and `held` is the first
    of its own that the gate has held. `models` has the model of each step that saves a whole row, and
    `of_tests` the innermost line of the tests that has led to a step. `ended` stays None if it is killed."""

    replay: Replay
    worker: _Worker
    operation: int
    names: Names
    on_end: OnEnd = lambda response: None
    began_ns: int = field(default_factory=time.monotonic_ns)
    ended_ns: int = 0
    steps: list[Step] = field(default_factory=list)
    models: dict[Step, str] = field(default_factory=dict)
    of_tests: dict[Step, Origin] = field(default_factory=dict)
    wires: dict[int, RedisWire] = field(default_factory=dict)
    held: Step | None = None
    ended: Ended | None = None

    @property
    def status(self) -> int:
        return self.ended.response.status if self.ended else 0


class Replays:
    """Sends requests to their workers. A worker is used again, unless the address of its copy is among
    `always_fresh`. The methods raise `Stuck`."""

    def __init__(self, site: Site, is_own_file: Callable[[str], bool]) -> None:
        self.effects = SideEffects(site.caches)
        self.always_fresh: set[str] = set()
        self.refusals: dict[str, str] = {}
        """For the route of each request that the guard or the relay has hindered, what it has refused."""
        self.count = 0
        """The number of requests that have been sent."""
        self._is_own_file = is_own_file
        self._database = site.database
        self._open = ExitStack()
        self._probe_database = self._open.enter_context(site.database.watching_locks())
        self._clock = Alarms()
        self.traffic = Traffic(self._clock)
        self.traffic.watch(workers=(), stores=(DB, REDIS))
        self._gate = Gate()
        self._calls_fakes: dict[str, bool] = {}
        """For each copy, whether its first replay has called a fake that acts. Only then do the later ones
        look for fakes, because that slows them down."""
        self._loans: dict[str, tuple[Loan, ...]] = {}
        """What the replays of each copy get from their test."""
        self._idle: list[_Worker] = []
        self._running: list[Execution] = []

    def run(self, replay: Replay) -> Execution:
        """Records no steps, unless the `traffic` makes them wait."""
        return self._run_alone(replay, is_watched=self.traffic.is_repeating_waits())

    def observe(self, replay: Replay, lists_code: bool = False) -> Execution:
        return self._run_alone(replay, lists_code=lists_code)

    def play(
        self, operations: Sequence[Replay | Kill], turns: Sequence[Turn], on_start: Callable[[int], OnEnd]
    ) -> list[Execution]:
        """Plays a schedule, whose turns name the operations by their positions. `on_start` gets the position
        of each request that is sent. Returns the requests in the order of their starts."""
        gate, waiting, executions = self._begin(turns), dict(enumerate(operations)), []
        while waiting or self._running:
            self._follow(until=lambda: any(map(gate.may_start, waiting)))
            if (position := next(filter(gate.may_start, waiting), None)) is None:
                continue
            if isinstance(operation := waiting.pop(position), Kill):
                self._kill(position)
            else:
                executions.append(self._start(operation, position))
                executions[-1].on_end = on_start(position)
        return executions

    def lend(self, failed: Execution) -> bool:
        """Gives the later replays of a request the loans that this one has lacked. Returns whether there were
        any."""
        address = failed.replay.capture.address
        given = self._loans.get(address, ())
        wanted = [loan for loan in failed.ended.wanted if loan not in given] if failed.ended else []
        if not wanted or len(given) >= LOANS_MAX:
            return False
        self._loans[address] = (*given, *wanted)
        self._calls_fakes.pop(address, None)
        self.retire(address)
        return True

    def abandon(self) -> None:
        """Kills the workers that are within a request."""
        while self._running:
            self._running.pop().worker.kill()

    def retire(self, address: str | None = None) -> None:
        """Kills the idle workers of one copy, or of all."""
        for worker in [worker for worker in self._idle if address in (None, worker.address)]:
            self._idle.remove(worker)
            worker.kill()

    def close(self) -> None:
        self.abandon()
        self.retire()
        self._open.close()

    def _begin(self, turns: Sequence[Turn] = ()) -> Gate:
        self._clock.clear()
        self._gate = Gate(turns)
        self._gate.begin(self._clock, self._probe)
        return self._gate

    def _probe(self) -> WaitsForLock:
        """A function that tells whether a step waits for a lock. Some locks in Redis make their waiters block
        in a command such as `BLPOP`."""
        waits_in_database = self._probe_database()
        return lambda step: Role.WAITS in step.roles if step.uses_keys else waits_in_database(step)

    def _run_alone(
        self,
        replay: Replay,
        is_watched: bool = True,
        lists_code: bool = False,
    ) -> Execution:
        self._begin()
        execution = self._start(replay, 0, is_watched, lists_code)
        self._follow(until=lambda: execution.ended is not None)
        return execution

    def _start(
        self, replay: Replay, operation: int, is_watched: bool = True, lists_code: bool = False
    ) -> Execution:
        self.count += 1
        try:
            execution = Execution(
                replay, self._worker_of(replay.capture.address), operation, self._gate.names
            )
            self._running.append(execution)
            order = Order(replay.request, replay.is_guest, is_watched, lists_code, replay.capture.facts)
            follows_fakes = self._calls_fakes.get(replay.capture.address, True)
            clock = clock_of_guest(replay.capture.clock, (replay.host or replay.capture).clock)
            loans = self._loans.get(replay.capture.address, ())
            execution.worker.channel.send(
                order._replace(follows_fakes=follows_fakes, clock=clock, loans=loans)
            )
        except (EOFError, OSError):
            raise Stuck("the copy of its test's process did not start") from None
        self._gate.started(operation, operation)
        return execution

    def _kill(self, operation: int) -> None:
        """Kills the workers that are within a request. A statement that was still held has never reached the
        database, so it is forgotten."""
        killed = list(self._running)
        self.abandon()
        for execution in killed:
            execution.ended_ns = self._clock.now
            execution.steps = [step for step in execution.steps if step.arrived_ns is not None]
            skip_helpers(execution.steps)
            execution.on_end(None)
        self._gate.started(operation, operation)
        for ended in (operation, *(execution.operation for execution in killed)):
            self._gate.ended(ended)

    def _worker_of(self, address: str) -> _Worker:
        if idle := [worker for worker in self._idle if worker.address == address]:
            self._idle.remove(idle[-1])
            return idle[-1]
        channel = Client(address, "AF_UNIX")
        if not channel.poll(PATIENCE_S):
            raise TimeoutError
        return _Worker(address, channel, channel.recv())

    def _follow(self, until: Callable[[], bool]) -> None:
        """Serves the workers and the alarms. It also returns when a request ends."""
        end_s, running = time.monotonic() + PATIENCE_S, len(self._running)
        while not until() and len(self._running) == running:
            if time.monotonic() > end_s:
                raise Overdue(f"it did not end within {PATIENCE_S:g} s")
            by_channel = {execution.worker.channel: execution for execution in self._running}
            ready, _, _ = select(list(by_channel), [], [], self._clock.wait_s(POLL_S))
            for channel in ready:
                self._receive(by_channel[channel])
            self._clock.ring()

    def _receive(self, execution: Execution) -> None:
        try:
            message = execution.worker.channel.recv()
        except (EOFError, OSError):
            raise Stuck("its process crashed") from None
        if isinstance(message, Sent):
            self._note_sent(execution, message)
        elif isinstance(message, Answered):
            _note_answer(execution, message)
        elif isinstance(message, Commanded):
            self._note_commands(execution, message)
        elif isinstance(message, Replied):
            _note_replies(execution, message)
        else:
            self._note_end(execution, message)

    def _note_sent(self, execution: Execution, sent: Sent) -> None:
        text = sent.text
        content = Decoded(sql_text.masked(text), sql_text.shape(text))
        content.is_chatter = sql_text.is_chatter(text)
        step = self._add_step(execution, sent, content)
        if sent.model:
            execution.models[step] = sent.model
        if of_tests := [
            frame for frame in sent.frames if self._is_own_file(frame[0]) and is_test_code(frame[0])
        ]:
            execution.of_tests[step] = Origin(*of_tests[0])
        self._carry(execution, [step])

    def _note_commands(self, execution: Execution, sent: Commanded) -> None:
        """Adds a step for each command of Redis, and carries them to the gate. The commands of a pipeline are
        sent together, so they are also held together."""
        try:
            commands = execution.wires.setdefault(sent.connection, RedisWire()).request(sent.data)
        except ValueError:
            raise Stuck("it sent Redis something that is no command") from None
        steps = [self._add_step(execution, sent, command) for command in commands]
        if any(self._polls_for_lock(execution, step) for step in steps):
            self._gate.end()
        self._carry(execution, steps)

    def _polls_for_lock(self, execution: Execution, step: Step) -> bool:
        """Whether the step tries again to take a key that the held request has written. The hold must then
        end, because it would otherwise last until that lock expires."""
        keys = _written_keys(step)
        holders = [other for other in self._running if other.held and other is not execution]
        if not any(keys & _written_keys(its) for other in holders for its in other.steps if its.answered_ns):
            return False
        attempts = [own for own in execution.steps if own.shape == step.shape and _written_keys(own) == keys]
        return sum(own.is_empty or own.result == "0" for own in attempts) >= ATTEMPTS_OF_WAITER

    def _add_step(self, execution: Execution, sent: Sent | Commanded, content: Content) -> Step:
        lines = [line for line in map(Origin._make, sent.frames) if not is_wrapper(line)]
        lines = [line for line in lines if self._is_own_file(line.file)] or lines
        receiver, store = (DB, self._database.store) if isinstance(sent, Sent) else (REDIS, REDIS_STORE)
        who = APP, receiver, _connection(execution, sent), store.protocol, execution.operation
        step = Step(*who, next(iter(lines), None), content, time.monotonic_ns(), callers=lines[1:])
        execution.steps.append(step)
        return step

    def _carry(self, execution: Execution, steps: Sequence[Step]) -> None:
        if not self.traffic.holds(steps, partial(self._meet_gate, execution, steps)):
            self._meet_gate(execution, steps)

    def _meet_gate(self, execution: Execution, steps: Sequence[Step]) -> None:
        if self._gate.holds_request(steps, partial(self._let_pass, execution, steps)):
            named = [step for step in steps if step in execution.names.of_requests]
            execution.held = execution.held or named[0]
        else:
            self._let_pass(execution, steps)

    def _let_pass(self, execution: Execution, steps: Sequence[Step]) -> None:
        for step in steps:
            step.arrived_ns = time.monotonic_ns()
        with suppress(OSError):  # the next read reports a crash
            execution.worker.channel.send(None)

    def _note_end(self, execution: Execution, ended: Ended) -> None:
        """A request that leaves a transaction open would keep its locks in an idle worker."""
        execution.ended, execution.ended_ns = ended, time.monotonic_ns()
        self.effects.note(ended)
        has_fakes = any(effect.is_of_fake for effect in ended.effects)
        self._calls_fakes.setdefault(execution.worker.address, has_fakes)
        if ended.refusal:
            self.refusals.setdefault(execution.replay.capture.route, ended.refusal)
        self._running.remove(execution)
        skip_helpers(execution.steps)
        execution.on_end(ended.response)
        self._gate.ended(execution.operation)
        if any(
            step.is_in_transaction for step in {step.connection: step for step in execution.steps}.values()
        ):
            self.always_fresh.add(execution.worker.address)
        if execution.worker.address in self.always_fresh:
            execution.worker.kill()
            return
        self._idle.append(execution.worker)
        if len(self._idle) > IDLE_MAX:
            self._idle.pop(0).kill()


def _connection(execution: Execution, message: Sent | Answered | Commanded | Replied) -> int:
    """The number of a message's connection among all steps of a schedule. Two forks may give their
    connections the same number."""
    return 2 * message.connection + execution.operation


def _note_answer(execution: Execution, answer: Answered) -> None:
    for step in reversed(execution.steps):
        if step.connection == _connection(execution, answer):
            step.answered_ns = step.delivered_ns = time.monotonic_ns()
            outcome = answer.result, answer.error, step.is_chatter, answer.is_empty, answer.is_in_transaction
            step.content = Decoded(step.text, step.shape, *outcome)
            return


def _note_replies(execution: Execution, replied: Replied) -> None:
    """A connection that has sent nothing during this request only gets published messages."""
    if wire := execution.wires.get(replied.connection):
        answered = wire.response(replied.data)
        for step in execution.steps:
            if step.content in answered:
                step.answered_ns = step.delivered_ns = time.monotonic_ns()


def _written_keys(step: Step) -> set[str]:
    return {access.name for access in footprint(step).writes} - {EVERYTHING} if step.uses_keys else set()
