"""Admission of large requests while the node is short of memory.

For each read, a coordinator holds the answers of several replicas. Their size is known from the first one,
mostly the coordinator's own; `tasks.py` then reserves as much for each of the others.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.coordinator import LINEARIZABLE
from stormcellar.store.core.journal import SMALL_BYTES, Journal
from stormcellar.store.core.machine import FromClient
from stormcellar.store.core.messages import (
    RESERVED,
    Failed,
    Fetch,
    Get,
    Inspect,
    List,
    MultiGet,
    Obtain,
    PeerMessage,
    Pull,
    Query,
    Response,
    Scan,
    Watch,
)
from stormcellar.store.core.procedure import KeyLock, Procedure
from stormcellar.store.core.replica import ACCEPTOR, DATA

READS: Final = (Get, MultiGet, Scan, Inspect, Watch)
LARGE_READ_LOCKS: Final = tuple([f"{RESERVED}large/{number}" for number in range(4)])
"""Each large read holds one of these locks while memory is short."""
QUEUE_MAX: Final = 100
"""Large reads per lock, the holder included; any more would time out."""


def no_room(request_id: int) -> Failed:
    return Failed(request_id, "overloaded", "large requests in progress leave no room for this one")


def is_large(event: FromClient, journal: Journal) -> bool:
    """Whether the request, or this node's own record of its key, is above `SMALL_BYTES`. Requests for several
    keys count as large."""
    body = event.request.body
    if event.size > SMALL_BYTES or isinstance(body, MultiGet | Scan):
        return True
    key = getattr(body, "key", "")
    return journal.is_large((ACCEPTOR if getattr(body, "level", "") == LINEARIZABLE else DATA) + key)


def is_read_of_large(question: PeerMessage, journal: Journal) -> bool:
    """Whether `question` reads more than `SMALL_BYTES`, as far as that is known."""
    match question:
        case Query(key=key):
            return journal.is_large(ACCEPTOR + key)
        case Fetch(key=key):
            return journal.is_large(DATA + key)
        case List(contents=contents):
            return contents
        case Obtain() | Pull():
            return True
    return False


def admitted(
    c: RequestContext,
    event: FromClient,
    journal: Journal,
    queue_length: Callable[[str], int],
    procedure: Procedure[Response],
) -> Procedure[Response] | Failed:
    """The `procedure` of a request that comes while memory is short: as it is, behind a lock, or refused.
    `queue_length` counts the procedures that hold or await a lock."""
    if type(event.request.body) is Watch or not is_large(event, journal):  # a watch would keep its lock
        return procedure
    lock = min(LARGE_READ_LOCKS, key=queue_length)
    if not isinstance(event.request.body, READS) or queue_length(lock) >= QUEUE_MAX:
        return no_room(c.request_id)
    return _locked(c, lock, procedure)


def _locked(c: RequestContext, lock: str, read: Procedure[Response]) -> Procedure[Response]:
    yield KeyLock(lock)
    if c.late():
        return Failed(c.request_id, "overloaded", "timed out behind other large reads")
    return (yield from read)
