"""The W3C trace context (https://www.w3.org/TR/trace-context/) of the operation that a task or thread carries
out. It is passed on in requests, so that all that is done for an operation belongs to one trace."""

from __future__ import annotations

import re
from contextvars import ContextVar
from typing import Final, Literal, NamedTuple

HEADER: Final = "traceparent"
NO_ANSWER: Final = "no answer"
"""The error of a question that nobody has answered, and of unfinished work for one."""
_FORMAT: Final = re.compile(r"([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-[0-9a-f]{2}(-.*)?")
_LENGTH: Final = 55
"""The length of a header in version `00`."""

traceparent: Final[ContextVar[str]] = ContextVar(HEADER, default="")
"""The value of the header; empty: the operation is not traced."""

Kind = Literal["internal", "server", "client", "producer"]


class TraceContext(NamedTuple):
    """Ids in hex."""

    trace_id: str
    span_id: str

    def __str__(self) -> str:
        return f"00-{self.trace_id}-{self.span_id}-01"


def parse(text: str) -> TraceContext | None:
    """None for anything but a valid value of the header. The standard forbids the version `ff`, and lets
    versions after `00` add fields."""
    found = _FORMAT.fullmatch(text)
    if found is None:
        return None
    version, trace_id, span_id, more_fields = found.groups()
    if version == "ff" or (version == "00" and more_fields) or not int(trace_id, 16) or not int(span_id, 16):
        return None
    return TraceContext(trace_id, span_id)


def known_part(text: str) -> str:
    """The header as it is passed on: in version `00`, without later fields. Empty if it is not valid."""
    return f"00{text[2:_LENGTH]}" if parse(text) else ""


def headers() -> dict[str, str]:
    """The headers that a client adds to its HTTP requests."""
    value = traceparent.get()
    return {HEADER: value} if value else {}
