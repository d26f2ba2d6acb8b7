"""The sockets of the port. Each connection has a task, which runs its commands one after the other.

Clients repeat the commands of a connection that breaks. So one is only closed while it is idle, if it
violates the protocol, or if it holds much memory without advancing.
"""

from __future__ import annotations

import logging
import socket
import ssl
from typing import Final

import trio

from stormcellar.store.logs import event
from stormcellar.store.net.channel import Channel, Outbox
from stormcellar.store.net.handshake import OPENING_BYTES_MAX, AuthenticationError
from stormcellar.store.net.server import CONNECTIONS_MAX, HELLO_TIMEOUT_S, SHARE_BYTES, TURN_FRAMES, accept
from stormcellar.store.net.tls import NEEDS_TLS, TlsChannel
from stormcellar.store.resp.commands import respond
from stormcellar.store.resp.connection import Connection, Port
from stormcellar.store.resp.errors import Refused
from stormcellar.store.resp.greeting import NO_LOGIN
from stormcellar.store.resp.memory import OBJECT_BYTES, Share
from stormcellar.store.resp.wire import Parser, ProtocolError, Reply, encode

STALL_S: Final = 30.0
"""How long a client may hold more than its share of memory without sending or reading."""
TOO_MANY: Final = b"-ERR max number of clients reached\r\n"
NO_TLS: Final = f"-ERR {NEEDS_TLS}\r\n".encode()

_log = logging.getLogger(__name__)


class RespServer:
    """Serves `port` on `listener`. With `tls`, each client needs a certificate of the cluster."""

    def __init__(self, listener: socket.socket, port: Port, tls: ssl.SSLContext | None = None) -> None:
        self._listener = listener
        self._port = port
        self._tls = tls
        self._idle: dict[Channel, None] = {}
        """The connections that lose nothing if they are closed, the longest wait first."""
        self.connections = 0

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                sock = await accept(self._listener)
                if self.connections < CONNECTIONS_MAX or self._close_idle():
                    self.connections += 1
                    nursery.start_soon(self._serve, sock)
                else:
                    refused = Channel(sock, Outbox(), TOO_MANY)
                    refused.flush()
                    refused.close()

    def _close_idle(self) -> bool:
        longest = next(iter(self._idle), None)
        if longest is not None:
            del self._idle[longest]
            longest.close()
        return longest is not None

    async def _serve(self, sock: socket.socket) -> None:
        if self._tls is None:
            channel = Channel(sock, Outbox())
        else:
            channel = TlsChannel(sock, Outbox(), self._tls, is_server=True, to_plain_client=NO_TLS)
        try:
            if isinstance(channel, TlsChannel):
                with trio.fail_after(HELLO_TIMEOUT_S):
                    await channel.shake_hands(b"")
                    await channel.drain()
            await _Conversation(channel, Connection(self._port), self._idle).run()
        except (AuthenticationError, trio.TooSlowError) as error:
            event(
                _log, logging.WARNING, "connection-refused", reason=str(error) or "no TLS handshake in time"
            )
        finally:
            self.connections -= 1
            channel.close()


class _Conversation:
    """Many clients send a whole pipeline before they read, so responses are sent in the background."""

    def __init__(self, channel: Channel, connection: Connection, idle: dict[Channel, None]) -> None:
        self._channel = channel
        self._connection = connection
        self._idle = idle
        self._parser = Parser(self._reserve)
        self._unsent = Share(connection.port.memory, "unread responses")
        self._is_draining = False

    async def run(self) -> None:
        try:
            async with trio.open_nursery() as self._nursery:
                try:
                    while not self._connection.has_quit and (data := await self._receive()):
                        self._parser.feed(data)
                        await self._respond_to_all()
                except ProtocolError as error:
                    self._send(error)
        finally:
            for share in (self._connection.arguments, self._connection.results, self._unsent):
                share.resize(0)

    def _reserve(self, size: int) -> None:
        if not self._connection.is_logged_in and self._connection.arguments.held + size > OPENING_BYTES_MAX:
            raise Refused(NO_LOGIN)
        self._connection.arguments.take(size)

    async def _receive(self) -> bytes:
        connection, channel = self._connection, self._channel
        if connection.arguments.held > SHARE_BYTES:
            with trio.move_on_after(STALL_S):
                return await channel.receive()
            return b""
        is_busy = connection.arguments.held or connection.queue or connection.watched or self._is_draining
        if not (is_busy and connection.is_logged_in):
            self._idle[channel] = None
        try:
            return await channel.receive()
        finally:
            self._idle.pop(channel, None)

    async def _respond_to_all(self) -> None:
        connection, memory = self._connection, self._connection.port.memory
        connection.backend.is_stalled = False
        count = 0
        while not (connection.has_quit or self._channel.broken) and (request := self._parser.next()):
            self._send(await respond(connection, request))
            connection.release_memory()
            count += 1
            if self._unsent.held > SHARE_BYTES and memory.used > memory.bytes_max // 2:
                await self._channel.drain()
            elif count % TURN_FRAMES == 0:
                await trio.lowlevel.checkpoint()

    def _send(self, reply: Reply) -> None:
        channel = self._channel
        channel.outbox.push(encode(reply, self._connection.protocol))
        if not self._is_draining and not channel.flush():
            self._is_draining = True
            self._nursery.start_soon(self._drain)
        if self._is_draining:
            self._unsent.resize(channel.unsent_bytes + OBJECT_BYTES * len(channel.outbox))

    async def _drain(self) -> None:
        channel = self._channel
        while not channel.flush():
            before = channel.unsent_bytes
            with trio.move_on_after(STALL_S) as waiting:
                await channel.drain()
            if waiting.cancelled_caught and channel.unsent_bytes == before:
                channel.close()
        self._is_draining = False
        self._unsent.resize(0)
