"""Values between the simulator and a process, marshalled, each with its length."""

from __future__ import annotations

import marshal
from _socket import socket
from typing import Any

VERSION = 2
"""The format that all versions of Python share. Equal values have equal bytes."""
HEAD_BYTES = 4
RECEIVE_BYTES = 1 << 16


class Link:
    def __init__(self, sock: socket) -> None:
        self._sock = sock

    def send(self, value: Any) -> None:
        data = marshal.dumps(value, VERSION)
        self._sock.sendall(len(data).to_bytes(HEAD_BYTES, "little") + data)

    def receive(self) -> Any:
        """Raises EOFError at the end of the connection."""
        data = self._sock.recv(RECEIVE_BYTES)
        if len(data) < HEAD_BYTES:
            data += self._exactly(HEAD_BYTES - len(data))
        size = HEAD_BYTES + int.from_bytes(data[:HEAD_BYTES], "little")
        if len(data) < size:
            data += self._exactly(size - len(data))
        return marshal.loads(memoryview(data)[HEAD_BYTES:])

    def close(self) -> None:
        self._sock.close()

    def _exactly(self, size: int) -> bytes:
        parts = []
        while size:
            part = self._sock.recv(min(size, 1 << 20))
            if not part:
                raise EOFError
            parts.append(part)
            size -= len(part)
        return b"".join(parts)
