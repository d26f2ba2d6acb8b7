"""The coordinator of edits that a single replica makes (edits.py): selects the replica, requests the edit,
and sends the result to the other replicas.

An edit must not be made twice. A counter would count it twice, and a second copy of a sibling or an element
would bring it back after a client has removed the first. So once a replica may have made it, no other replica
and no other session is asked. Without an answer it ends as `timeout`, which is indefinite. The node's next
edit asks for a session first, which changes nothing, and so can turn to another replica.
"""

from __future__ import annotations

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.data.quorum import FALLOVER_NANOS, gather, pause, write
from stormcellar.store.core.journal import SMALL_BYTES, size_of
from stormcellar.store.core.messages import (
    AddRemove,
    DataRecord,
    Edit,
    Failed,
    Response,
    Session,
    Stale,
    Unable,
    Update,
    Updated,
)
from stormcellar.store.core.pages import allowance_nanos
from stormcellar.store.core.procedure import Answers, Ask, Group, Procedure

Sessions = dict[str, int]
"""The latest session of this node on each replica."""


def edit(
    c: RequestContext, sessions: Sessions, key: str, level: str, change: Edit, bytes_max: int
) -> Procedure[Response]:
    """A removal from a set removes the element as R replicas know it. So a read that saw the element comes
    before the removal if R + W > N."""
    seen: DataRecord | None = None
    if isinstance(change, AddRemove) and change.remove:
        gathered = yield from gather(c, key, level)
        if isinstance(gathered, Failed):
            return gathered
        seen = gathered.record
    question = Update(c.node.next_rid(), 0, key, change, 0, seen, bytes_max, c.since_ms)
    made = yield from _Attempt(c, sessions, question).make()
    if isinstance(made, Failed):
        return made
    replica, record = made
    return (yield from write(c, key, level, record, holder=replica))


class _Attempt:
    """One edit until a replica has made it: `question` is repeated with the present epoch and the replica's
    session. `maybe`: a replica may have made it without confirming."""

    def __init__(self, c: RequestContext, sessions: Sessions, question: Update) -> None:
        self._c = c
        self._sessions = sessions
        self._question = question
        self._maybe = False
        self._pinned: tuple[str, int] | None = None
        """The replica that may have made the edit, and the session."""
        self._tried: list[str] = []
        self._refusal: Unable | None = None

    def make(self) -> Procedure[tuple[str, DataRecord] | Failed]:
        """Returns the replica that made the edit, and its new record."""
        c = self._c
        attempt = 0
        while not c.late():
            replica = self._pinned[0] if self._pinned else self._next()
            if replica is None:
                if self._refusal is not None:
                    break
                self._tried.clear()
                continue
            session = self._pinned[1] if self._pinned else self._sessions.get(replica, 0)
            if session:
                self._pinned = replica, session
            timeout_nanos = 0 if self._pinned else self._fallover_nanos()
            question = replace(self._question, epoch=c.node.epoch, session=session)
            answers: Answers = yield Ask((Group((replica,), 1),), question, {}, timeout_nanos)
            answer = answers[0][1] if answers else None
            if type(answer) is Updated:
                return replica, answer.record
            ended = self._declined(replica, session, answer)
            if ended is not None:
                return ended
            if type(answer) is Stale:
                attempt += 1
                yield pause(attempt)
                if self._pinned and replica not in self._replicas():
                    break
        return self._failed()

    def _declined(self, replica: str, session: int, answer: object) -> Failed | None:
        """Handles every answer but success. Returns the failure if it is final."""
        match answer:
            case Session(session=given):
                self._sessions[replica] = given
                # With a new number, as a repeated message may have opened more than one session.
                self._question = replace(self._question, rid=self._c.node.next_rid())
                self._maybe = self._maybe or session != 0
                return self._failed() if session else None
            case Unable(code=code):
                self._refusal = answer
                self._pinned = None
                self._tried.append(replica)
                return self._failed() if code in ("bad-request", "too-large") else None
            case Stale():
                self._maybe = self._maybe or session != 0
            case _:
                self._maybe = self._maybe or session != 0
                self._tried.append(replica)
                # The next edit asks for a session first, and goes to another replica if that takes long.
                self._sessions.pop(replica, None)
        return None

    def _fallover_nanos(self) -> int:
        """The time until the next replica is tried. A large edit comes back with the record."""
        size = size_of(self._question)
        return FALLOVER_NANOS + (allowance_nanos(2 * size) if size > SMALL_BYTES else 0)

    def _next(self) -> str | None:
        """This node if it is a replica, then replicas that are believed alive."""
        node = self._c.node
        left = [peer for peer in self._replicas() if peer not in self._tried]
        return min(left, key=lambda peer: (peer != node.name, not node.alive(peer)), default=None)

    def _replicas(self) -> tuple[str, ...]:
        """The present replicas only: new ones of a change may not have all data yet."""
        return self._c.node.placement.replicas(self._question.key)[0]

    def _failed(self) -> Failed:
        request_id = self._c.request_id
        if self._maybe:
            sometimes("an edit ended with an unknown outcome")
            return Failed(request_id, "timeout", "the replica that was to make the change did not confirm it")
        if self._refusal is not None:
            return Failed(request_id, self._refusal.code, self._refusal.text)
        return Failed(request_id, "unavailable", "no replica answered in time that could make the change")
