"""Traces of programs that speak Maelstrom's protocol.

An answer names the message that it answers. Any other message counts as caused by the one that its sender
received last, at most `RECENT_S` before, unless it contains a `traceparent`.
"""

from __future__ import annotations

import json
import time
from typing import Final

from stormcellar.harness.simulator.maelstrom.messages import Body, Message, parse
from stormcellar.harness.statements.node_steps import Payload
from stormcellar.harness.statements.peer_wire import as_name
from stormcellar.harness.statements.traces.messages import MessageTraces
from stormcellar.harness.statements.traces.recorder import OpenSpan

RECENT_S: Final = 0.01
LINE_MAX: Final = 2_000
_OF_PROTOCOL: Final = ("type", "msg_id", "in_reply_to")


class BodyPayload(Payload):
    def __init__(self, body: Body, line: bytes, prefix: str = "") -> None:
        self._prefix = prefix
        self._type = body.get("type")
        self._line = line[:LINE_MAX]
        self.is_reply = "in_reply_to" in body
        self.call = body.get("in_reply_to", body.get("msg_id"))

    @property
    def name(self) -> str:
        return self._prefix + as_name(str(self._type))

    @property
    def text(self) -> str:
        if len(self._line) == LINE_MAX:
            return f"{self._line.decode(errors='replace')} ..."
        fields = {name: value for name, value in parse(self._line).body.items() if name not in _OF_PROTOCOL}
        return f"{self._type} {json.dumps(fields)}" if fields else str(self._type)


class MaelstromTraces:
    def __init__(self, traces: MessageTraces | None = None) -> None:
        """Without `traces` nothing is recorded."""
        self._traces = traces
        self._asked: dict[tuple[str, object], str] = {}
        """The contexts of messages, by sender and `msg_id`."""
        self._latest: dict[str, tuple[float, str]] = {}
        """By receiver, when the last message came, and its context."""
        self._underway: dict[int, tuple[bytes, OpenSpan]] = {}
        """By the identity of their lines."""

    def sent(self, source: str, target: str, message: Message, line: bytes, cause: str = "") -> None:
        """`source` and `target`: the services of a trace. `cause`: the operation of a client's request."""
        if self._traces is None:
            return
        body = message.body
        received_at, latest = self._latest.get(source, (0.0, ""))
        if "in_reply_to" in body:
            cause = self._asked.get((message.dest, body["in_reply_to"]), "")
        elif time.monotonic() < received_at + RECENT_S:
            cause = cause or latest
        span = self._traces.sent(source, target, line, cause, str(body.get("type")))
        if span is not None:
            self._underway[id(line)] = line, span
            if "msg_id" in body:
                self._asked[message.src, body["msg_id"]] = span.traceparent

    def arrived(self, target: str, line: bytes) -> None:
        if self._traces is None:
            return
        _, span = self._underway.pop(id(line), (b"", None))
        self._latest[target] = time.monotonic(), span.traceparent if span else ""
        if span is not None:
            self._traces.arrived(span)
