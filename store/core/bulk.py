"""CASPaxos for many registers at once. Each register sees the ordinary protocol of caspaxos.py.

`kv load` sends hundreds of new keys in one request. The proposer prepares one ballot for all of them, in one
message to each owner, and only acceptors without a state promise it. It counts the votes for each key
separately, and proposes the values of those that have a quorum, again in one message to each owner. So each
register sees an ordinary round of Paxos that begins with an absent key. A value is proposed only once, and
`kv load` falls back on a single write for each key that was not confirmed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from itertools import compress
from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.core.caspaxos import QuorumSource, owners, settle
from stormcellar.store.core.component import NEVER, NodeContext, RequestContext, no_layout
from stormcellar.store.core.data.expiry import expiry_ms, when_time_is_known
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.messages import (
    KEY_BYTES_MAX,
    NO_BALLOT,
    RESERVED,
    VALUE_BYTES_MAX,
    AcceptMany,
    Ballot,
    Create,
    Created,
    Failed,
    NewKey,
    PrepareMany,
    Register,
    Response,
    Voted,
)
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import Lists, union
from stormcellar.store.core.pages import WINDOW_BYTES, allowance_nanos, pages
from stormcellar.store.core.procedure import Ask, Group, Linger, Procedure, of_type, run_all

CONCURRENT_REGISTERS: Final = 32
ATTEMPT_NANOS: Final = 1 * SECOND
"""The time for one round or one window, before the allowance for its bytes."""
STRAGGLER_NANOS: Final = 200 * MS
"""The time for the replicas beyond a majority, before the allowance for the bytes."""
PREPARES: Final = 3
CREATE_BYTES_MAX: Final = KEY_BYTES_MAX + VALUE_BYTES_MAX
"""The size of all keys and values of a `Create`."""


def settle_many(
    node: NodeContext,
    sizes: Mapping[str, int],
    quorums_of: Callable[[RequestContext, str], QuorumSource] = owners,
    deadline: int = NEVER,
) -> Procedure[list[str]]:
    """Settles the keys of `sizes`, which has the expected bytes of each, and returns those that are settled.
    It gives up when a whole window has failed, the layout has changed, or the caller's deadline has come."""
    epoch = node.epoch
    settled: list[str] = []
    for keys in pages(sizes, sizes.__getitem__, node.page(CONCURRENT_REGISTERS), WINDOW_BYTES):
        window_bytes = sum([sizes[key] for key in keys])
        timeout_nanos = ATTEMPT_NANOS + 2 * allowance_nanos(window_bytes)  # both rounds carry the values
        c = RequestContext(node, 0, min(deadline, node.now + timeout_nanos), uses_reserve=True)
        attempts = [settle(c, key, quorums_of(c, key), expected_bytes=window_bytes) for key in keys]
        states = yield from run_all(attempts, timeout_nanos)
        done = [key for key, state in zip(keys, states, strict=True) if isinstance(state, Register)]
        settled += done
        if not done or node.epoch != epoch:
            break
    return settled


def plan_create(c: RequestContext, body: Create) -> Procedure[Response] | Failed:
    """The procedure that serves a `Create`, or its refusal."""
    place = c.node.placement
    if not place.epoch:
        return no_layout(c.request_id)
    keys = {item.key for item in body.items}
    if len(keys) < len(body.items):  # one ballot would get two states
        return Failed(c.request_id, "bad-request", "each key may only be created once in a request")
    if sum([item.size for item in body.items]) > CREATE_BYTES_MAX:
        text = f"the keys and values of a request have at most {CREATE_BYTES_MAX} bytes together"
        return Failed(c.request_id, "bad-request", text)
    for key in keys:
        if key.startswith(RESERVED) or place.bucket(key).conflict == "stream":
            return Failed(
                c.request_id, "bad-request", f"{key!r:.100} is a stream, or a key of the store's own"
            )
    if any(item.ttl_ms for item in body.items):
        return when_time_is_known(c, partial(_create, items=body.items))
    return _create(c, body.items)


def _create(c: RequestContext, items: Sequence[NewKey]) -> Procedure[Response]:
    """Each value is only proposed once, so it cannot be written twice."""
    node, place = c.node, c.node.placement
    keys = [item.key for item in items]
    lists = dict(zip(keys, place.replicas_of(keys), strict=True))
    ballot, vacant = yield from _prepare(node, place.epoch, lists)
    created: set[str] = set()
    if vacant:
        sometimes("keys were created in bulk", *vacant)
        recent, revision = ((node.name, node.next_rid()),), node.proposer.revision()
        states = {
            item.key: Register(item.value, 1, recent, None, (), revision, expiry_ms(c, item.ttl_ms))
            for item in items
            if item.key in vacant
        }
        rid, promise = node.next_rid(), node.proposer.ballot()

        def accept(keys: tuple[str, ...]) -> AcceptMany:
            return AcceptMany(rid, place.epoch, tuple([(key, states[key]) for key in keys]), ballot, promise)

        created, _ = yield from _vote(node, {key: lists[key] for key in states}, accept)
    return Created(c.request_id, tuple([key in created for key in keys]))


def _prepare(node: NodeContext, epoch: int, lists: Mapping[str, Lists]) -> Procedure[tuple[Ballot, set[str]]]:
    """A ballot, and the keys without a state for which a quorum has promised it."""
    for _ in range(PREPARES):
        ballot = node.proposer.ballot()
        question = partial(PrepareMany, node.next_rid(), epoch, ballot=ballot)
        vacant, promised = yield from _vote(node, lists, question)
        if len(vacant) == len(lists) or (vacant and promised < ballot):
            break
    return ballot, vacant


def _vote(
    node: NodeContext,
    lists: Mapping[str, Lists],
    question_for: Callable[[tuple[str, ...]], PrepareMany | AcceptMany],
) -> Procedure[tuple[set[str], Ballot]]:
    """Sends each owner one question about all of its keys. Returns the keys for which a quorum agrees, and
    the highest promise that was in the way.

    It also waits a while for the other replicas, because the slowest one would otherwise fall further behind
    with each request."""
    keys_of = _keys_by_owner(lists)
    questions = {peer: question_for(tuple(keys)) for peer, keys in keys_of.items()}
    first, allowance = next(iter(questions.values())), allowance_nanos(max(map(size_of, questions.values())))
    distinct = dict.fromkeys(
        [tuple(sorted(peers)) for both in dict.fromkeys(lists.values()) for peers in both]
    )
    groups = tuple([Group(peers, len(peers) // 2 + 1) for peers in distinct])
    timeout_nanos = ATTEMPT_NANOS + allowance if type(first) is PrepareMany else 0
    answers = yield Ask(groups, first, questions, timeout_nanos)
    if answers and all(map(node.alive, questions)):
        answers += yield Linger(STRAGGLER_NANOS + allowance)
    agreed: dict[str, set[str]] = {peer: set() for peer in keys_of}
    promised = NO_BALLOT
    for peer, answer in of_type(answers, Voted):
        promised = max(promised, answer.promised)
        if len(answer.agrees) == len(keys_of[peer]):
            agreed[peer].update(compress(keys_of[peer], answer.agrees))
    node.proposer.observe(promised)

    def has_majority(key: str, peers: tuple[str, ...]) -> bool:
        return sum([key in agreed[peer] for peer in peers]) > len(peers) // 2

    return {key for key, both in lists.items() if all(has_majority(key, peers) for peers in both)}, promised


def _keys_by_owner(lists: Mapping[str, Lists]) -> dict[str, list[str]]:
    owners_of = cache(union)
    keys_of: dict[str, list[str]] = {}
    for key, both in lists.items():
        for peer in owners_of(both):
            keys_of.setdefault(peer, []).append(key)
    return keys_of
