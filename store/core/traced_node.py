"""A node that records what it does for the requests that carry a trace context.

The spans are those of any service: one for each request and question that it handles (`server`), one for each
question that it asks (`client`), and one for each record that it stores. A question without an answer has a
span with an error.

The node's decisions are the same as without traces. The request for which it acts is known by the request
numbers: whatever is sent under a number that a procedure has drawn belongs to that procedure's request.
Changes of a hot key share one commit, which is in the trace of the first of them.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.machine import (
    ClientGone,
    Effect,
    FromClient,
    FromPeer,
    Input,
    Persist,
    Persisted,
    Records,
    Reply,
    Send,
)
from stormcellar.store.core.messages import (
    Answer,
    Failed,
    Forward,
    Layout,
    PeerAnswer,
    PeerMessage,
    PeerQuestion,
    Question,
    Response,
    Traced,
)
from stormcellar.store.core.node import Node
from stormcellar.store.core.options import Options
from stormcellar.store.core.procedure import All, Procedure
from stormcellar.trace_context import NO_ANSWER, Kind, parse

NUMBERS_MAX: Final = 50_000
"""Request numbers of which the request is remembered, and questions that wait for an answer."""
ANSWER_NANOS: Final = 30_000_000_000
"""The time within which a question must be answered, so that its span has no error."""

T = TypeVar("T")


class Span(Protocol):
    """A piece of work. `traceparent` is the context of what is done for it."""

    traceparent: str

    def end(self, at_ns: int, error: str = "") -> None: ...


class NodeSpans(Protocol):
    """Records the spans of one node. `time`: that of a step, in nanoseconds since the epoch. `understood_by`:
    whether a peer knows traced messages."""

    def time(self, now: int, wall: int) -> int: ...
    def begin(self, name: str, kind: Kind, parent: str, at_ns: int, **attributes: str) -> Span: ...
    def understood_by(self, peer: str) -> bool: ...


class TracedNode(Node):
    def __init__(
        self,
        spans: NodeSpans,
        name: str,
        first: Layout | None,
        boot: int,
        records: Records,
        rng: random.Random,
        options: Options = Options(),
    ) -> None:
        self._spans = spans
        self._at = 0
        self._cause = ""
        """The context of the request for which the node acts now; empty: for none that is traced."""
        self._causes: dict[int, str] = {}
        """By request number."""
        self._requests: dict[tuple[int, int], Span] = {}
        """Clients' requests without a response, by client and id."""
        self._to_answer: dict[tuple[str, int], tuple[str, Span]] = {}
        """Questions to this node with the context in which they were asked, by peer and number."""
        self._asked: dict[str, tuple[int, Span]] = {}
        """Questions to others and their times, by their context."""
        self._stored_for: dict[int, str] = {}
        """The contexts of the records of this step, by token."""
        self._storing: deque[tuple[int, Span]] = deque()
        super().__init__(name, first, boot, records, rng, options)
        self._handlers[Forward] = self._forwarded

    # Inputs and effects ------------------------------------------------------------------------------

    def step_all(self, events: Sequence[Input], now: int, wall: int) -> list[Effect]:
        self._at = self._spans.time(now, wall)
        return [effect for event in events for effect in self._step(event, now, wall)]

    def _step(self, event: Input, now: int, wall: int) -> list[Effect]:
        if isinstance(event, FromPeer) and isinstance(event.message, Traced):
            self._received(event.peer, event.message.traceparent, event.message.message)
            event = FromPeer(event.peer, event.message.message, event.busy, event.sender)
        elif isinstance(event, FromClient) and parse(event.request.traceparent):
            request, body = event.request, event.request.body
            span = self._begin(body, "server", request.traceparent, key=getattr(body, "key", ""))
            self._requests[event.client, request.id] = span
        elif isinstance(event, ClientGone):
            for key in [key for key in self._requests if key[0] == event.client]:
                self._requests.pop(key).end(self._at, NO_ANSWER)
        elif isinstance(event, Persisted):
            while self._storing and self._storing[0][0] <= event.token:
                self._storing.popleft()[1].end(self._at)
        self._stored_for.clear()
        return [self._record(effect) for effect in super().step_all((event,), now, wall)]

    def _begin(self, message: object, kind: Kind, parent: str, **attributes: str) -> Span:
        return self._spans.begin(type(message).__name__, kind, parent, self._at, **attributes)

    def _received(self, peer: str, traceparent: str, message: Question | Answer) -> None:
        if isinstance(message, PeerAnswer):
            _, asked = self._asked.pop(traceparent, (0, None))
            if asked is not None:
                asked.end(self._at)
        elif parse(traceparent):
            span = self._begin(message, "server", traceparent)
            self._to_answer[peer, message.rid] = traceparent, span
            if len(self._to_answer) > NUMBERS_MAX:  # not all are answered
                del self._to_answer[next(iter(self._to_answer))]
            self._remember(message.rid, span.traceparent)

    def _record(self, effect: Effect) -> Effect:
        if isinstance(effect, Send):
            return self._sent(effect.peer, effect.message) or effect
        if isinstance(effect, Persist) and effect.token in self._stored_for:
            span = self._begin(effect, "internal", self._stored_for[effect.token], record=effect.key)
            self._storing.append((effect.token, span))
        elif isinstance(effect, Reply) and (effect.client, effect.response.id) in self._requests:
            self._requests.pop((effect.client, effect.response.id)).end(self._at, _error(effect.response))
        return effect

    def _sent(self, peer: str, message: PeerMessage) -> Send | None:
        """The message with its context, if it has one and `peer` understands it."""
        if isinstance(message, PeerAnswer) and (peer, message.rid) in self._to_answer:
            traceparent, span = self._to_answer.pop((peer, message.rid))
            span.end(self._at)
        elif isinstance(message, PeerQuestion) and message.rid in self._causes:
            span = self._begin(message, "client", self._causes[message.rid], peer=peer)
            traceparent = span.traceparent
            self._asked[traceparent] = self._at, span
            self.give_up(self._at - ANSWER_NANOS)
        else:
            return None
        return Send(peer, Traced(traceparent, message)) if self._spans.understood_by(peer) else None

    def give_up(self, before_ns: int) -> None:
        """Ends the spans of questions that were asked before this time."""
        while self._asked and next(iter(self._asked.values()))[0] < before_ns:
            self._asked.pop(next(iter(self._asked)))[1].end(self._at, NO_ANSWER)

    # The request for which the node acts -------------------------------------------------------------

    @contextmanager
    def _acting_for(self, cause: str) -> Iterator[None]:
        outer, self._cause, begun = self._cause, cause, len(self._effects)
        try:
            yield
        finally:
            self._cause = outer
            for effect in self._effects[begun:] if cause else ():
                if isinstance(effect, Persist):
                    self._stored_for.setdefault(effect.token, cause)

    def _remember(self, rid: int, cause: str) -> None:
        self._causes[rid] = cause
        if len(self._causes) > NUMBERS_MAX:
            del self._causes[next(iter(self._causes))]

    def next_rid(self) -> int:
        rid = super().next_rid()
        if self._cause:
            self._remember(rid, self._cause)
        return rid

    def _plan(self, c: RequestContext, event: FromClient) -> Procedure[Response] | Failed:
        planned = super()._plan(c, event)
        request = self._requests.get((event.client, event.request.id))
        cause = self._cause if request is None else request.traceparent  # a peer may have forwarded it
        if not cause or isinstance(planned, Failed):
            return planned
        return self._for(cause, planned)

    def _question(self, peer: str, question: Any) -> None:
        with self._acting_for(self._causes.get(question.rid, "")):
            super()._question(peer, question)

    def _forwarded(self, peer: str, question: Forward) -> None:
        with self._acting_for(self._causes.get(question.rid, "")):
            self.owner.handlers[Forward](peer, question)

    def run(self, procedure: Generator[Any, Any, T], timeout_nanos: int, then: Callable[[T], None]) -> None:
        if self._cause:
            procedure = self._for(self._cause, procedure)
        super().run(procedure, timeout_nanos, then)

    def after(self, nanos: int, act: Callable[[], None]) -> int:
        return super().after(nanos, partial(self._act_for, self._cause, act) if self._cause else act)

    def _act_for(self, cause: str, act: Callable[[], None]) -> None:
        with self._acting_for(cause):
            act()

    def _for(self, cause: str, procedure: Generator[Any, Any, T]) -> Procedure[T]:
        """The same procedure, which acts for `cause` wherever it is resumed."""
        value = None
        try:
            while True:
                with self._acting_for(cause):
                    try:
                        effect = procedure.send(value)
                    except StopIteration as end:
                        result: T = end.value
                        return result
                if isinstance(effect, All):
                    procedures = tuple([self._for(cause, each) for each in effect.procedures])
                    effect = All(procedures, effect.timeout_nanos)
                value = yield effect
        finally:
            procedure.close()


def _error(response: Response) -> str:
    return response.code if isinstance(response, Failed) and response.code != "mismatch" else ""
