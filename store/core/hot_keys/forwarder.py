"""Sends the changes of a contended key to its first owner that is alive, which combines those of all nodes.

Nodes that change one key at the same time outbid each other's ballots. So once this node has met such a
conflict, it forwards its changes of that key for as long as they keep coming. Any node may still propose any
change, so safety never depends on who the owner is.

Forwarding has a price: if the owner stops responding, the outcome of what it has been sent is unknown. That
is why other keys are not forwarded, and why an owner must have responded within the last half second. While
it has not, this node makes the changes itself. It never repeats a forwarded change, unless the owner has
reported that the change had no effect.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext, RequestContext
from stormcellar.store.core.journal import SMALL_BYTES, size_of
from stormcellar.store.core.messages import (
    READING_VERBS,
    Body,
    Cas,
    Delete,
    Failed,
    Forward,
    Forwarded,
    ForwardedOutcome,
    ForwardedWork,
    Increment,
    Put,
    Response,
    Transact,
)
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.procedure import Procedure, ask
from stormcellar.store.core.replica import ACCEPTOR

RECENT_NANOS: Final = 500 * MS
"""An owner only gets work if it has responded within this time."""
SILENCE_NANOS: Final = 1 * SECOND
"""An owner reports several times a second that it is still at work, so after this long it is away."""
AVOID_NANOS: Final = 5 * SECOND
"""How long an owner gets no work after it has failed to serve."""
DECLINED: Final = frozenset({"unavailable", "overloaded"})
"""The definite failures that may be the owner's own."""


class Contact(NamedTuple):
    session: int
    heard_at: int


class Forwarder:
    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._contacts: dict[str, Contact] = {}
        self._greeted: set[str] = set()
        self._avoided_until: dict[str, int] = {}

    def at_owner(self, c: RequestContext, body: Body, here: Procedure[Response]) -> Procedure[Response]:
        """The procedure for a client's request, which is `here` unless it changes a contended key. Large
        values stay here, because a slow link would make their owner seem silent."""
        if not (
            self._node.proposer.contended and isinstance(body, Put | Cas | Delete | Increment | Transact)
        ):
            return here
        key = _changed_key(body)
        if key is None or (owner := self.owner_of(key)) is None:
            return here
        if size_of(body) > SMALL_BYTES or self._node.journal.is_large(f"{ACCEPTOR}{key}"):
            return here

        def forwarded() -> Procedure[Response]:
            sometimes("a request went to the owner of a contended key", key)
            outcome = yield from self.forward(c, owner, body)
            if outcome is None:
                return (yield from here)
            assert not isinstance(outcome, bytes)
            return replace(outcome, id=c.request_id)

        return forwarded()

    def owner_of(self, key: str) -> str | None:
        """The other node that should make this node's next change of `key`, if any. Earlier releases cannot,
        and a cluster only has its id once none of them is left."""
        node = self._node
        if not (node.proposer.stays_contended(key) and node.identity.cluster_id):
            return None
        owner = next(filter(node.alive, node.placement.replicas(key)[0]), node.name)
        if owner == node.name or node.now < self._avoided_until.get(owner, 0):
            return None
        if owner in self._contacts and node.now - self._contacts[owner].heard_at < RECENT_NANOS:
            return owner
        if owner not in self._greeted:
            self._greeted.add(owner)
            node.begin(self._greet(owner))
        return None

    def forward(
        self, c: RequestContext, owner: str, work: ForwardedWork
    ) -> Procedure[ForwardedOutcome | None]:
        """Has `work` done by a node that `owner_of` has named. None: it was not done, and never will be.

        The owner gets a little less time than is left, so that its definite failure still arrives."""
        timeout_ms = (c.deadline - c.node.now) * 9 // 10 // MS
        if timeout_ms < 1:
            return None
        question = self._question(self._contacts[owner].session, timeout_ms, work)
        answer = yield from self._ask(owner, question)
        while answer is not None and answer.session == question.session and answer.outcome is None:
            answer = yield from self._ask(owner, question)
        outcome = None if answer is None else answer.outcome
        if outcome is None:
            sometimes("the owner of a forwarded change went away")
            self._avoided_until[owner] = c.node.now + AVOID_NANOS
            return Failed(
                c.request_id, "timeout", f"{owner}, which makes this key's changes, has not responded"
            )
        if isinstance(outcome, Failed) and outcome.code in DECLINED:
            sometimes("an owner declined a forwarded change")
            self._avoided_until[owner] = c.node.now + AVOID_NANOS
            return None
        return outcome

    def _greet(self, owner: str) -> Procedure[None]:
        yield from self._ask(owner, self._question(0, 1, None))
        self._greeted.discard(owner)

    def _question(self, session: int, timeout_ms: int, work: ForwardedWork | None) -> Forward:
        node = self._node
        return Forward(node.next_rid(), node.epoch, node.instance_id, session, timeout_ms, work)

    def _ask(self, owner: str, question: Forward) -> Procedure[Forwarded | None]:
        answer: Forwarded | None = yield from ask(owner, question, SILENCE_NANOS)
        if answer is not None:
            self._contacts[owner] = Contact(answer.session, self._node.now)
        return answer


def _changed_key(body: Put | Cas | Delete | Increment | Transact) -> str | None:
    """The key of a request that changes a single linearizable key."""
    if isinstance(body, Transact):
        keys = {access.key for access in body.accesses}
        only_reads = all(access.verb in READING_VERBS for access in body.accesses)
        return None if only_reads or len(keys) > 1 else keys.pop()
    is_linearizable = body.level == "linearizable" or (isinstance(body, Increment) and body.or_linearizable)
    return body.key if is_linearizable else None
