"""The contract between a node and its driver. The node does no I/O: it takes inputs and returns effects.

`Node.step(input, now, wall) -> list[Effect]`: `now` is monotonic time and `wall` the node's own wall clock,
both in nanoseconds. A driver feeds inputs and carries out the effects *in order*. Outside of the tests,
the drivers are `store/runtime.py` (trio, sockets, disk) and `harness/bundled_store/sim/` (virtual time).
Their obligations are:

- The first input is `Started`, once.
- `Send` may be lost, delayed, duplicated or reordered. `Reply` goes to the client that asked, or is dropped.
- The `sender` of a `FromPeer` is the `identity` that the other node had when it sent the message, or later.
- `Persist`s become durable in the order in which they were issued; `Persisted(token)` confirms all up to and
  including `token`. A crash may lose those that are not confirmed. The node itself holds back each message
  that depends on them, so "persist before send" is visible in the effects, and a test can crash in between.
- `SetTimer(token, at)` brings `TimerFired(token)` once, at or after `at` on the monotonic clock. The node
  sets only the next of its timers there (`timers.py`), so few are pending.
- After a crash a new node is made from the durable records, with a higher `boot` number.
- `DiskFull(True)` reports that the disk is full: the driver retries the writes that are not confirmed, in
  order, until there is space (`DiskFull(False)`). With `has_reserve`, writes still become durable, but the
  node should only make those that `reserve.py` admits.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Protocol

from msgspec import Struct

from stormcellar.store.core.messages import Identity, PeerMessage, Record, Request, Response


class Started(Struct, frozen=True, gc=False):
    """The node may send messages and set timers from now on."""


class FromPeer(Struct, frozen=True, gc=False):
    """`busy`: so much is queued for the peer that a large answer would be lost. Without a `sender`, the
    message is not checked."""

    peer: str
    message: PeerMessage
    busy: bool = False
    sender: Identity | None = None


class Introduced(Struct, frozen=True, gc=False):
    """A peer has connected, or has shown a new identity. A driver without connections may leave this out."""

    peer: str
    sender: Identity


class FromClient(Struct, frozen=True, gc=False):
    """`client` is the driver's number for the connection, not negative and never used again. `size`: the
    request's bytes, if they count towards the memory limit."""

    client: int
    request: Request
    size: int = 0


class ClientGone(Struct, frozen=True, gc=False):
    """The connection is closed: its requests may be abandoned."""

    client: int


class TimerFired(Struct, frozen=True, gc=False):
    token: int


class Persisted(Struct, frozen=True, gc=False):
    token: int


class DiskFull(Struct, frozen=True, gc=False):
    full: bool
    has_reserve: bool = False


Input = Started | FromPeer | Introduced | FromClient | ClientGone | TimerFired | Persisted | DiskFull


class Send(Struct, frozen=True, gc=False):
    """To another node, never to itself. The driver has its address from `Meet`; if not, the message is
    lost."""

    peer: str
    message: PeerMessage


class SendTo(Struct, frozen=True, gc=False):
    """To the node that listens at `address`; the sender need not know its name."""

    address: str
    message: PeerMessage


class Meet(Struct, frozen=True, gc=False):
    """From now on `peer` has this address (HOST:PORT); empty: it is gone for good."""

    peer: str
    address: str


class Refuse(Struct, frozen=True, gc=False):
    """Close all connections of the node that calls itself `peer` and listens at `address`, with the reason
    `text`."""

    peer: str
    address: str
    text: str


class Reply(Struct, frozen=True, gc=False):
    client: int
    response: Response


class SetTimer(Struct, frozen=True, gc=False):
    token: int
    at: int


class Persist(Struct, frozen=True, gc=False):
    """Store `record` under `key` (a storage key: family prefix and user's key), replacing any other; None
    removes it."""

    token: int
    key: str
    record: Record | None


class Happened(Struct, frozen=True, gc=False):
    """An event for logs and counters; `fields` are JSON values."""

    kind: str
    fields: dict[str, Any]


Effect = Send | SendTo | Meet | Refuse | Reply | SetTimer | Persist | Happened


class DamagedRecord(Exception):
    """The record under `key` fails its checksum or cannot be decoded."""

    def __init__(self, key: str) -> None:
        super().__init__(f"the record under {key!r} is damaged")
        self.key = key


class WrongDirectory(Exception):
    """The records do not fit the node's configuration. The message completes "The data directory ..."."""


ROW_BYTES_MAX: Final = 2 << 10


class Records(Protocol):
    """Synchronous reads of the node's storage. Writes that are not confirmed may be missing."""

    def get(self, key: str) -> Record | None:
        """Raises `DamagedRecord`."""
        ...

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        """The first `limit` storage keys, in order of their UTF-8 bytes, that begin with `prefix` and are
        greater than `after`."""
        ...

    def rows(self, keys: Sequence[str]) -> list[bytes | None]:
        """The encoded record under each key; None if there is none. A record that is damaged or has more than
        about `ROW_BYTES_MAX` is not read, and has no bytes."""
        ...
