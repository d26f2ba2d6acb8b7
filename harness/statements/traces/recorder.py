"""Records the traces of a run. Each operation has a trace of its own, which begins with the operation itself.

The id of a trace ends with the number of its operation, and so does that of its first span. So the harness
knows them without asking anybody, and the history need not contain them.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextvars import ContextVar
from hashlib import sha256
from pathlib import Path
from secrets import token_hex
from typing import Any, Final, Protocol, runtime_checkable

from stormcellar.checkers.history import NEMESIS, QUIET, Op, pair
from stormcellar.escape import brief
from stormcellar.harness.statements.traces import otlp
from stormcellar.harness.statements.traces.otlp import SpanRecord, SpanStatus
from stormcellar.trace_context import NO_ANSWER, Kind, TraceContext, parse, traceparent

SIMULATED_EPOCH_NS: Final = 946_684_800 * 1_000_000_000
"""Simulated runs begin on 1 January 2000, so that the time of day is that since the start."""
LINE_SPANS: Final = 500
CLIENTS: Final = "clients"

traced_run: Final[ContextVar[str]] = ContextVar("traced_run", default="")
"""The first half of the ids of the run's traces; empty: it is not traced."""


def operation_id(index: int) -> str:
    """The second half of a trace's id, for the position of an invocation."""
    return f"{index + 1:016x}"


def enter(op: Op) -> None:
    """From now on this task works for `op`. Operations of the quiet phase are not in the history, so they
    have no trace."""
    if run := traced_run.get():
        traceparent.set("" if op.final == QUIET else str(_context(run, op.index)))


def _context(run: str, index: int) -> TraceContext:
    return TraceContext(run + operation_id(index), operation_id(index))


@runtime_checkable
class Traceable(Protocol):
    """A cluster whose nodes can be traced."""

    def trace(self, traces: TraceRecorder) -> None:
        """Called before the nodes start."""


class OpenSpan:
    """Implements `Span`."""

    __slots__ = ("_record", "_recorder", "_service", "traceparent")

    def __init__(self, recorder: TraceRecorder, service: str, record: SpanRecord) -> None:
        self.traceparent = str(TraceContext(record.trace_id, record.span_id))
        self._recorder = recorder
        self._service = service
        self._record = record

    def note(self, name: str, value: str) -> None:
        self._record.attributes += otlp.attributes({name: value})

    def end(self, at_ns: int, error: str = "") -> None:
        record = self._record
        record.end_time_unix_nano = str(max(at_ns, record.start_ns))
        if error:
            record.status = SpanStatus(otlp.ERROR, error)
        self._recorder.add(self._service, record)


class TraceRecorder:
    """Writes `path`. The ids follow from `seed`. A simulated run passes its whole plan, because a
    collector would otherwise mix runs that differ only in, for example, their level. With None the ids are
    random, as for a run in real time."""

    def __init__(self, path: Path, seed: int | str | None) -> None:
        self.run = token_hex(8) if seed is None else sha256(f"{seed}".encode()).hexdigest()[:16]
        self.origin_ns = 0
        """The time at which the clock of the spans' callers was 0."""
        self._start_ns = 0
        self._end_ns = math.inf
        self._last_id = 0
        self._ended: dict[str, list[SpanRecord]] = {}
        self._waiting = 0
        self._open: dict[str, OpenSpan] = {}
        self._file = path.open("wb")
        self._error = ""

    def begin(self, start_ns: int, now_ns: int) -> None:
        """The run's operations begin at `start_ns`, when the clock of the spans' callers shows `now_ns`."""
        self._start_ns = start_ns
        self.origin_ns = start_ns - now_ns

    def end(self, time_ns: int) -> None:
        """Leaves out the spans that begin at this time of the history, or later."""
        self._end_ns = min(self._end_ns, self._start_ns + time_ns)

    def span(
        self, service: str, name: str, kind: Kind, parent: str, at_ns: int, attributes: dict[str, str]
    ) -> OpenSpan:
        """`parent`: a valid context."""
        context = parse(parent)
        assert context is not None
        self._last_id += 1
        record = SpanRecord(
            trace_id=context.trace_id,
            span_id=f"{self._last_id:08x}{self.run[:8]}",
            parent_span_id=context.span_id,
            name=name,
            kind=otlp.KINDS[kind],
            start_time_unix_nano=str(at_ns),
            end_time_unix_nano=str(at_ns),
            attributes=otlp.attributes(attributes),
        )
        opened = self._open[record.span_id] = OpenSpan(self, service, record)
        return opened

    def add(self, service: str, record: SpanRecord) -> None:
        """Adds a span that has ended."""
        self._open.pop(record.span_id, None)
        if record.start_ns >= self._end_ns:
            return
        self._ended.setdefault(service, []).append(record)
        self._waiting += 1
        if self._waiting >= LINE_SPANS:
            self._write()

    def close(self, history: Sequence[Op], nodes: Path) -> list[str]:
        """Adds the operations, the spans that have not ended, and the files that real nodes have left in the
        folder `nodes`. Returns notes for the report."""
        for span in list(self._open.values()):
            span.end(0, NO_ANSWER)
        for operation in pair(history):
            if operation.invoke.process != NEMESIS:
                self.add(CLIENTS, self._operation(operation.invoke, operation.completion))
        self._write()
        try:
            for path in sorted(nodes.rglob("*traces.jsonl")):
                lines = path.read_bytes().splitlines(keepends=True)
                self._file.writelines(line for line in lines if line[:2] == b'{"' and line[-1:] == b"\n")
                path.unlink()
            self._file.close()
        except OSError as error:
            self._error = error.strerror or str(error)
        return [f"the traces are incomplete: {self._error}"] if self._error else []

    def _operation(self, invoke: Op, done: Op | None) -> SpanRecord:
        trace_id, span_id = _context(self.run, invoke.index)
        ended_ns = invoke.time if done is None else done.time
        failed = done is None or done.type != "ok"
        described: dict[str, Any] = {
            "process": invoke.process,
            "key": invoke.key,
            "value": invoke.value if done is None else done.value,
            "outcome": "open" if done is None else done.type,
            "node": invoke.node,
        }
        return SpanRecord(
            trace_id=trace_id,
            span_id=span_id,
            name=invoke.f,
            start_time_unix_nano=str(self._start_ns + invoke.time),
            end_time_unix_nano=str(self._start_ns + ended_ns),
            attributes=otlp.attributes(
                {name: brief(str(value)) for name, value in described.items() if value is not None}
            ),
            status=SpanStatus(otlp.ERROR, str(done.error or "") if done else "") if failed else SpanStatus(),
        )

    def _write(self) -> None:
        ended, self._ended, self._waiting = self._ended, {}, 0
        try:
            if ended and not self._error:
                self._file.write(otlp.line(ended))
        except OSError as error:
            self._error = error.strerror or str(error)


class SimulatedSpans:
    """Implements `NodeSpans` for a simulated node."""

    def __init__(self, recorder: TraceRecorder, node: str) -> None:
        self._recorder = recorder
        self._node = node

    def time(self, now: int, wall: int) -> int:
        return self._recorder.origin_ns + now

    def begin(self, name: str, kind: Kind, parent: str, at_ns: int, **attributes: str) -> OpenSpan:
        return self._recorder.span(self._node, name, kind, parent, at_ns, attributes)

    def understood_by(self, peer: str) -> bool:
        return True
