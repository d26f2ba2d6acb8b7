"""The messages that were sent for an operation, read from its trace."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from stormcellar.harness.statements.traces.otlp import KINDS, SpanRecord, read
from stormcellar.harness.statements.traces.recorder import operation_id
from stormcellar.trace_context import NO_ANSWER

Traced = tuple[str, SpanRecord]
"""A span with its service."""


class Sent(NamedTuple):
    """A message. Times are nanoseconds since the start of the run. `arrived_ns` None: it was lost, or its
    receiver did nothing."""

    source: str
    target: str
    name: str
    sent_ns: int
    arrived_ns: int | None


def read_traces(path: Path, operations: Iterable[int]) -> dict[int, list[Traced]]:
    """The spans of each operation, given as the position of its invocation; the operation itself is first.
    Nothing for a run without traces, or with a damaged file."""
    found: dict[str, list[Traced]] = {operation_id(index): [] for index in operations}
    with suppress(OSError, ValueError, LookupError, TypeError, msgspec.MsgspecError):
        for service, span in read(path, tuple(found)):
            if span.trace_id[16:] in found:
                found[span.trace_id[16:]].append((service, span))
    return {
        int(number, 16) - 1: sorted(spans, key=lambda each: (each[1].parent_span_id != "", each[1].start_ns))
        for number, spans in found.items()
        if spans
    }


def exchange(spans: Sequence[Traced], invoked_ns: int, over_ns: int) -> list[Sent]:
    """The messages of one operation, which was invoked at `invoked_ns`. Those that arrive after `over_ns`
    count as lost."""
    origin_ns = spans[0][1].start_ns - invoked_ns
    found = []
    for sent in _messages(spans):
        arrived_ns = None if sent.arrived_ns is None else sent.arrived_ns - origin_ns
        if arrived_ns is not None and arrived_ns > over_ns:
            arrived_ns = None
        if sent.sent_ns - origin_ns <= over_ns:
            found.append(sent._replace(sent_ns=sent.sent_ns - origin_ns, arrived_ns=arrived_ns))
    return found


def _messages(spans: Sequence[Traced]) -> Iterator[Sent]:
    served: dict[str, list[Traced]] = {}
    for service, span in spans:
        if span.kind == KINDS["server"]:
            served.setdefault(span.parent_span_id, []).append((service, span))
    for service, span in spans:
        peer, failed = span.get("peer"), bool(span.status.code)
        if span.kind == KINDS["producer"]:
            if span.get("lost"):  # and sent again
                yield Sent(service, peer, span.name, span.start_ns, None)
            yield Sent(service, peer, span.name, span.start_ns, None if failed else span.end_ns)
        elif span.span_id in served:
            yield from _requests(service, span, served[span.span_id])
        elif span.kind == KINDS["client"]:
            yield Sent(service, peer, span.name, span.start_ns, None)


def _requests(service: str, span: SpanRecord, served: Sequence[Traced]) -> Iterator[Sent]:
    """The requests of one span, one after the other, and their answers."""
    sent_ns = span.start_ns
    gave_up = span.kind == KINDS["client"] and span.status.code
    for number, (there, work) in enumerate(served, 1):
        yield Sent(service, there, work.name, sent_ns, work.start_ns)
        answered_ns = span.end_ns if number == len(served) else served[number][1].start_ns
        if work.status.message != NO_ANSWER:
            yield Sent(
                there, service, "", work.end_ns, None if gave_up or answered_ns < work.end_ns else answered_ns
            )
        sent_ns = answered_ns
