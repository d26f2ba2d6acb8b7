"""Just enough of a PostgreSQL client to copy tables, because the user's environment may have no driver."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable
from hashlib import md5
from typing import Final, NamedTuple

from stormcellar.harness.datastores.errors import NotRestorable

TIMEOUT_S: Final = 30.0
_OK, _CLEARTEXT, _MD5 = 0, 3, 5
"""The kinds of authentication that `Postgres()` may ask for."""

Row = tuple[str | None, ...]


class Login(NamedTuple):
    host: str
    port: int
    user: str
    password: str
    database: str


class Answer(NamedTuple):
    """The rows of all queries, and the data of each `COPY TO STDOUT`."""

    rows: list[Row]
    copies: list[bytes]


class PostgresClient:
    """All methods raise OSError, and `NotRestorable` for an error of the server."""

    def __init__(self, login: Login) -> None:
        self._login = login
        self._socket = socket.create_connection((login.host, login.port), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = self._socket.makefile("rb")
        options = {"user": login.user, "database": login.database, "client_encoding": "UTF8"}
        text = "".join(f"{name}\0{value}\0" for name, value in options.items())
        self._socket.sendall(_message(b"", struct.pack("!HH", 3, 0) + f"{text}\0".encode()))
        self._answer()

    def close(self) -> None:
        self._stream.close()
        self._socket.close()

    def run(self, sql: str, copies: Iterable[bytes] = ()) -> Answer:
        """Runs statements in one transaction. `copies` has the data for each `COPY FROM STDIN` among them."""
        data = [_message(b"d", copy) + _message(b"c", b"") for copy in copies]
        self._socket.sendall(b"".join([_message(b"Q", f"{sql}\0".encode()), *data]))
        return self._answer()

    def _answer(self) -> Answer:
        answer, error = Answer([], []), ""
        pieces: list[bytes] = []
        while True:
            if len(head := self._stream.read(5)) < 5:
                raise ConnectionResetError(error or "PostgreSQL has closed the connection")
            kind, body = head[:1], self._stream.read(int.from_bytes(head[1:], "big") - 4)
            if kind == b"D":
                answer.rows.append(_row(body))
            elif kind == b"d":
                pieces.append(body)
            elif kind == b"c":
                answer.copies.append(b"".join(pieces))
                pieces.clear()
            elif kind == b"E":
                error = next(it[1:] for it in body.split(b"\0") if it[:1] == b"M").decode(errors="replace")
            elif kind == b"R":
                self._authenticate(int.from_bytes(body[:4], "big"), body[4:])
            elif kind == b"Z":
                if error:
                    raise NotRestorable(f"PostgreSQL reported: {error}")
                return answer

    def _authenticate(self, kind: int, salt: bytes) -> None:
        password = self._login.password
        if kind == _MD5:
            inner = md5(f"{password}{self._login.user}".encode(), usedforsecurity=False).hexdigest()
            password = f"md5{md5(inner.encode() + salt, usedforsecurity=False).hexdigest()}"
        if kind in (_MD5, _CLEARTEXT):
            self._socket.sendall(_message(b"p", f"{password}\0".encode()))
        elif kind != _OK:
            raise NotRestorable("PostgreSQL asks for another kind of login than md5")


def _message(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!I", len(body) + 4) + body


def _row(body: bytes) -> Row:
    values: list[str | None] = []
    at = 2
    while at < len(body):
        size = int.from_bytes(body[at : at + 4], "big", signed=True)
        values.append(None if size < 0 else body[at + 4 : at + 4 + size].decode())
        at += 4 + max(size, 0)
    return tuple(values)
