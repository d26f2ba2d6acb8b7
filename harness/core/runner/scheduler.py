"""Assigns the generator's operations to threads, without I/O or a clock (after jepsen.generator.interpreter).

The interpreters are loops around it, which carry the operations out: `interpreter.py` on real clusters, and
`interpreter_sim.py` in virtual time. Both pass on all completions before they poll for the next operation, as
the history would otherwise show more concurrency than there was.

The scheduler gives each event its index and its time, which never decreases, and passes it to `record`. Both
events of a nemesis operation have type `info`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace as with_fields

from stormcellar.checkers.history import NEMESIS, Op, Type
from stormcellar.harness.core.generators.context import Context, Thread
from stormcellar.harness.core.generators.generator import Answer, Generator, GeneratorError, Pending

ASKED_MAX: Final = 1000
"""The number of times in a row that a generator may have nothing and ask to be polled again at once."""
FORESIGHT_NS: Final = 100_000_000
"""A fault that is due may first wait for a rush of the clients, which is shorter than this."""

UNRECORDED: Final = "unrecorded"
"""The value of `Op.final` for a step of the harness itself, which has no place in the history."""

NEW_CLIENTS: Final = Op(f="new clients", final=UNRECORDED)
"""A generator emits this while all threads are free. Each client thread then continues as a new process, and
further threads are added until every node has one."""

Urgent = Callable[[int, bool], Op | None]
"""Gets the time, and whether the nemesis is free. Only if it is, it may return an operation for it."""


class CompletionError(Exception):
    """A completion that does not match the operation of its thread."""


class Dispatch(NamedTuple):
    """`thread` must carry out `op`, which has been recorded."""

    thread: Thread
    op: Op


class Wait(NamedTuple):
    """Poll again when an operation completes, or at `until` (ns since the start), whichever is first."""

    until: int | None


class Finished(NamedTuple):
    """The generator is exhausted, and all operations are completed."""


Step = Dispatch | Wait | Finished


class Scheduler:
    """The threads are the clients 0 .. concurrency-1 and the nemesis. A client's first process is the number
    of its thread; after a completion with type `info` the thread continues as process + concurrency.

    Each client operation names the node that serves it (`Context.node_of`). The `urgent` operations of the
    nemesis come before those of the generator, which does not learn of them. A run that continues the
    `past` of an earlier one has later indexes, times and processes.
    """

    def __init__(
        self,
        generator: Generator,
        concurrency: int,
        record: Callable[[Op], None],
        nodes: Sequence[str] = (),
        urgent: Urgent = lambda now, is_free: None,
        past: Sequence[Op] = (),
    ) -> None:
        if concurrency < 1:
            raise ValueError(f"concurrency must be at least 1, not {concurrency}")
        self._generator: Generator | None = generator
        self._record = record
        self._nodes = tuple(nodes)
        self._urgent = urgent
        self._is_urgent = False
        """Whether the operation of the nemesis is one of `urgent`."""
        self._time = past[-1].time if past else 0
        self._index = len(past)
        self._in_progress: dict[Thread, Op] = {}
        self._begin_processes(concurrency, [op.process for op in past])

    def _begin_processes(self, concurrency: int, used: Iterable[int | str]) -> None:
        """Gives each of this many client threads a process that comes after those that are `used`."""
        self.concurrency = concurrency
        self._threads: tuple[Thread, ...] = (*range(concurrency), NEMESIS)
        self._free: tuple[Thread, ...] = self._threads
        last = max([process for process in used if isinstance(process, int)], default=-1)
        first = (last // concurrency + 1) * concurrency
        self._processes: Mapping[Thread, int | str] = {
            **{thread: first + thread for thread in range(concurrency)},
            NEMESIS: NEMESIS,
        }
        self._thread_of: dict[int | str, Thread] = {
            process: thread for thread, process in self._processes.items()
        }
        self._upcoming: tuple[Op, Generator | None] | None = None
        """The generator's answer for a later time, valid until the next event."""

    def poll(self, now: int) -> Step:
        """The next step at `now` (ns since the start). Raises `GeneratorError`."""
        self._advance(now)
        if (urgent := self._urgent(self._time, NEMESIS not in self._in_progress)) is not None:
            self._is_urgent = True
            return self._dispatch(urgent, self._generator)
        answer = self._ask()
        while isinstance(answer, tuple) and (answer[0].f, answer[0].final) == (NEW_CLIENTS.f, UNRECORDED):
            self._generator = answer[1]
            self._begin_processes(max(self.concurrency, len(self._nodes)), self._thread_of)
            answer = self._ask()
        if isinstance(answer, Pending):
            if answer.until is None and not self._in_progress:
                raise GeneratorError("the generator waits for an event, but no operation is in progress")
            return Wait(answer.until)
        if answer is None:
            self._generator = None
            return Wait(None) if self._in_progress else Finished()
        op, rest = answer
        self._check(op)
        if op.time > self._time:
            self._upcoming = answer
            return Wait(op.time)
        return self._dispatch(op, rest)

    def complete(self, thread: Thread, op: Op, now: int) -> Op:
        """Records `op`, the completion of the thread's operation, and frees the thread. Returns the recorded
        event. Raises `CompletionError`."""
        self._check_completion(thread, op)
        self._advance(now)
        event = self._record_event(op, op.type)
        del self._in_progress[thread]
        clients = self._free[:-1] if self._free[-1:] == (NEMESIS,) else self._free
        self._free = (*clients, thread, *self._free[len(clients) :])
        self._update(event)
        if thread == NEMESIS:
            self._is_urgent = False
        if event.type == "info" and isinstance(thread, int) and isinstance(event.process, int):
            process = event.process + self.concurrency
            self._processes = {**self._processes, thread: process}
            del self._thread_of[event.process]
            self._thread_of[process] = thread
        return event

    def replace(self, generator: Generator) -> None:
        """Continues with another generator. Operations that have begun still complete."""
        self._generator = generator
        self._upcoming = None

    def is_fault_due(self) -> bool:
        """Whether the generator would have an operation for the nemesis now, if that were free."""
        generator, ctx = self._generator, self._context()._replace(free=(NEMESIS,))
        latest = self._time + FORESIGHT_NS
        for _ in range(ASKED_MAX):
            answer = None if generator is None else generator.op(ctx)
            if not isinstance(answer, Pending):
                return answer is not None and answer[0].time <= latest
            if answer.until is None or answer.until > latest:
                break
            generator, ctx = answer.generator or generator, ctx._replace(time=max(ctx.time, answer.until))
        return False

    def _ask(self) -> Answer:
        if self._generator is None:
            return None
        if self._upcoming is not None and self._upcoming[0].time == self._time:
            return self._upcoming
        self._upcoming = None
        ctx = self._context()
        for _ in range(ASKED_MAX):
            answer = self._generator.op(ctx)
            if not isinstance(answer, Pending):
                return answer
            if answer.generator is not None:
                self._generator = answer.generator
            if answer.until is None or answer.until > self._time:
                return answer
        raise GeneratorError(f"the generator has no operation at {self._time} ns, and names no later time")

    def _dispatch(self, op: Op, rest: Generator | None) -> Dispatch:
        thread = self._thread_of[op.process]
        node = self._context().node_of(thread)
        if node is not None:
            op = with_fields(op, node=node)
        event = self._in_progress[thread] = self._record_event(op, "info" if thread == NEMESIS else "invoke")
        self._free = tuple([free for free in self._free if free != thread])
        self._generator = rest
        self._update(event if event.type == "invoke" else with_fields(event, type="invoke"))
        return Dispatch(thread, event)

    def _advance(self, now: int) -> None:
        if now > self._time:
            self._time = now

    def _context(self) -> Context:
        return Context(self._time, self._threads, self._free, self._processes, self._nodes)

    def _record_event(self, op: Op, type_: Type) -> Op:
        event = with_fields(op, index=self._index, time=self._time, type=type_)
        if event.final != UNRECORDED:
            self._index += 1
            self._record(event)
        return event

    def _update(self, event: Op) -> None:
        self._upcoming = None
        if self._generator is not None and not (self._is_urgent and event.process == NEMESIS):
            self._generator = self._generator.update(self._context(), event)

    def _check(self, op: Op) -> None:
        if op.type != "invoke" and not (op.type == "info" and op.process == NEMESIS):
            raise GeneratorError(
                f"a generator gives operations of type 'invoke', but {op.f!r} has {op.type!r}"
            )
        if self._thread_of.get(op.process) not in self._free:
            free = ", ".join(str(self._processes[thread]) for thread in self._free)
            raise GeneratorError(
                f"the generator gave {op.f!r} to process {op.process!r}, which is not free; free are: {free}"
            )

    def _check_completion(self, thread: Thread, op: Op) -> None:
        asked = self._in_progress.get(thread)
        if asked is None:
            raise CompletionError(f"thread {thread} completes {op.f!r}, but has no operation in progress")
        if (op.process, op.f, op.key) != (asked.process, asked.f, asked.key):
            raise CompletionError(
                f"process {asked.process} carries out {asked.f!r} of key {asked.key!r}, "
                f"but its completion is {op.f!r} of key {op.key!r} by process {op.process}"
            )
        allowed = ("info",) if thread == NEMESIS else ("ok", "fail", "info")
        if op.type not in allowed:
            raise CompletionError(
                f"process {asked.process} completes {asked.f!r} with type {op.type!r}; "
                f"allowed is {' or '.join(allowed)}"
            )
