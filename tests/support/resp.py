"""Real nodes with a port for Redis' clients, and a client that shows responses as they were sent."""

from __future__ import annotations

import socket
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from stormcellar.store.core.messages import Failed, Found, Get
from stormcellar.store.net.address import Address
from tests.support.nodes import real_nodes

ANY_PORT = Address("127.0.0.1", 0)
PATIENCE_S = 60


class Error(NamedTuple):
    text: str

    @property
    def code(self) -> str:
        return self.text.split()[0]


def packed(*words) -> bytes:
    encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded)


class RespClient:
    """A status is returned as text, and so is each kind of null: "$-1", "*-1" and "_"."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
        self.file = self.socket.makefile("rb")

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def __call__(self, command: str, *more):
        """The words of `command` are split at spaces, and those of `more` are not."""
        self.socket.sendall(packed(*command.split(), *more))
        return self.response()

    def inline(self, line: str):
        self.socket.sendall(line.encode() + b"\r\n")
        return self.response()

    def response(self):
        line = self.file.readline().decode().removesuffix("\r\n")
        kind, rest = line[:1], line[1:]
        if line in ("$-1", "*-1", "_"):
            return line
        if kind == "$":
            return self.file.read(int(rest) + 2)[:-2]
        if kind == "*":
            return [self.response() for _ in range(int(rest))]
        if kind == "%":
            return {self.response(): self.response() for _ in range(int(rest))}
        return {"+": str, "-": Error, ":": int}[kind](rest)


class FailingNode:
    """It finds no key, and its writes fail."""

    def __init__(self, code):
        self.code, self.writes = code, 0

    async def ask(self, body, timeout_s):
        if isinstance(body, Get):
            return Found(1, None)
        self.writes += 1
        return Failed(1, self.code, "a reason")


@contextmanager
def redis_nodes(directory: Path, count: int, **keys):
    """Nodes that serve. Their commands do not time out on a busy machine, unless `keys` say so."""
    with real_nodes(
        directory, count, **{"redis": ANY_PORT, "redis_timeout_ms": PATIENCE_S * 1000, **keys}
    ) as nodes:
        for node in nodes:
            client = RespClient(node.ready["redis_port"])
            while getattr(client("DEL nothing"), "code", "") == "UNAVAILABLE":
                pass
            client.close()
        yield nodes
