"""A client of one node: concurrent requests over one connection, with answers matched by id.

There is no background task. One of the waiting callers reads the connection and keeps the time for all of
them, and passes that role on when its own answer has come. So a client needs no nursery, and a single
caller has no task switch.
"""

from __future__ import annotations

import math
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Final, Self

import trio

from stormcellar.dialing import Dial, dial
from stormcellar.store.client.errors import BadRequest, Lost, NotAdmitted, NotSent, StoreError
from stormcellar.store.client.operations import TIMEOUT_S, Operations
from stormcellar.store.client.routing import waits_s
from stormcellar.store.core.messages import (
    Admin,
    Body,
    Failed,
    HelloClient,
    Identified,
    Report,
    Request,
    Response,
    Status,
    coordinators_ms,
    needs_revisions,
)
from stormcellar.store.net.address import Address
from stormcellar.store.net.channel import Channel, Outbox
from stormcellar.store.net.security import PLAIN, AuthenticationError, Security
from stormcellar.store.net.wire import REFUSED, FrameDecoder, WireError, decode_response, frame, request_frame
from stormcellar.trace_context import traceparent

UNACKED_MAX_MS: Final = 10_000
"""TCP closes a connection after this time without acknowledgement. Its default backoff grows so long that a
node would seem unreachable for minutes after a partition."""

loading: Final = ContextVar("loading", default=False)
"""Whether the requests of this task are part of a `kv load`."""


class _Waiter:
    """A waiting caller. `wake` is set for its response, for an error, at its `deadline`, and to make it the
    reader."""

    __slots__ = ("body", "deadline", "is_abandoned", "response", "sent_at", "wake")

    def __init__(self, body: Body, timeout_s: float) -> None:
        self.body = body
        self.sent_at = trio.current_time()
        self.deadline = self.sent_at + timeout_s
        self.is_abandoned = False
        self.wake = trio.Event()
        self.response: Response | None = None


class Client(Operations):
    """A connection to one node; opened by `Client.open` or `connect`."""

    def __init__(self, channel: Channel, where: str) -> None:
        self._channel = channel
        self._where = where
        self._decoder = FrameDecoder()
        self._waiting: dict[int, _Waiter] = {}
        self._reading = False
        self._next_deadline = math.inf
        """No caller's deadline is before this time."""
        self._alarm = trio.CancelScope()
        """Interrupts the reader at `_next_deadline`."""
        self._last_id = REFUSED
        self.responses = 0
        """The number of responses so far."""
        self._over: StoreError | None = None
        self._knows_revisions = False

    @classmethod
    async def open(
        cls,
        host: str,
        port: int,
        cluster: str,
        timeout_s: float = TIMEOUT_S,
        security: Security = PLAIN,
        dial: Dial = dial,
    ) -> Self:
        """Raises `NotSent` without a connection within `timeout_s`."""
        where = f"node at {Address(host, port)}"
        hello = HelloClient(cluster)
        try:
            frame(hello)
        except WireError as error:
            raise BadRequest(str(error)) from None
        try:
            with trio.fail_after(timeout_s):
                sock = await dial(host, port)
                if hasattr(socket, "TCP_USER_TIMEOUT"):
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNACKED_MAX_MS)
                channel = await security.connect(sock, Outbox(), hello)
        except trio.TooSlowError:
            raise NotSent(f"{where} cannot be reached within {timeout_s:g} s") from None
        except OSError as error:
            raise NotSent(f"{where} cannot be reached: {error}") from None
        except (AuthenticationError, WireError) as error:
            raise NotAdmitted(f"{where}: authentication failed: {error}") from None
        return cls(channel, where)

    async def close(self) -> None:
        """Watches end, and other requests in progress raise `Lost`."""
        self.is_closed = True
        self._end(Lost(f"{self._where}: the connection was closed here"))

    async def request(
        self, body: Body, timeout_s: float = TIMEOUT_S, has_alternative: bool = False
    ) -> Response:
        if self.over:
            raise NotSent(str(self._over))
        return await self.exchange(body, timeout_s, has_alternative)

    async def exchange(self, body: Body, timeout_s: float, has_alternative: bool = False) -> Response:
        """As `request`, by a caller that has just looked at `over`, which takes a system call.
        `has_alternative`: see `Request`."""
        if not self._knows_revisions and needs_revisions(body):
            deadline = trio.current_time() + timeout_s
            if refused := await self._check_release(timeout_s):
                return refused
            timeout_s = max(deadline - trio.current_time(), 0.001)
        self._last_id = number = self._last_id + 1
        # Any node may report its status, because that is how an operator finds a stranger.
        cluster_id = None if type(body) is Status else self.known_cluster.id or 0
        try:
            # An invalid request would end the connection for all callers.
            timeout_ms = coordinators_ms(timeout_s)
            sent = request_frame(
                Request(
                    number, timeout_ms, body, traceparent.get(), has_alternative, loading.get(), cluster_id
                )
            )
        except WireError as error:
            raise BadRequest(str(error)) from None
        waiter = self._waiting[number] = _Waiter(body, timeout_s)
        if waiter.deadline < self._next_deadline:
            self._next_deadline = self._alarm.deadline = waiter.deadline
        try:
            is_first = not self._channel.outbox
            self._channel.outbox.push(sent)
            if is_first:  # it sends for all callers of this moment
                if len(self._waiting) > 1:
                    for _ in range(2):  # one for callers that were answered with this one, to ask again
                        await trio.lowlevel.cancel_shielded_checkpoint()
                self._send()
            await self._answered(waiter)
        finally:
            del self._waiting[number]
            if not self._reading:
                self._appoint_reader()
        if waiter.response is not None:
            return waiter.response
        if self._over is not None:
            raise type(self._over)(str(self._over))
        if waiter.is_abandoned:
            raise Lost(f"{self._where} did not answer, and is frozen or cut off from the other nodes")
        raise Lost(f"{self._where} did not answer within {timeout_s:g} s")

    async def _check_release(self, timeout_s: float) -> Failed | None:
        """A node of an earlier release closes the connection on a request that it cannot decode, which would
        leave the outcome of all requests in progress unknown. So such a node is refused beforehand."""
        try:
            report = await self.exchange(Status(), timeout_s)
        except Lost as error:
            raise NotSent(str(error)) from None
        if type(report) is Failed and report.code == "overloaded":
            return report
        if not isinstance(report, Report):
            raise NotSent(f"{self._where} did not report its status")
        if "watched_prefixes" not in report.status:
            missing = "revisions, watches, locks or a TTL at level linearizable"
            return Failed(
                0, "unavailable", f"{self._where} must be upgraded first, because it has no {missing}"
            )
        self._knows_revisions = True
        if self._over is not None:
            raise NotSent(str(self._over))
        return None

    def overdue_s(self) -> float:
        """How long the oldest request has been waiting for its response."""
        now = trio.current_time()
        return max(
            [now - waiter.sent_at - waits_s(waiter.body) for waiter in self._waiting.values()], default=0.0
        )

    def abandon(self, share: float) -> None:
        """Ends with `Lost` the requests that have used this `share` of their time. Those of operators
        continue, because they may take long and no other node can take their place."""
        now = trio.current_time()
        for waiter in self._waiting.values():
            is_due = now - waiter.sent_at >= share * (waiter.deadline - waiter.sent_at)
            if is_due and type(waiter.body) is not Admin:
                waiter.is_abandoned = True
                waiter.deadline = self._next_deadline = self._alarm.deadline = now

    @property
    def waiting(self) -> int:
        """The number of requests in progress."""
        return len(self._waiting)

    @property
    def over(self) -> bool:
        """Whether the connection has ended, for example because the node closed it."""
        if self._over is None and not self._waiting and self._channel.ended():
            self._end(Lost(f"{self._where}: the connection ended: {self._channel.broken}"))
        return self._over is not None

    def _may_recover(self, error: StoreError) -> bool:
        return self._over is None and super()._may_recover(error)

    def _unexpected(self, body: Body, response: Response) -> StoreError:
        return self._end(super()._unexpected(body, response))

    def _send(self) -> None:
        """Sends all requests. The node may accept no more data until it has sent its answers, so no caller
        waits for that."""
        if not self._channel.draining and not self._channel.flush():
            trio.lowlevel.spawn_system_task(self._channel.drain)

    async def _answered(self, waiter: _Waiter) -> None:
        """Waits until `waiter` has its response, its deadline has passed or the connection has ended."""
        while waiter.response is None and self._over is None and trio.current_time() < waiter.deadline:
            if self._reading:
                waiter.wake = trio.Event()
                await waiter.wake.wait()
            else:
                await self._read_until(waiter)

    async def _read_until(self, waiter: _Waiter) -> None:
        """Reads for all callers until `waiter` has its response or the connection has ended."""
        self._reading = True
        try:
            with trio.CancelScope(deadline=self._next_deadline) as self._alarm:
                while waiter.response is None and self._over is None:
                    self._decoder.feed(await self._channel.receive())
                    self._dispatch()
            if self._alarm.cancelled_caught:
                self._wake_late()
        finally:
            self._reading = False

    def _wake_late(self) -> None:
        """Wakes the callers whose time is up."""
        now = trio.current_time()
        for waiter in self._waiting.values():
            if waiter.deadline <= now:
                waiter.wake.set()
        self._next_deadline = min(
            [waiter.deadline for waiter in self._waiting.values() if waiter.deadline > now], default=math.inf
        )

    def _appoint_reader(self) -> None:
        for waiter in self._waiting.values():
            if waiter.response is None:
                waiter.wake.set()
                return

    def _dispatch(self) -> None:
        try:
            for payload in self._decoder:
                response = decode_response(payload)
                if isinstance(response, Identified):
                    if self.known_cluster.learn(response.cluster_id):
                        continue
                    self._end(Lost(f"{self._where} belongs to another cluster than the other nodes"))
                    return
                if response.id == REFUSED and isinstance(response, Failed) and not self.responses:
                    kind = NotSent if response.code == "overloaded" else NotAdmitted
                    self._end(kind(f"{self._where} refused the connection: {response.text}"))
                    return
                if not REFUSED < response.id <= self._last_id:
                    raise WireError(f"an answer to request {response.id}, which was not sent")
                self.responses += 1
                waiter = self._waiting.get(response.id)
                if waiter is not None:
                    waiter.response = response
                    waiter.wake.set()
        except WireError as error:
            self._end(Lost(f"{self._where} does not follow the protocol: {error}"))
        if self._channel.broken is not None:
            self._end(Lost(f"{self._where}: the connection ended: {self._channel.broken}"))

    def _end(self, error: StoreError) -> StoreError:
        """Closes the connection; all requests in progress end with `error`."""
        if self._over is None:
            self._over = error
            self._channel.close()
            for waiter in self._waiting.values():
                waiter.wake.set()
        return error


@asynccontextmanager
async def connect(
    host: str, port: int, cluster: str, timeout_s: float = TIMEOUT_S, security: Security = PLAIN
) -> AsyncIterator[Client]:
    """Opens a `Client` for the block."""
    client = await Client.open(host, port, cluster, timeout_s, security)
    try:
        yield client
    finally:
        await client.close()
