"""Sends the requests of tests to their workers, records their steps, and holds or kills them at one."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from multiprocessing.connection import Client, Connection
from select import select
from typing import Final, NamedTuple

from stormcellar.harness.core.interleaving.naming import Names
from stormcellar.harness.core.interleaving.turns import StepName
from stormcellar.harness.definitions.journey.messages import RecordedRequest
from stormcellar.harness.races.replay.messages import Answered, Capture, Ended, Order, Sent, Site
from stormcellar.harness.races.replay.side_effects import SideEffects
from stormcellar.harness.statements.recording import Decoded
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.step import Origin, Step
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

PATIENCE_S: Final = 60.0
HOLD_MAX_S: Final = 10.0
"""How long a request is held for another one that neither ends nor waits for a lock of the database."""
POLL_S: Final = 0.02
IDLE_MAX: Final = 64


class Stuck(Exception):
    """A worker has crashed, or has not responded."""


class Replay(NamedTuple):
    """A captured request, perhaps with another path and login."""

    capture: Capture
    request: RecordedRequest
    is_guest: bool = False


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
    """A request that has been sent. `held` is its step with the name `hold`, once it has got there. `models`
    has the model of each step that saves a whole row. `ended` stays None if it is killed."""

    replay: Replay
    worker: _Worker
    operation: int
    hold: StepName | None = None
    delays_s: Mapping[str, float] = field(default_factory=dict)
    began_ns: int = field(default_factory=time.monotonic_ns)
    ended_ns: int = 0
    steps: list[Step] = field(default_factory=list)
    names: Names = field(default_factory=Names)
    models: dict[Step, str] = field(default_factory=dict)
    held: Step | None = None
    ended: Ended | None = None

    @property
    def status(self) -> int:
        return self.ended.response.status if self.ended else 0


class Replays:
    """A worker is used again, unless the address of its copy is among `always_fresh`. The methods raise
    `Stuck`."""

    def __init__(self, site: Site, is_own_file: Callable[[str], bool]) -> None:
        self.effects = SideEffects(site.caches)
        self.always_fresh: set[str] = set()
        self.count = 0
        """The number of requests that have been sent."""
        self._is_own_file = is_own_file
        self._database = site.database
        self._open = ExitStack()
        self._waits_for_lock = self._open.enter_context(site.database.watching_locks())
        self._idle: list[_Worker] = []
        self._busy: list[_Worker] = []

    def run(self, replay: Replay, delays_s: Mapping[str, float]) -> Execution:
        """The first statement of each shape in `delays_s` waits that long. Without any, no steps are
        recorded."""
        execution = self._start(replay, is_watched=bool(delays_s))
        execution.delays_s = delays_s
        self._follow([execution])
        return execution

    def observe(self, replay: Replay, lists_code: bool = False) -> Execution:
        execution = self._start(replay, lists_code=lists_code)
        self._follow([execution])
        return execution

    def overlap(self, first: Replay, hold: StepName, second: Replay) -> list[Execution]:
        """Holds the first request until the second one has ended, or waits for a lock."""
        held = self._run_until(first, hold)
        other = self._start(second, operation=1)
        end_s = time.monotonic() + HOLD_MAX_S
        self._follow([other], lambda: time.monotonic() > end_s or self._is_blocked(other))
        if held.held is not None:
            held.held.interference = f"held for {(time.monotonic_ns() - held.held.sent_ns) / 1e6:,.0f} ms"
            self._let_pass(held, held.held)
        self._follow([held, other])
        return [held, other]

    def crash(self, replay: Replay, before: StepName) -> Execution:
        execution = self._run_until(replay, before)
        if execution.ended is None:
            execution.ended_ns = time.monotonic_ns()
            execution.steps.pop()
            self.abandon()
        return execution

    def abandon(self) -> None:
        """Kills the workers that are within a request."""
        while self._busy:
            self._busy.pop().kill()

    def retire(self, address: str | None = None) -> None:
        """Kills the idle workers of one copy, or of all."""
        for worker in [worker for worker in self._idle if address in (None, worker.address)]:
            self._idle.remove(worker)
            worker.kill()

    def close(self) -> None:
        self.abandon()
        self.retire()
        self._open.close()

    def _run_until(self, replay: Replay, hold: StepName) -> Execution:
        execution = self._start(replay)
        execution.hold = hold
        self._follow([execution])
        return execution

    def _start(
        self, replay: Replay, operation: int = 0, is_watched: bool = True, lists_code: bool = False
    ) -> Execution:
        self.count += 1
        try:
            worker = self._worker_of(replay.capture.address)
            self._busy.append(worker)
            worker.channel.send(Order(replay.request, replay.is_guest, is_watched, lists_code))
        except (EOFError, OSError):
            raise Stuck("the copy of its test's process did not start") from None
        execution = Execution(replay, worker, operation)
        execution.names.operations[operation] = operation
        return execution

    def _worker_of(self, address: str) -> _Worker:
        if idle := [worker for worker in self._idle if worker.address == address]:
            self._idle.remove(idle[-1])
            return idle[-1]
        channel = Client(address, "AF_UNIX")
        if not channel.poll(PATIENCE_S):
            raise TimeoutError
        return _Worker(address, channel, channel.recv())

    def _follow(self, executions: Sequence[Execution], is_enough: Callable[[], bool] = lambda: False) -> None:
        """Returns once each of them has ended or is held, or if they are silent and that `is_enough`."""
        end_s = time.monotonic() + PATIENCE_S
        while moving := [execution for execution in executions if _is_moving(execution)]:
            if time.monotonic() > end_s:
                raise Stuck(f"it did not end within {PATIENCE_S:g} s")
            ready, _, _ = select([execution.worker.channel for execution in moving], [], [], POLL_S)
            if not ready and is_enough():
                return
            for execution in moving:
                if execution.worker.channel in ready:
                    self._receive(execution)

    def _is_blocked(self, execution: Execution) -> bool:
        began_ns = [step.sent_ns for step in execution.steps if step.answered_ns is None]
        return bool(began_ns) and self._waits_for_lock((time.monotonic_ns() - began_ns[0]) / 1e9)

    def _receive(self, execution: Execution) -> None:
        try:
            message = execution.worker.channel.recv()
        except (EOFError, OSError):
            raise Stuck("its process crashed") from None
        if isinstance(message, Sent):
            self._note_sent(execution, message)
        elif isinstance(message, Answered):
            _note_answer(execution, message)
        else:
            self._note_end(execution, message)

    def _note_sent(self, execution: Execution, sent: Sent) -> None:
        text = sent.text
        content = Decoded(sql_text.masked(text), sql_text.shape(text))
        content.is_chatter = sql_text.is_chatter(text)
        own = [frame for frame in sent.frames if self._is_own_file(frame[0])]
        lines = [Origin(*frame) for frame in own or sent.frames]
        who = "app", "db", _connection(execution, sent), self._database.store.protocol, execution.operation
        step = Step(*who, next(iter(lines), None), content, time.monotonic_ns(), callers=lines[1:])
        execution.steps.append(step)
        if sent.model:
            execution.models[step] = sent.model
        named = execution.names.request(step)
        if named and named.name == execution.hold:
            execution.held = step
            return
        if named and named.name.number == 1 and step.shape in execution.delays_s:
            time.sleep(execution.delays_s[step.shape])
        self._let_pass(execution, step)

    def _let_pass(self, execution: Execution, step: Step) -> None:
        step.arrived_ns = time.monotonic_ns()
        with suppress(OSError):  # the next read reports a crash
            execution.worker.channel.send(None)

    def _note_end(self, execution: Execution, ended: Ended) -> None:
        """A request that leaves a transaction open would keep its locks in an idle worker."""
        execution.ended, execution.ended_ns = ended, time.monotonic_ns()
        self.effects.mails += ended.mails
        self._busy.remove(execution.worker)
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


def _is_moving(execution: Execution) -> bool:
    return execution.ended is None and (execution.held is None or execution.held.arrived_ns is not None)


def _connection(execution: Execution, message: Sent | Answered) -> int:
    """Two forks may give their connections the same number."""
    return 2 * message.connection + execution.operation


def _note_answer(execution: Execution, answer: Answered) -> None:
    for step in reversed(execution.steps):
        if step.connection == _connection(execution, answer):
            step.answered_ns = step.delivered_ns = time.monotonic_ns()
            outcome = answer.result, answer.error, step.is_chatter, answer.is_empty, answer.is_in_transaction
            step.content = Decoded(step.text, step.shape, *outcome)
            return
