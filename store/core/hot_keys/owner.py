"""Does the work that other nodes forward, at most once, however often its message arrives.

The node remembers the latest outcomes for each sender, and ignores requests that are older than those. That
memory ends with the process, so each request names the *session* for which it is meant, and a restarted node
does nothing for an earlier one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final, cast

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import FromClient
from stormcellar.store.core.messages import (
    Failed,
    Forward,
    Forwarded,
    ForwardedOutcome,
    Request,
    Response,
)
from stormcellar.store.core.options import MS

REMEMBERED_MAX: Final = 4_096
REMEMBERED_BYTES_MAX: Final = 4 << 20
"""The limits for the outcomes of one sender."""
REPORT_NANOS: Final = 200 * MS
"""The wait before a repeated request learns that its work is still in progress."""

Finish = Callable[[ForwardedOutcome], None]
FrontEnd = Callable[[bytes, int, Finish], None]
"""Begins a front end's work, which has so many milliseconds, and passes its outcome to the function."""


@dataclass(slots=True)
class Sender:
    """The requests of one instance by their numbers. Those up to `forgotten` may have been done."""

    open: set[int] = field(default_factory=set)
    reporting: set[int] = field(default_factory=set)
    answers: dict[int, Forwarded] = field(default_factory=dict)
    answers_bytes: int = 0
    forgotten: int = 0

    def remember(self, answer: Forwarded, count_max: int) -> None:
        self.open.remove(answer.rid)
        self.answers[answer.rid] = answer
        self.answers_bytes += size_of(answer)
        while len(self.answers) > count_max or self.answers_bytes > REMEMBERED_BYTES_MAX:
            oldest = self.answers.pop(next(iter(self.answers)))
            self.answers_bytes -= size_of(oldest)
            self.forgotten = max(self.forgotten, oldest.rid)


def _without_front_end(work: bytes, timeout_ms: int, finish: Finish) -> None:
    finish(Failed(0, "unavailable", "this node has no port for such commands"))


class Owner(Component):
    """A forwarded request is passed to `serve` like that of a client, whose number is negative. A driver sets
    `front_end` if it has one that forwards work of its own."""

    def __init__(self, node: NodeContext, serve: Callable[[FromClient], None]) -> None:
        self.handlers = {Forward: self._asked}
        self.front_end: FrontEnd = _without_front_end
        self._node = node
        self._serve = serve
        self._session = 0
        self._senders: defaultdict[int, Sender] = defaultdict(Sender)
        self._clients: dict[int, Finish] = {}
        self._last_client = 0

    def respond(self, client: int, response: Response) -> None:
        self._clients.pop(client)(cast(ForwardedOutcome, response))  # no other request is forwarded

    def _asked(self, peer: str, question: Forward) -> None:
        node, rid = self._node, question.rid
        self._session = self._session or node.next_rid()
        if question.work is None or question.session != self._session:
            node.send(peer, Forwarded(rid, self._session, None))
            return
        sender = self._senders[question.instance_id]
        if rid in sender.answers:
            sometimes("a forwarded change arrived again")
            node.send(peer, sender.answers[rid])
        elif rid in sender.open:
            if rid not in sender.reporting:
                sender.reporting.add(rid)
                node.after(REPORT_NANOS, partial(self._report, peer, sender, rid))
        elif rid > sender.forgotten:
            sender.open.add(rid)
            finish = partial(self._finish, peer, sender, rid)
            if isinstance(question.work, bytes):
                self.front_end(question.work, question.timeout_ms, finish)
                return
            self._last_client -= 1
            self._clients[self._last_client] = finish
            request = Request(0, question.timeout_ms, question.work, has_alternative=True)
            self._serve(FromClient(self._last_client, request))

    def _report(self, peer: str, sender: Sender, rid: int) -> None:
        sender.reporting.remove(rid)
        if rid in sender.open:
            self._node.send(peer, Forwarded(rid, self._session, None))

    def _finish(self, peer: str, sender: Sender, rid: int, outcome: ForwardedOutcome) -> None:
        answer = Forwarded(rid, self._session, outcome)
        sender.remember(answer, min(REMEMBERED_MAX, self._node.options.outcomes_max))
        self._node.send(peer, answer)
