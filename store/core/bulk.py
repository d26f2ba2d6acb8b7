"""CASPaxos for many registers at once. Each register sees the ordinary protocol of caspaxos.py.

`kv load` sends hundreds of new keys in one request. The proposer prepares one ballot for all of them in one
message, and only acceptors without a state promise it. It counts the votes for each key separately, and
proposes the values of those that have a quorum, again in one message. So each register sees an ordinary round
of Paxos that begins with an absent key. A value is proposed only once, and `kv load` falls back on a single
write for each key that was not confirmed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.core.caspaxos import QuorumSource, owners, settle
from stormcellar.store.core.component import NEVER, NodeContext, RequestContext, no_layout
from stormcellar.store.core.data.expiry import expiry_ms, when_time_is_known
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.messages import (
    KEY_BYTES_MAX,
    RESERVED,
    VALUE_BYTES_MAX,
    AcceptMany,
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
    place = c.node.placement
    by_owners: dict[tuple[frozenset[str], ...], dict[str, NewKey]] = {}
    for item, lists in zip(items, place.replicas_of([item.key for item in items]), strict=True):
        by_owners.setdefault(tuple(map(frozenset, lists)), {})[item.key] = item
    created = yield from run_all([_create_at_owners(c, some) for some in by_owners.values()])
    keys = {key for some in created for key in some}
    return Created(c.request_id, tuple([item.key in keys for item in items]))


def _create_at_owners(c: RequestContext, items: dict[str, NewKey]) -> Procedure[list[str]]:
    """Proposes the values of keys that have the same owners, and returns those that are chosen. Each value is
    only proposed once, so it cannot be written twice."""
    node, keys = c.node, tuple(items)
    epoch, groups = owners(c, keys[0])()
    for _ in range(PREPARES):
        ballot = node.proposer.ballot()
        vacant = yield from _vote(c, groups, keys, PrepareMany(node.next_rid(), epoch, keys, ballot))
        if vacant:
            break
    else:
        return []
    sometimes("keys were created in bulk")
    recent, revision = ((node.name, node.next_rid()),), node.proposer.revision()
    states = [
        (key, Register(items[key].value, 1, recent, None, (), revision, expiry_ms(c, items[key].ttl_ms)))
        for key in vacant
    ]
    question = AcceptMany(node.next_rid(), epoch, tuple(states), ballot, node.proposer.ballot())
    return (yield from _vote(c, groups, vacant, question))


def _vote(
    c: RequestContext, groups: tuple[Group, ...], keys: Sequence[str], question: PrepareMany | AcceptMany
) -> Procedure[list[str]]:
    """Those of `keys` for which a quorum agrees. It also waits a while for the other replicas, because the
    slowest one would otherwise fall further behind with each request."""
    allowance = allowance_nanos(size_of(question))
    timeout_nanos = ATTEMPT_NANOS + allowance if type(question) is PrepareMany else 0
    answers = yield Ask(groups, question, timeout_nanos=timeout_nanos)
    if answers and all(c.node.alive(peer) for group in groups for peer in group.peers):
        answers += yield Linger(STRAGGLER_NANOS + allowance)
    votes: dict[str, tuple[bool, ...]] = {}
    for peer, answer in of_type(answers, Voted):
        c.node.proposer.observe(answer.promised)
        if len(answer.agrees) == len(keys):
            votes[peer] = answer.agrees
    lacking: set[str] = set()
    for peers, need in groups:
        of_group = [votes[peer] for peer in peers if peer in votes]
        lacking.update([key for key, *agrees in zip(keys, *of_group, strict=True) if sum(agrees) < need])
    return [key for key in keys if key not in lacking]
