"""Traces of programs that know nothing of them, by the messages that they exchange.

A message belongs to the operation whose `traceparent` it contains, or else to that for which its sender acts.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from stormcellar import passwords
from stormcellar.harness.statements.traces.recorder import OpenSpan, TraceRecorder
from stormcellar.trace_context import parse

_CARRIED: Final = re.compile(rb"traceparent\W{1,9}([0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2})", re.I)
_HTTP: Final = re.compile(rb"([A-Z]+ /[!-~]*)|HTTP/1\.\d (\d+ [ -~]*)")
NAME_MAX: Final = 240


class MessageTraces:
    """`now` is the clock of the simulation, or gives the nanoseconds since the epoch."""

    def __init__(self, recorder: TraceRecorder, now: Callable[[], int]) -> None:
        self._recorder = recorder
        self._now = now

    def sent(self, source: str, target: str, data: bytes, cause: str, name: str = "") -> OpenSpan | None:
        """The span of a message, or None if it belongs to no operation. `cause`: the trace context in which
        it is sent; empty: unknown."""
        carried = _CARRIED.search(data)
        if carried and parse(carried[1].decode()):
            cause = carried[1].decode()
        if not cause or source == target:
            return None
        at_ns = self._recorder.origin_ns + self._now()
        name = name if len(name) <= NAME_MAX else f"{name[: NAME_MAX // 2]} ... {name[-NAME_MAX // 2 :]}"
        return self._recorder.span(source, name or _name(data), "producer", cause, at_ns, {"peer": target})

    def arrived(self, span: OpenSpan, lost: int = 0) -> None:
        """`lost`: how often it was sent in vain before."""
        if lost:
            span.note("lost", str(lost))
        span.end(self._recorder.origin_ns + self._now())


def _name(data: bytes) -> str:
    """`GET /x` and `200 OK` in HTTP, else the size."""
    found = _HTTP.match(data)
    return passwords.masked((found[1] or found[2]).decode()) if found else f"{len(data)} bytes"
