"""When a linearizable key expires.

Time never hides a value by itself, because two nodes would disagree on the moment. A node that finds a key
overdue deletes it by an ordinary change, and only then reports it as absent. So no clock can bring a key
back.

A TTL counts from the latest that the cluster's time can be, and a key is overdue by the earliest, so doubt
about the time only ever makes a key live longer. docs/design/caspaxos.md#expiry has the argument.

Right clocks still differ a little, and a lease can be short by that difference, but only if the clock that
both majorities share has jumped ahead meanwhile. Otherwise that clock itself has measured the whole TTL. The
holder only relies on 90 % of the TTL to allow for this.

Wide bounds would make a lease too long, so a request that sets a TTL waits until they are at most 250 ms
apart, and asks all owners for their clocks meanwhile. A read waits in the same way if its key may be overdue.
Each of the two can be off by 250 ms, so no read finds a key more than half a second after its TTL, counted
from the response to the write.

In a slow network the bounds never get narrower than a round trip. So they may be wider by the time that the
request has waited, and that time is taken off *latest* again. The TTL then counts from the request's arrival,
which is still after it was sent.

If the bounds stay too wide until the deadline, the request fails with `unavailable`, and says how uncertain
the time is. That takes more wrong or unknown clocks than a majority leaves room for, such as one wrong clock
of three while another node has been down for long. Keys without a TTL work as usual then. A key with a TTL is
deleted as soon as the time is known again, because its end was computed while the time was known.

Two cases are not covered. If a majority of the clocks jumps, keys expire early or late by that much, although
fencing tokens stay in order. And if both clocks of a node run at a wrong rate, its bounds are off by what
they have gained or lost since the readings, which are a few seconds old.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NEVER, NodeContext, RequestContext
from stormcellar.store.core.gossip.clocks import PRECISE_NANOS, Bounds
from stormcellar.store.core.messages import Failed, Register
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.procedure import Procedure, Sleep

POLL_NANOS: Final = 5 * MS

T = TypeVar("T")


def expiry_ms(c: RequestContext, ttl_ms: int) -> int:
    """The `Register.expires_ms` for a lifetime; 0 is without an end. `c` comes from `when_time_is_known`."""
    if not ttl_ms:
        return 0
    assert c.ttl_offset is not None, "a TTL needs the cluster's time"
    return max((c.node.now + c.ttl_offset) // MS + 1 + ttl_ms, 1)


def has_expired(node: NodeContext, state: Register) -> bool:
    """Whether the key is certainly overdue."""
    return state.expires_ms > 0 and node.clocks.bounds().earliest >= state.expires_ms * MS


def may_have_expired(node: NodeContext, state: Register) -> bool:
    """Whether the key may be overdue by more than `PRECISE_NANOS`, or certainly is overdue."""
    if not state.expires_ms:
        return False
    earliest, latest = node.clocks.bounds()
    return max(earliest, latest - PRECISE_NANOS) >= state.expires_ms * MS


def written(node: NodeContext, state: Register, value: bytes | None, expires_ms: int = 0) -> Register:
    """The state after a write of `value`, which has a new revision."""
    return replace(state, value=value, revision=node.proposer.revision(), expires_ms=expires_ms)


def time_at_arrival(c: RequestContext) -> Procedure[int | Failed]:
    """Waits until the cluster's time is known. Returns a time that is not before the start of that wait, and
    at most `PRECISE_NANOS` after its end.

    The bounds may be wider by the time that the request has waited, because in a slow network they never get
    narrower than a round trip."""
    node, began = c.node, c.node.now
    while (bounds := node.clocks.bounds()).width > PRECISE_NANOS + node.now - began:
        if c.late():
            sometimes("a request failed because the time was not known")
            return Failed(c.request_id, "unavailable", _why_unknown(bounds))
        node.clocks.refresh()
        yield Sleep(POLL_NANOS)
    return bounds.latest - (node.now - began)


def _why_unknown(bounds: Bounds) -> str:
    if bounds.latest >= NEVER:
        return "a TTL needs the cluster's time, and too few nodes have reported their clocks"
    return (
        f"a TTL needs the cluster's time, which is uncertain by {bounds.width / SECOND:,.1f} s; "
        "correct the nodes' clocks, or start the nodes that are down"
    )


def when_time_is_known(
    c: RequestContext, begin: Callable[[RequestContext], Procedure[T]]
) -> Procedure[T | Failed]:
    """The result of the procedure that `begin` returns for a context in which TTLs can be set."""
    wall = yield from time_at_arrival(c)
    if isinstance(wall, Failed):
        return wall
    return (yield from begin(replace(c, ttl_offset=wall - c.node.now)))
