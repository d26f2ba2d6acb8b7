"""The HTTP/1.1 server of a node (h11 on trio), with a limit for everything that clients can make grow.

store/web/routes.py has the requests. Left out on purpose: HTTP/2, compression, files, and any rewriting of
requests. A malformed request is refused, and its connection closed.
"""

from __future__ import annotations

import hmac
import logging
import re
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from email.utils import formatdate
from http import HTTPStatus
from typing import Final

import h11
import trio

from stormcellar.loopback import is_loopback
from stormcellar.store.client.jsonform import failure_json
from stormcellar.store.client.loops import in_background
from stormcellar.store.core.messages import VALUE_BYTES_MAX
from stormcellar.store.net.budgets import slowest
from stormcellar.store.web.messages import HttpReply, HttpRequest, Refusal, json_reply
from stormcellar.store.web.routes import Routes, split_path
from stormcellar.trace_context import HEADER, known_part, traceparent

CONNECTIONS_MAX: Final = 256
"""A further connection replaces a slow one, or else the one that has waited longest for a request."""
WAITING_MAX: Final = 256
"""Requests with `wait_ms` have a limit of their own, so that they cannot keep out the renewal of a lock."""
PROBES_MAX: Final = 32
"""Connections above the limit, accepted when none is idle. They serve only `PROBES`."""
PROBES: Final = ("/healthz", "/metrics", "/status")
HEAD_BYTES_MAX: Final = 16 << 10
"""For a request's target and headers."""
BODY_BYTES_MAX: Final = VALUE_BYTES_MAX
CHECKS_CHUNKS: Final = not vars(h11)["__version__"].startswith(("0.14", "0.15"))
"""The older versions skip the end of a chunk unread, so they may see another request than a proxy does. We
allow them because a project that installs Stormcellar for its tests may be bound to one."""
IDLE_S: Final = 60.0
"""A connection without a request for this time is closed."""
READ_S: Final = 30.0
"""The timeout for receiving a request, and for sending its reply."""
RECEIVE_BYTES: Final = 64 << 10
SHARE_BYTES: Final = 32 << 10
"""Smaller bodies of requests and replies are never refused for lack of memory."""
KEEPALIVE: Final = {"TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""With these options, TCP finds out within 25 seconds that a client has vanished without closing."""
REPLY_START: Final = b"HTTP/1.1 "
RESET_S: Final = 0.02
"""How often a connection is checked for a reset after the client has stopped sending."""

URL: Final = re.compile(rb"(?i:https?)://([^/?]*)(.*)")
"""The target of a request from a client of a proxy (RFC 9112, section 3.2). Others begin with the path."""

_log = logging.getLogger(__name__)


class HttpServer:
    """Serves `routes` on `listener`; never returns.

    With a `token`, every request but /healthz must contain it ("Authorization: Bearer TOKEN"); with `tls`,
    the context authenticates clients. Without both, on loopback, requests with a Host other than loopback are
    refused, so that no web page can reach the node by DNS rebinding. The bodies of requests take up
    `bytes_max` at most, and replies are refused once both together do.
    """

    def __init__(
        self,
        listener: socket.socket,
        routes: Routes,
        token: str | None = None,
        tls: ssl.SSLContext | None = None,
        bytes_max: int = 32 << 20,
    ) -> None:
        self._listener = listener
        self._routes = routes
        self._token = token
        self._tls = tls
        self._loopback_only = tls is None and is_loopback(listener.getsockname()[0])
        self._connections = _Connections(bytes_max)

    async def run(self) -> None:
        self._listener.setblocking(False)
        own = self._listener.dup()  # trio closes it, and the process may need the port again
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(own))
        await trio.serve_listeners(self._accepted, [listener])

    async def _accepted(self, stream: trio.SocketStream) -> None:
        count = len(self._connections.open) - self._connections.waiting
        is_full = count >= CONNECTIONS_MAX and not self._connections.make_room()
        if is_full and count >= CONNECTIONS_MAX + PROBES_MAX:
            await trio.aclose_forcefully(stream)
            return
        self._connections.open.add(stream)
        try:
            secured: trio.abc.Stream = stream
            if self._tls is not None:
                secured = trio.SSLStream(stream, self._tls, server_side=True, https_compatible=True)
            await self._serve(_HttpConnection(secured, self._connections, stream, probes_only=is_full))
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            _log.debug("an HTTP connection broke: %s", error)
        finally:
            self._connections.open.remove(stream)
            self._connections.release(stream)
            with trio.CancelScope(shield=True):
                await trio.aclose_forcefully(stream)

    async def _serve(self, talk: _HttpConnection) -> None:
        """Handles one request after the other."""
        while True:
            try:
                request = await talk.received()
                if request is None:
                    return
                self._check_client(request)
                traceparent.set(known_part(request.headers.get(HEADER, "")))
                reply = await self._reply(talk, request)
                if reply is None:
                    return
            except Refusal as refusal:
                reply = refusal.reply
            except h11.RemoteProtocolError as error:
                reply = Refusal(error.error_status_hint, f"this is not HTTP: {error}").reply
            if not await talk.answered(reply):
                return

    async def _reply(self, talk: _HttpConnection, request: HttpRequest) -> HttpReply | None:
        """None if the client has left a wait, or its request for a lock. Other requests are carried out even
        if nobody reads the reply."""
        waits = request.may_wait
        if not (waits or (request.method, split_path(request.path)[0]) == ("POST", "/locks/")):
            return await self._routes.reply(request)
        if waits and self._connections.waiting >= WAITING_MAX:
            raise overloaded(f"{WAITING_MAX} HTTP requests are waiting at this node; try another one")
        self._connections.waiting += waits
        try:
            return await talk.unless_gone(lambda: self._routes.reply(request))
        finally:
            self._connections.waiting -= waits

    def _check_client(self, request: HttpRequest) -> None:
        """Raises `Refusal` if the client may not send this request."""
        if self._token is not None:
            scheme, _, given = request.headers.get("authorization", "").partition(" ")
            is_known = hmac.compare_digest(given.strip().encode(), self._token.encode())
            if split_path(request.path)[0] != "/healthz" and not (is_known and scheme.lower() == "bearer"):
                text = "this needs the header 'Authorization: Bearer TOKEN'"
                raise Refusal(401, text, (("WWW-Authenticate", "Bearer"),))
        elif self._loopback_only and not is_local(request.headers.get("host", "localhost")):
            raise Refusal(421, "this node accepts requests to a loopback address only, such as 127.0.0.1")


def overloaded(text: str = "other requests and replies use all memory") -> Refusal:
    return Refusal(503, text, (("Retry-After", "1"),), "overloaded")


def _without_results() -> HttpReply:
    """`overloaded` would claim that nothing has happened."""
    text = "the transaction has taken effect, but other replies leave no memory for what it has read"
    return json_reply(504, failure_json("timeout", text, False))


def is_local(host: str) -> bool:
    """Whether a Host header (with or without a port) is a loopback address."""
    name = host.rpartition(":")[0] if ":" in host.rpartition("]")[2] else host
    return is_loopback(name.removeprefix("[").removesuffix("]").lower())


class _Bodies:
    """The memory for the bodies that are in progress in one direction."""

    def __init__(self, bytes_max: int) -> None:
        self.sizes: dict[trio.SocketStream, int] = {}
        self._bytes_max = bytes_max

    def has_room(self, stream: trio.SocketStream, size: int, other_bytes: int = 0) -> bool:
        """Reserves memory for the whole body of `stream`; false if it does not fit beside `other_bytes`."""
        self.sizes.pop(stream, None)
        if size > SHARE_BYTES and sum(self.sizes.values()) + other_bytes + size > self._bytes_max:
            return False
        self.sizes[stream] = size
        return True


class _Connections:
    """`idle`: the scopes of connections without a request, the longest wait first. `waiting`: the number of
    requests with `wait_ms`. Replies give way to requests for memory, but not the other way round, so that
    unread replies cannot keep out a large write."""

    def __init__(self, bytes_max: int) -> None:
        self.open: set[trio.SocketStream] = set()
        self.idle: dict[trio.CancelScope, None] = {}
        self.waiting = 0
        self.requests, self.replies = _Bodies(bytes_max), _Bodies(bytes_max)
        self._awaited: dict[trio.CancelScope, float] = {}

    def has_room_for_reply(self, stream: trio.SocketStream, size: int) -> bool:
        return self.replies.has_room(stream, size, sum(self.requests.sizes.values()))

    def release(self, stream: trio.SocketStream) -> None:
        self.requests.sizes.pop(stream, None)
        self.replies.sizes.pop(stream, None)

    @contextmanager
    def awaiting_client(self) -> Iterator[trio.CancelScope]:
        """A scope for receiving a body or sending a reply, which is cancelled if the client is too slow."""
        with trio.move_on_after(READ_S) as scope:
            self._awaited[scope] = trio.current_time()
            try:
                yield scope
            finally:
                self._awaited.pop(scope, None)

    def make_room(self) -> bool:
        """Closes a slow connection, or the one that has waited longest for a request; false if it cannot."""
        if (slow := slowest(self._awaited, CONNECTIONS_MAX)) is not None:
            del self._awaited[slow]
            slow.cancel()
            return True
        if not self.idle:
            return False
        longest = next(iter(self.idle))
        del self.idle[longest]
        longest.cancel()
        return True


class _HttpConnection:
    """The HTTP state of the connection `accepted`. `stream` may be TLS on top of it."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        connections: _Connections,
        accepted: trio.SocketStream,
        probes_only: bool,
    ) -> None:
        self._stream = stream
        self._connections = connections
        self._accepted = accepted
        self._probes_only = probes_only
        self._is_probe = False
        self._may_have_changed = False
        """Whether the request is a transaction, the only change that can have a large reply."""
        self._h11 = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._method = b""
        self._sent_early = 0
        """How many bytes of the next reply the client already has."""

    async def received(self) -> HttpRequest | None:
        """The next complete request; None at the end. Raises `Refusal` or h11's errors."""
        self._method = b""
        head: object = None
        with trio.move_on_after(IDLE_S) as waiting:
            self._connections.idle[waiting] = None
            try:
                head = await self._next_event()
            finally:
                self._connections.idle.pop(waiting, None)
        if not isinstance(head, h11.Request):
            return None
        self._method = head.method
        url = URL.fullmatch(head.target)
        path, _, query = (url[2] if url else head.target).partition(b"?")
        self._check_head(head, path)
        with self._connections.awaiting_client() as reading:
            body = await self._body(head)
        if reading.cancelled_caught:
            raise Refusal(
                408, f"the request was not complete within {READ_S:g} s, or its connection was needed"
            )
        headers = {name.decode("ascii"): value.decode("latin-1") for name, value in head.headers}
        if url:
            headers["host"] = url[1].decode("ascii")
        return HttpRequest(head.method.decode("ascii"), path, query, headers, body)

    def _check_head(self, head: h11.Request, path: bytes) -> None:
        """Raises `Refusal`. h11 limits only heads that arrive in pieces."""
        size = len(head.target) + sum([len(name) + len(value) for name, value in head.headers])
        if size > HEAD_BYTES_MAX:
            raise Refusal(431, f"target and headers have at most {HEAD_BYTES_MAX} bytes, not {size}")
        route = split_path(path)[0]
        self._is_probe, self._may_have_changed = route in PROBES, route == "/txn"
        if self._probes_only and not self._is_probe:
            raise overloaded(f"this node has {CONNECTIONS_MAX} HTTP connections")

    async def unless_gone(self, reply: Callable[[], Awaitable[HttpReply]]) -> HttpReply | None:
        """The result of `reply`, which is cancelled when the client goes away."""

        async def cancel_when_gone() -> None:
            with suppress(OSError, trio.BrokenResourceError):
                await self._until_gone()
            replying.cancel()

        result = None
        with trio.CancelScope() as replying:
            async with in_background(cancel_when_gone):
                result = await reply()
        return result

    async def _until_gone(self) -> None:
        """The end of the input is not enough, because some clients close their half of the connection and
        then read the reply. They can only be told apart by sending something, which a closed socket responds
        to with a reset. So the bytes with which every reply begins are sent early."""
        self._accepted.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in KEEPALIVE.items():
            if hasattr(socket, name):
                self._accepted.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        while not self._h11.trailing_data[1] and len(self._h11.trailing_data[0]) < HEAD_BYTES_MAX:
            await self._receive()
        with trio.move_on_after(READ_S) as sending:
            sending.shield = True
            await self._stream.send_all(REPLY_START)
            self._sent_early = len(REPLY_START)
        while self._sent_early and not self._accepted.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):  # noqa: ASYNC110
            await trio.sleep(RESET_S)

    async def answered(self, reply: HttpReply) -> bool:
        """Sends the reply; returns whether another request may follow."""
        if self._h11.our_state not in (h11.IDLE, h11.SEND_RESPONSE):
            return False
        self._connections.release(self._accepted)
        if not self._is_probe and not self._connections.has_room_for_reply(self._accepted, len(reply.body)):
            reply = _without_results() if self._may_have_changed else overloaded().reply
        with self._connections.awaiting_client() as taking:
            await self._stream.send_all(self._encoded(reply)[self._sent_early :])
        self._sent_early = 0
        self._connections.release(self._accepted)
        states = {self._h11.our_state, self._h11.their_state}
        if taking.cancelled_caught or states != {h11.DONE}:
            return False
        self._h11.start_next_cycle()
        return True

    async def _body(self, head: h11.Request) -> bytes:
        length = dict(head.headers).get(b"content-length", b"0")
        if len(length) > 12 or int(length) > BODY_BYTES_MAX:
            raise Refusal(413, f"a body has at most {BODY_BYTES_MAX} bytes")
        if self._h11.they_are_waiting_for_100_continue:
            go_on = h11.InformationalResponse(status_code=100, headers=[])
            await self._stream.send_all(self._h11.send(go_on) or b"")
        body = bytearray()
        size, refused = 0, False
        while isinstance(event := await self._next_event(), h11.Data):
            size += len(event.data)
            if size > BODY_BYTES_MAX:
                raise Refusal(413, f"a body has at most {BODY_BYTES_MAX} bytes")
            refused = refused or not self._connections.requests.has_room(self._accepted, size)
            if refused:  # clients read the refusal only after they have sent everything
                body.clear()
            else:
                body += event.data
        if refused:
            raise overloaded()
        if not CHECKS_CHUNKS and b"transfer-encoding" in dict(head.headers):
            raise Refusal(400, "this node only takes chunks with h11 0.16 or later; send a Content-Length")
        return bytes(body)

    async def _next_event(self) -> object:
        while (event := self._h11.next_event()) is h11.NEED_DATA:
            await self._receive()
        return event

    async def _receive(self) -> None:
        data = bytes(await self._stream.receive_some(RECEIVE_BYTES))
        if self._h11.their_state in (h11.IDLE, h11.DONE) and b"\n" not in self._h11.trailing_data[0]:
            line, end, rest = data.partition(b"\n")
            data = _ascii(line) + end + rest
        self._h11.receive_data(data)

    def _encoded(self, reply: HttpReply) -> bytes:
        headers = [("Date", formatdate(usegmt=True)), *reply.headers]
        if reply.status != 204:
            headers += [("Content-Type", reply.content_type), ("Content-Length", str(len(reply.body)))]
        if self._h11.their_state in (h11.IDLE, h11.SEND_BODY, h11.ERROR):
            headers.append(("Connection", "close"))
        reason = HTTPStatus(reply.status).phrase.encode()
        events: list[h11.Event] = [h11.Response(status_code=reply.status, headers=headers, reason=reason)]
        if self._method != b"HEAD" and reply.body:
            events.append(h11.Data(data=reply.body))
        events.append(h11.EndOfMessage())
        return b"".join([self._h11.send(event) or b"" for event in events])


def _ascii(line: bytes) -> bytes:
    """Encodes the other bytes of a request line as in a URL; curl sends them as they were typed."""
    return re.sub(rb"[\x80-\xff]", lambda char: b"%%%02X" % char[0][0], line)
