"""The data model of histories: operations, each with an invocation and a completion.

An operation is one `invoke` and at most one completion by the same process: `ok` (it happened), `fail` (it
did not happen) or `info` (unknown: it may take effect at any later time, so it is concurrent with everything
after it). These are Jepsen's semantics (jepsen.history, jepsen.core).

Real-time order is the order of events in the history, not their `time`: the clocks of two threads may be read
in another order than their events are recorded.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from operator import attrgetter, is_, itemgetter
from typing import Any, Final, Literal, NamedTuple

import msgspec

from stormcellar.checkers.op_errors import ASSERTION_PREFIX
from stormcellar.errors import InvalidInput
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


NEMESIS = "nemesis"
"""The process that injects faults; both events of its operations are `info`."""

QUIET: Final = "quiet"
"""The value of `Op.final` in the quiet phase at the end of a run, whose events are kept apart from its
history."""

INTERIM: Final = "interim"
"""The value of `Op.final` for the operations that read everything back between two faults."""

Type = Literal["invoke", "ok", "fail", "info"]

_REFUSED_BY_VALUE: Final = re.compile(r"\W*(?:mismatch|precondition-failed|did-not-succeed|cas-failed)\b")


class Incident(msgspec.Struct, frozen=True, omit_defaults=True):
    """Something that happened within an operation of a scenario, and that may count against the service: a
    failed assertion, an exception in a final read, or a response with HTTP 500.

    `place` is the file and line. `lines` are the text for a report, and `named` has the keys of the
    operations that it mentions."""

    kind: Literal["assertion", "exception", "http-500"]
    message: str
    place: str = ""
    lines: tuple[str, ...] = ()
    named: tuple[str, ...] = ()

    @property
    def error(self) -> str:
        """The error of an operation that this failed assertion has ended."""
        return f"{ASSERTION_PREFIX}{' '.join(self.message.split())[:200]} ({self.place})"


class Op(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """An event of a history: the invocation of an operation, or its completion.

    `index` counts the events from 0. `time` is in nanoseconds since the start of the run on a monotonic
    clock, or -1 if it was not recorded. `process` is a logical single-threaded client, or `NEMESIS` for a
    fault. `key` names the independent object that the operation uses, or is None if there is only one.

    `node` is the server that the client asked, and `via` is the server that answered, if that is known.
    `final` marks a read at the end, when everything has settled (Maelstrom's `:final?`). `level` is the
    consistency level that the client asked for, in the database's own words, or empty if there is only one.
    A completion without `via` `roams` if its client may have used another server than `node`, such as the
    leader behind a proxy.

    `position` is the place of a transaction's writes in the database's commit order, if that is known. It can
    also be a list with the place of the version that each access read or wrote.

    Two fields only occur in histories of Jepsen's Kafka workload. `rebalance_log` lists the changes
    of a consumer's logs during the operation, and an `assign` that `seeks_to_beginning` rewinds them."""

    index: int = -1
    time: int = -1
    process: int | str = -1
    type: Type = "invoke"
    f: str = ""
    key: str | None = None
    value: Any = None
    error: Any = None
    node: str | None = None
    via: str | None = None
    final: Any = False
    level: str = ""
    position: Any = None
    incidents: tuple[Incident, ...] = ()
    rebalance_log: Any = msgspec.field(default=None, name="rebalance-log")
    seeks_to_beginning: Any = msgspec.field(default=False, name="seek-to-beginning?")
    roams: bool = False

    def incident(self, kind: str) -> Incident | None:
        """The first incident of this kind."""
        return next((each for each in self.incidents if each.kind == kind), None)

    @property
    def assertion(self) -> Incident | None:
        """The failed assertion that has ended the operation, if any."""
        return self.incident("assertion") if self.incidents else None


class SpelledKeys(dict[str, Any]):
    """A map of an EDN file with keys that are not text. Its keys are spelled as text, as in JSON,
    and `not_text` names them, so that a model can tell `{1 2}` from `{"1" 2}`."""

    not_text: frozenset[str] = frozenset()


class HistoryError(InvalidInput):
    """An invalid history; the message names the position and the defect."""


class OpPair(NamedTuple):
    """An invocation and its completion (None: still open at the end), with the positions of both events."""

    invoke: Op
    completion: Op | None
    start: int
    end: int | None

    @property
    def f(self) -> str:
        return self.invoke.f

    @property
    def key(self) -> str | None:
        return self.invoke.key

    @property
    def process(self) -> int | str:
        return self.invoke.process

    @property
    def node(self) -> str | None:
        """The node that was asked."""
        return self.invoke.node

    @property
    def assertion(self) -> Incident | None:
        return None if self.completion is None else self.completion.assertion

    @property
    def outcome(self) -> Type:
        """`ok`, `fail` or `info`; an operation without a completion is `info`."""
        return "info" if self.completion is None else self.completion.type

    @property
    def error(self) -> Any:
        return None if self.completion is None else self.completion.error

    @property
    def level(self) -> str:
        return self.invoke.level or ("" if self.completion is None else self.completion.level)

    @property
    def server(self) -> str | None:
        """The node that answered, else the one that was asked, else None."""
        return (self.completion and self.completion.via) or self.invoke.node

    @property
    def roams(self) -> bool:
        """Whether `server` is only the node of its client, which may have used another one."""
        return self.completion is not None and self.completion.roams

    @property
    def refused_by_value(self) -> bool:
        """Whether a failure can show that another value was there: it has no error, or one with that meaning.
        Timeouts and refused connections, for example, show nothing."""
        return self.error is None or is_mismatch(self.error)

    @property
    def answer(self) -> Any:
        """The value of the completion, even if that is None."""
        return None if self.completion is None else self.completion.value

    @property
    def value(self) -> Any:
        """The value of the `ok` completion if it has one, else that of the invocation."""
        done = self.completion
        if done is not None and done.type == "ok" and done.value is not None:
            return done.value
        return self.invoke.value


class Pairing:
    """Matches completions to invocations, event by event, and rejects invalid histories.

    Events of the nemesis are exempt: their pairing depends on the fault."""

    def __init__(self) -> None:
        self._open: dict[int | str, tuple[int, Op]] = {}
        self._last: dict[int | str, Op] = {}
        self._position = 0

    def add(self, op: Op) -> OpPair | None:
        """The operation that `op` completes, if any; HistoryError if `op` is not allowed here."""
        position = self._position
        self._position += 1
        process = op.process
        if process == NEMESIS:
            return None
        if op.type == "invoke":
            if op.f == "" or process == -1:
                raise HistoryError(f"an operation needs {'an f' if op.f == '' else 'a process'}")
            if process in self._open:
                raise HistoryError(
                    f"process {process} invokes {op.f} while its {self._open[process][1].f} is outstanding"
                )
            self._open[process] = (position, op)
            return None
        if process not in self._open:
            raise HistoryError(self._unmatched(op))
        start, invoke = self._open.pop(process)
        if invoke.f != op.f or invoke.key != op.key:
            raise HistoryError(f"process {process} invoked {_named(invoke)} but completes {_named(op)}")
        self._last[process] = op
        return OpPair(invoke, op, start, position)

    def has_met(self, process: int | str) -> bool:
        return process in self._open or process in self._last

    def outstanding(self) -> list[OpPair]:
        """The open operations, by invocation."""
        return [
            OpPair(invoke, None, start, None)
            for start, invoke in sorted(self._open.values(), key=itemgetter(0))
        ]

    def _unmatched(self, op: Op) -> str:
        last = self._last.get(op.process)
        if last is not None and last.f == op.f:
            return f"process {op.process} completes its {op.f} twice, as {last.type} and then as {op.type}"
        return f"process {op.process} completes {_named(op)} as {op.type}, but has not invoked it"


class PairedHistory(list[Op]):
    """Events that are paired only once, however many checkers ask; a copy by `PairedHistory` keeps the
    operations. `paired`: the operations of `events`, if they are known."""

    def __init__(self, events: Iterable[Op] = (), paired: list[OpPair] | None = None) -> None:
        super().__init__(events)
        self._paired: _Paired = events._paired if isinstance(events, PairedHistory) else _Paired()
        if paired is not None:
            self._paired = _Paired(list(self), paired)

    def operations(self) -> list[OpPair]:
        """As `pair`. A list that was changed since the first time is paired anew."""
        return self.accepted_by(None)

    def accepted_by(self, check: Callable[[list[OpPair]], None] | None) -> list[OpPair]:
        """The same, after `check`, which may raise HistoryError. It is called only once for the same list."""
        kept = self._paired
        if kept.operations is None:
            kept.events, kept.operations = list(self), _pair(self)
        elif len(self) != len(kept.events) or not all(map(is_, self, kept.events)):
            kept = self._paired = _Paired(list(self), _pair(self))
        operations = kept.operations or []
        if check is not None and check not in kept.accepted_by:
            check(operations)
            kept.accepted_by.append(check)
        return operations.copy()


@dataclass(slots=True)
class _Paired:
    """Shared by all copies of a history. `operations` None: the events were not paired yet."""

    events: list[Op] = field(default_factory=list)
    operations: list[OpPair] | None = None
    accepted_by: list[Callable[[list[OpPair]], None]] = field(default_factory=list)


def is_mismatch(error: Any) -> bool:
    """Whether an error says that another value was there, such as `[:precondition-failed "2 found"]`."""
    return _REFUSED_BY_VALUE.match(str(error)) is not None


def pair(history: Iterable[Op]) -> list[OpPair]:
    """The clients' operations, by invocation; HistoryError names the invalid event."""
    return history.operations() if isinstance(history, PairedHistory) else _pair(history)


def _pair(history: Iterable[Op]) -> list[OpPair]:
    pairing = Pairing()
    operations = []
    for position, op in enumerate(history):
        try:
            operation = pairing.add(op)
        except HistoryError as error:
            raise HistoryError(f"event {position}: {error}") from None
        if operation is not None:
            operations.append(operation)
    return by_invocation([*operations, *pairing.outstanding()])


def by_invocation(operations: Iterable[OpPair]) -> list[OpPair]:
    return sorted(operations, key=attrgetter("start"))


def in_seconds(time_ns: int, decimals: int) -> str:
    """`1.234`. A float would lose the nanoseconds of a Unix time."""
    if decimals == 9 and time_ns >= 0:
        return f"{time_ns // 10**9}.{time_ns % 10**9:09}"
    return f"{time_ns / 1e9:.{decimals}f}"


def decimals_for(times_ns: Iterable[int]) -> int:
    """The decimals of a second that tell these times apart: 3, 6 or 9. A negative time was not recorded."""
    times = {time for time in times_ns if time >= 0}
    for decimals in (3, 6):
        if len({in_seconds(time, decimals) for time in times}) == len(times):
            return decimals
    return 9


def seconds(start_ns: int, end_ns: int, decimals: int = 3) -> str:
    """`1.234 s to 1.250 s`, with more decimals if two different times would look equal."""
    decimals = max(decimals, decimals_for((start_ns, end_ns)))
    return f"{in_seconds(start_ns, decimals)} s to {in_seconds(end_ns, decimals)} s"


def span(operation: OpPair, is_open: bool, decimals: int = 3) -> str:
    """`(14.201 s to 14.204 s)`, or events where times were not recorded. `is_open`: its end is unknown, or
    comes after the part of the history that is explained."""
    invoke, completion = operation.invoke, operation.completion
    timed = invoke.time >= 0 and (completion is None or completion.time >= 0)
    if is_open or completion is None:
        start = f"{in_seconds(invoke.time, decimals)} s" if timed else f"event {operation.start}"
        return (
            f"(from {start}, {'never acknowledged' if operation.outcome == 'info' else 'acknowledged later'})"
        )
    if timed:
        return f"({seconds(invoke.time, completion.time, decimals)})"
    return f"(events {operation.start} to {operation.end})"


def duration(span_ns: int) -> str:
    """Three significant digits with a suitable unit: `79 ms`, `7.34 s`."""
    for unit, size in (("s", 1_000_000_000), ("ms", 1_000_000), ("µs", 1_000)):
        if span_ns >= size:
            return (
                f"{span_ns / size:.3g} {unit}" if span_ns < 1000 * size else f"{span_ns / size:,.0f} {unit}"
            )
    return f"{span_ns} ns"


def _named(op: Op) -> str:
    return op.f if op.key is None else f"{op.f} of key {op.key}"
