"""Stands between a journey and its service, so that any HTTP client's requests can be recorded.

The journey only knows the proxy's address, and the application only its own, because each is replaced by the
other in everything that passes. So links, redirects and checks of the origin work as usual.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import h11

from stormcellar.harness.journey.messages import OF_CONNECTION, Headers, Request, Response
from stormcellar.harness.systems.node import Node

CHUNK_BYTES: Final = 65_536


class Proxy:
    """`forward` gets each request, one at a time. `node` is the service's node at the proxy's address.
    `errors` has the exceptions of `forward`, for which the journey got the status 502."""

    def __init__(self, service: Node, forward: Callable[[Request], Response]) -> None:
        self.errors: list[Exception] = []
        self._forward = forward
        self._one_at_a_time = threading.Lock()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._is_closed = False
        self.node = service._replace(host="127.0.0.1", port=self._listener.getsockname()[1], published=())
        self._addresses = self.node.address, service.address
        threading.Thread(target=self._accept, name="journey", daemon=True).start()

    def close(self) -> None:
        self._is_closed = True
        socket.create_connection((self.node.host, self.node.port)).close()  # which wakes the listener

    def _accept(self) -> None:
        with self._listener:
            while True:
                connection, _ = self._listener.accept()
                if self._is_closed:
                    connection.close()
                    return
                threading.Thread(target=self._serve, args=(connection,), name="journey", daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        """Serves one request, and then closes the connection."""
        parser = h11.Connection(h11.SERVER)
        with connection, suppress(OSError, h11.ProtocolError):
            if (request := self._read(connection, parser)) is None:
                return
            with self._one_at_a_time:
                try:
                    response = self._forward(request)
                except Exception as error:
                    self.errors.append(error)
                    response = Response(502, (), b"")
            own, service = self._addresses
            body = response.body.replace(service.encode(), own.encode())
            headers = [*_passed_on(response.headers, service, own), ("Connection", "close")]
            headers += [("Content-Length", str(len(body)))] * (response.status not in (204, 304))
            encoded = [(name.encode(), value.strip().encode("latin-1")) for name, value in headers]
            head = parser.send(h11.Response(status_code=response.status, headers=encoded))
            connection.sendall(head + body)

    def _read(self, connection: socket.socket, parser: h11.Connection) -> Request | None:
        head, body = None, b""
        while not isinstance(event := parser.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.ConnectionClosed):
                return None
            if isinstance(event, h11.Request):
                head = event
            elif isinstance(event, h11.Data):
                body += event.data
            else:
                if parser.they_are_waiting_for_100_continue:
                    connection.sendall(parser.send(h11.InformationalResponse(status_code=100, headers=[])))
                parser.receive_data(connection.recv(CHUNK_BYTES))
        assert head is not None
        own, service = self._addresses
        headers = tuple(
            [(name.decode(), value.decode("latin-1")) for name, value in head.headers.raw_items()]
        )
        target, body = head.target.decode("latin-1"), body.replace(own.encode(), service.encode())
        return Request(head.method.decode(), target, _passed_on(headers, own, service), body)


def _passed_on(headers: Headers, old: str, new: str) -> Headers:
    return tuple(
        [(name, value.replace(old, new)) for name, value in headers if name.lower() not in OF_CONNECTION]
    )
