"""TLS for blocking sockets of a simulated process. Event loops have their own, which needs no socket."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable
from typing import Any, TypeVar

from stormcellar.harness.simulator.inside.sockets import Socket

RECEIVE_BYTES = 1 << 16

T = TypeVar("T")


class SecureSocket(Socket):
    """As `ssl.SSLSocket`, by two buffers in memory."""

    def __init__(self, plain: Socket, context: ssl.SSLContext, server_side: bool, host: str | None) -> None:
        super().__init__(plain.family, plain.type, plain.proto, plain.fileno())
        self.settimeout(plain.gettimeout())
        plain.detach()
        self.context = context
        self._arrived, self._leaving = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._arrived, self._leaving, server_side, host)

    def _carry_out(self, step: Callable[[], T]) -> T:
        """Repeats a step until it has the data that it needs from the other side."""
        while True:
            try:
                result = step()
            except ssl.SSLWantReadError:
                self._flush()
                if data := super().recv(RECEIVE_BYTES):
                    self._arrived.write(data)
                else:
                    self._arrived.write_eof()
            else:
                self._flush()
                return result

    def _flush(self) -> None:
        data = self._leaving.read()
        while data:
            data = data[super().send(data) :]

    def do_handshake(self, block: bool = False) -> None:
        self._carry_out(self._tls.do_handshake)

    def recv(self, size: int = 1024, flags: int = 0) -> bytes:
        try:
            return self._carry_out(lambda: self._tls.read(size))
        except (ssl.SSLEOFError, ssl.SSLZeroReturnError):
            return b""

    def send(self, data: Any, flags: int = 0) -> int:
        return self._carry_out(lambda: self._tls.write(data)) if len(data) else 0

    def sendall(self, data: Any, flags: int = 0) -> None:
        view = memoryview(data).cast("B")
        while view:
            view = view[self.send(view) :]

    read, write = recv, send

    def unwrap(self) -> Socket:
        self._carry_out(self._tls.unwrap)
        return Socket(self.family, self.type, self.proto, self.detach())

    def pending(self) -> int:
        return self._tls.pending()

    def getpeercert(self, binary_form: bool = False) -> Any:
        return self._tls.getpeercert(binary_form)

    def selected_alpn_protocol(self) -> str | None:
        return self._tls.selected_alpn_protocol()

    def cipher(self) -> Any:
        return self._tls.cipher()

    def version(self) -> str | None:
        return self._tls.version()


def _wrap_socket(
    self: ssl.SSLContext,
    sock: socket.socket,
    server_side: bool = False,
    do_handshake_on_connect: bool = True,
    suppress_ragged_eofs: bool = True,
    server_hostname: str | None = None,
    session: ssl.SSLSession | None = None,
) -> Any:
    secure = SecureSocket(sock, self, server_side, server_hostname)  # type: ignore[arg-type]
    if do_handshake_on_connect and secure._end.state == "connected":
        secure.do_handshake()
    return secure


def install() -> None:
    ssl.SSLContext.wrap_socket = _wrap_socket  # type: ignore[assignment, method-assign]
