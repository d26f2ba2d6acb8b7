"""Mutual TLS. Both sides have a certificate of the cluster's authority, with the role and name of a node or
client.

The name is a URI in the certificate: urn:stormcellar:node:NAME or urn:stormcellar:client:NAME. Host names are
not checked, so nodes may move. A node's certificate also works for a client. TLS 1.3 only. Left out:
revocation (make a new authority).

TLS runs in memory beside the socket, so that ordinary code can send, as in channel.py.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from stormcellar.store.core.messages import Failed, HelloClient, HelloPeer
from stormcellar.store.net.channel import RECEIVE_BYTES, Channel, Outbox
from stormcellar.store.net.handshake import (
    CLOSED,
    TLS_FIRST_BYTE,
    Arrival,
    AuthenticationError,
    Handshake,
    Security,
    SecurityError,
    check_hello,
    private_file,
    readable,
)
from stormcellar.store.net.wire import REFUSED, frame

URN: Final = "urn:stormcellar:"
WELCOME: Final = b"+"
"""A node sends this after it has accepted the client's certificate. Without it, the client would learn of a
refusal only after its first request."""
NEEDS_TLS: Final = "this node requires TLS and a certificate of its cluster"
_PLAIN_REFUSAL: Final = frame(Failed(REFUSED, "bad-request", NEEDS_TLS))
ROLES: Final = ("node", "client")


class Identity(NamedTuple):
    role: str
    name: str

    def __str__(self) -> str:
        return f"{self.role} {self.name!r}"


class TlsChannel(Channel):
    """A channel with TLS records. `outbox` is sent only after `shake_hands`. A server sends `to_plain_client`
    to a client without TLS."""

    def __init__(
        self,
        sock: socket.socket,
        outbox: Outbox,
        context: ssl.SSLContext,
        is_server: bool,
        to_plain_client: bytes = _PLAIN_REFUSAL,
    ) -> None:
        super().__init__(sock, outbox)
        self._to_plain_client = to_plain_client
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)
        self._greeted = False
        self._secured = False
        self._deciphered = b""

    async def shake_hands(self, first: bytes) -> Identity:
        """Sends `first`; returns the identity of the peer. Raises `AuthenticationError`."""
        while not self._secured:
            try:
                self._tls.do_handshake()
                self._secured = True
                self._tls.write(first)
            except ssl.SSLWantReadError:
                await self.drain()
                self._incoming.write(await self._raw())
            except ssl.SSLError as error:
                await self.drain()  # sends the alert with the reason
                raise AuthenticationError(_reason(error)) from None
        return _identity(self._tls.getpeercert() or {})

    async def welcomed(self) -> None:
        """Waits until the peer has accepted this side's certificate."""
        data = await self.receive()
        if not data.startswith(WELCOME):
            raise AuthenticationError(self.broken or "it does not follow the protocol")
        self._deciphered = data[len(WELCOME) :]

    async def receive(self) -> bytes:
        while True:
            self._decipher()
            if self._deciphered:
                data, self._deciphered = self._deciphered, b""
                return data
            received = await super().receive()
            if not received:
                return b""
            self._incoming.write(received)

    def receive_now(self) -> bytes:
        """Leaves everything to `receive`, which also handles invalid TLS."""
        return b""

    def receive_arrived(self) -> bytes:
        while not self._deciphered and (received := super().receive_now()):
            self._incoming.write(received)
            self._decipher()
        data, self._deciphered = self._deciphered, b""
        return data

    def ended(self) -> bool:
        while self.broken is None and len(self._deciphered) < RECEIVE_BYTES:
            try:
                data = self._sock.recv(RECEIVE_BYTES)
            except BlockingIOError:
                break
            except OSError as error:
                self._break(error)
                break
            if not data:
                self.broken = CLOSED
                break
            self._incoming.write(data)
            self._decipher()
        return self.broken is not None

    async def _raw(self) -> bytes:
        """Received handshake data."""
        data = await super().receive()
        if not data:
            raise AuthenticationError(f"{self.broken} during the TLS handshake")
        if self._tls.server_side and not self._greeted and data[0] != TLS_FIRST_BYTE:
            Channel(self._sock, Outbox(), self._to_plain_client).flush()
            raise AuthenticationError(NEEDS_TLS)
        self._greeted = True
        return data

    def _decipher(self) -> None:
        pieces = [self._deciphered] if self._deciphered else []
        try:
            while piece := self._tls.read(RECEIVE_BYTES):
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.broken = self.broken or CLOSED
        except ssl.SSLError as error:
            self.broken = self.broken or _reason(error)
        if pieces:
            self._deciphered = b"".join(pieces)

    def _refill(self) -> bool:
        if self._secured and self.outbox and self.broken is None:
            try:
                self._tls.write(self.outbox.take())
            except ssl.SSLError as error:
                self.broken = self.broken or _reason(error)
        self._sending = memoryview(self._outgoing.read())
        return bool(self._sending)


class Tls(Security):
    """`cert` and `key` are this side's, `ca` is the authority's certificate, all in PEM; certs.py makes them.
    Raises `SecurityError`."""

    def __init__(self, cert: Path, key: Path, ca: Path) -> None:
        self.context = self._server = _context(ssl.PROTOCOL_TLS_SERVER, cert, key, ca)
        self._server.num_tickets = 0
        self._client = _context(ssl.PROTOCOL_TLS_CLIENT, cert, key, ca)
        self._cert, self._ca = cert, ca

    async def connect(
        self, sock: socket.socket, outbox: Outbox, hello: HelloPeer | HelloClient, peer: str = ""
    ) -> Channel:
        channel = TlsChannel(sock, outbox, self._client, is_server=False)
        with Handshake(channel):
            other = await channel.shake_hands(frame(hello))
            if other.role != "node" or peer not in ("", other.name):
                expected = f"node {peer!r}" if peer else "a node"
                raise AuthenticationError(f"it has the certificate of {other}, not of {expected}")
            await channel.drain()
            await channel.welcomed()
            return channel

    async def arrival(self, sock: socket.socket) -> Arrival:
        channel = TlsChannel(sock, Outbox(), self._server, is_server=True)
        with Handshake(channel) as peer:
            other = await channel.shake_hands(WELCOME)
            await channel.drain()
            hello = check_hello(await peer.heard())
            if isinstance(hello, HelloPeer) and other != Identity("node", hello.node):
                raise AuthenticationError(
                    f"it uses the name of node {hello.node!r}, with the certificate of {other}"
                )
            return Arrival(channel, peer.decoder, hello, other.name if other.role == "client" else "")


def take_over(tls: Tls, other: Tls) -> None:
    """Makes `tls` use the certificates and authorities of `other` for all new connections.

    The servers for HTTP and Redis keep `context`, which cannot forget an authority. So it hands each of
    their connections to the present context. OpenSSL also calls that hook if a client names no server."""
    tls._server, tls._client = other._server, other._client
    assert tls.context is not None
    tls.context.sni_callback = lambda connection, *_: setattr(connection, "context", tls._server)


def check_own_certificate(tls: Tls) -> None:
    """Raises `SecurityError` if a node with the same authorities would refuse the certificate of `tls`."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = tls._client.wrap_bio(to_client, to_server)
    server = tls._server.wrap_bio(to_server, to_client, server_side=True)
    try:
        for side in (client, server, client, server):  # the turns of a handshake in TLS 1.3
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLError as error:
        reason = getattr(error, "verify_message", None) or _reason(error)
        raise SecurityError(f"the authorities in {tls._ca} refuse {tls._cert}: {reason}") from None


def _identity(certificate: Mapping[str, Any]) -> Identity:
    """The role and name in a verified certificate; raises `AuthenticationError`."""
    for kind, text in certificate.get("subjectAltName", ()):
        role, colon, name = text.removeprefix(URN).partition(":")
        if kind == "URI" and text.startswith(URN) and colon and role in ROLES:
            return Identity(role, name)
    raise AuthenticationError("its certificate names neither a node nor a client")


def _reason(error: ssl.SSLError) -> str:
    """One sentence, without the source location in OpenSSL."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is refused: {error.verify_message}"
    words = (error.reason or "TLS failed").replace("_", " ").lower()
    if " alert " in words:
        return f"it refuses our certificate: {words.partition(' alert ')[2]}"
    return f"invalid TLS: {words}"


def _context(protocol: int, cert: Path, key: Path, ca: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    try:
        context.load_cert_chain(readable(cert), private_file(key), password=lambda: "")
    except (OSError, ValueError) as error:
        reason = (getattr(error, "reason", None) or str(error)).replace("_", " ").lower()
        reason = reason.removeprefix("[ssl] ").partition(" ( ssl.c:")[0]
        raise SecurityError(f"{cert} and {key} are not a certificate and its key in PEM: {reason}") from None
    try:
        context.load_verify_locations(readable(ca))
    except OSError as error:
        raise SecurityError(f"{ca} is not a certificate in PEM: {error.strerror or error}") from None
    return context
