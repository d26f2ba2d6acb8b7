"""TLS for blocking sockets of a simulated process. Event loops have their own, which needs no socket."""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from stormcellar.harness.simulator.inside.kernel import REAL_DATE_S
from stormcellar.harness.simulator.inside.plain_tls import PlainTls, is_fake
from stormcellar.harness.simulator.inside.sockets import Socket, piece
from stormcellar.trace_context import traceparent

HEADER_BYTES = 5
RECORD_BYTES = 1 << 14
NO_CHECK_TIME = 0x200000
"""X509_V_FLAG_NO_CHECK_TIME of OpenSSL."""
NOT_YET_VALID, EXPIRED = (9, "certificate is not yet valid"), (10, "certificate has expired")

T = TypeVar("T")

_real_wrap_bio, _real_handshake = ssl.SSLContext.wrap_bio, ssl.SSLObject.do_handshake


class SecureSocket(Socket):
    """Replaces `ssl.SSLSocket`. It encrypts through two buffers in memory."""

    def __init__(self, plain: Socket, context: ssl.SSLContext, **settings: Any) -> None:
        """`settings` are the further arguments of `wrap_socket`."""
        super().__init__(plain.family, plain.type, plain.proto, plain.fileno())
        self.settimeout(plain.gettimeout())
        plain.detach()
        self.context, self._settings = context, settings
        self._arrived, self._leaving = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._header, self._missing = b"", 0
        """The beginning of the next record, and the rest of the present one."""
        self._tls: Any = None
        """The TLS state. It is None while the socket is not connected, and after `unwrap`."""
        if self._end.state in ("connected", "broken"):
            self._secure()

    def _secure(self) -> None:
        settings = self._settings
        peer = self._end.peer[0] if isinstance(self._end.peer, tuple) else None
        host = (
            peer
            if is_fake(peer) and not is_fake(settings["server_hostname"])
            else settings["server_hostname"]
        )
        ends = settings["server_side"], host, settings["session"]
        self._tls = self.context.wrap_bio(self._arrived, self._leaving, *ends)
        if settings["do_handshake_on_connect"]:
            try:
                self.do_handshake()
            except OSError:
                self.close()
                raise

    def accept(self) -> tuple[Socket, Any]:
        plain, address = super().accept()
        return SecureSocket(plain, self.context, **self._settings | {"server_side": True}), address

    def connect(self, address: Any) -> None:
        super().connect(address)
        self._secure()

    def _carry_out(self, step: Callable[[], T]) -> T:
        """Repeats a step until it has the data that it needs from the other side."""
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self._flush()
                if not self._fill():
                    raise
            finally:
                self._flush()

    def _fill(self) -> bool:
        """Reads no further than to the end of a record, as OpenSSL does, so that `select` sees the next one.
        Returns False if a non-blocking socket has no data."""
        is_plain = isinstance(self._tls, PlainTls)
        try:
            data = super().recv(
                RECORD_BYTES if is_plain else self._missing or HEADER_BYTES - len(self._header)
            )
        except BlockingIOError:
            return False
        if not data:
            self._arrived.write_eof()
            return True
        self._arrived.write(data)
        if is_plain:
            return True
        if self._missing:
            self._missing -= len(data)
        elif len(header := self._header + data) < HEADER_BYTES:
            self._header = header
        else:
            self._header, self._missing = b"", int.from_bytes(header[-2:], "big")
        return True

    def _flush(self) -> None:
        if self._leaving.pending and self._end.state == "connected":
            self._end.put(self._leaving.read(), traceparent.get())

    def do_handshake(self, block: bool = False) -> None:
        self._carry_out(self._tls.do_handshake)

    def recv(self, size: int = 1024, flags: int = 0) -> bytes:
        if self._tls is None:
            return super().recv(size, flags)
        if flags:
            raise ValueError("non-zero flags not allowed in calls to recv() on a TLS socket")
        try:
            data: bytes = self._carry_out(lambda: self._tls.read(size))
        except ssl.SSLZeroReturnError:
            return b""
        except ssl.SSLEOFError:
            if self._settings["suppress_ragged_eofs"]:
                return b""
            raise
        return data

    def read(self, len: int = 1024, buffer: Any = None) -> Any:
        return self.recv(len) if buffer is None else self.recv_into(buffer, len)

    def send(self, data: Any, flags: int = 0) -> int:
        if self._tls is None:
            return super().send(data, flags)
        size, sent = memoryview(data).nbytes, 0
        while sent < size:
            try:
                self._room()
            except BlockingIOError:
                if sent:
                    break
                raise ssl.SSLWantWriteError(
                    ssl.SSL_ERROR_WANT_WRITE, "The operation did not complete"
                ) from None
            sent += self._carry_out(partial(self._tls.write, piece(data, sent, RECORD_BYTES)))
        return sent

    def sendall(self, data: Any, flags: int = 0) -> None:
        rest = bytes(memoryview(data))
        while rest:
            rest = rest[self.send(rest) :]

    write = send

    def shutdown(self, how: int) -> None:
        self._tls = None
        super().shutdown(how)

    def unwrap(self) -> Socket:
        self._carry_out(self._tls.unwrap)
        self._tls = None
        return self

    def pending(self) -> int:
        return 0 if self._tls is None else int(self._tls.pending())

    @property
    def _sslobj(self) -> Any:
        """The private name of `ssl.SSLSocket` for the TLS state, which httpcore reads."""
        return self._tls

    def __getattr__(self, name: str) -> Any:
        """Passes `getpeercert`, `cipher`, `version` and the like on to `ssl.SSLObject`."""
        if name.startswith("_"):
            raise AttributeError(name)
        return (
            self._settings[name] if name in self._settings and self._tls is None else getattr(self._tls, name)
        )


def _wrap_socket(
    self: ssl.SSLContext,
    sock: socket.socket,
    server_side: bool = False,
    do_handshake_on_connect: bool = True,
    suppress_ragged_eofs: bool = True,
    server_hostname: str | None = None,
    session: ssl.SSLSession | None = None,
) -> Any:
    return SecureSocket(
        sock,  # type: ignore[arg-type]
        self,
        server_side=server_side,
        do_handshake_on_connect=do_handshake_on_connect,
        suppress_ragged_eofs=suppress_ragged_eofs,
        server_hostname=server_hostname,
        session=session,
    )


def _wrap_bio(
    self: ssl.SSLContext,
    incoming: ssl.MemoryBIO,
    outgoing: ssl.MemoryBIO,
    server_side: bool = False,
    server_hostname: str | bytes | None = None,
    session: ssl.SSLSession | None = None,
) -> Any:
    if server_hostname and is_fake(server_hostname):
        return PlainTls(self, incoming, outgoing, server_hostname)
    self.verify_flags |= NO_CHECK_TIME  # `_handshake` checks the dates
    return _real_wrap_bio(self, incoming, outgoing, server_side, server_hostname, session)


def _handshake(self: ssl.SSLObject) -> None:
    """Accepts the peer's certificate if it is valid on the simulated date or on the real one.

    Every run begins on the same simulated date, so that a seed repeats it. Certificates that were made
    outside of the run are younger than that, and those that the program makes may have expired long ago."""
    _real_handshake(self)
    certificate: Any = self.getpeercert()
    if not certificate:
        return
    begin, end = (ssl.cert_time_to_seconds(certificate[name]) for name in ("notBefore", "notAfter"))
    if not any(begin <= now <= end for now in (time.time(), REAL_DATE_S)):
        code, reason = NOT_YET_VALID if begin > REAL_DATE_S else EXPIRED
        message = f"[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: {reason}"
        failure = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, message)
        failure.verify_code, failure.verify_message = code, reason
        failure.library, failure.reason = "SSL", "CERTIFICATE_VERIFY_FAILED"
        raise failure


def install() -> None:
    ssl.SSLContext.wrap_socket = _wrap_socket  # type: ignore[assignment, method-assign]
    ssl.SSLContext.wrap_bio = _wrap_bio  # type: ignore[method-assign]
    ssl.SSLObject.do_handshake = _handshake  # type: ignore[method-assign]
    ssl.SSLSocket = SecureSocket  # type: ignore[misc, assignment]
