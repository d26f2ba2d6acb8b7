"""Just enough of a PostgreSQL client, because the user's environment may have no driver."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable
from hashlib import md5
from typing import Final, NamedTuple

from stormcellar.harness.statements.datastores.base import Login as Login
from stormcellar.harness.statements.datastores.errors import NotRestorable

TIMEOUT_S: Final = 30.0
_OK, _CLEARTEXT, _MD5 = 0, 3, 5
"""The kinds of authentication that `Postgres()` may ask for."""

Row = tuple[str | None, ...]


class Result(NamedTuple):
    """The end of one statement. `tag` is like `UPDATE 3`, and `description` is the server's message about the
    columns, if there are any. Its rows are those of the answer from `first_row` on."""

    tag: str
    description: bytes
    first_row: int


class Answer(NamedTuple):
    """The rows of all queries, and the data of each `COPY TO STDOUT`."""

    rows: list[Row]
    copies: list[bytes]
    results: list[Result]


class ServerError(NotRestorable):
    """`code` is the SQLSTATE."""

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.is_contention = code in ("55P03", "40P01", "40001")
        self.may_be_migration = code in ("3D000", "3F000", "42703", "42704", "42P01", "XX000")


class PostgresClient:
    """All methods raise OSError, and `ServerError` for an error of the server. `settings` are those that the
    server reports, such as `TimeZone`."""

    def __init__(self, login: Login, connected: socket.socket | None = None) -> None:
        self.settings: dict[str, str] = {}
        self.is_in_transaction = False
        self._login = login
        self._socket = connected or socket.create_connection((login.host, login.port), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = self._socket.makefile("rb")
        options = {"user": login.user, "database": login.database, "client_encoding": "UTF8"}
        text = "".join(f"{name}\0{value}\0" for name, value in options.items())
        self._socket.sendall(_message(b"", struct.pack("!HH", 3, 0) + f"{text}\0".encode()))
        try:
            self._answer()
        except (OSError, NotRestorable):
            self.close()
            raise

    def close(self) -> None:
        self._stream.close()
        self._socket.close()

    def run(self, sql: str, copies: Iterable[bytes] = ()) -> Answer:
        """Runs statements in one transaction. `copies` has the data for each `COPY FROM STDIN` among them."""
        data = [_message(b"d", copy) + _message(b"c", b"") for copy in copies]
        self._socket.sendall(b"".join([_message(b"Q", f"{sql}\0".encode()), *data]))
        return self._answer()

    def texts(self, sql: str) -> list[list[str]]:
        """The rows of all queries, with empty text for NULL."""
        return [[value or "" for value in row] for row in self.run(sql).rows]

    def _answer(self) -> Answer:
        answer, error, code = Answer([], [], []), "", ""
        pieces: list[bytes] = []
        description, first_row = b"", 0
        while True:
            if len(head := self._stream.read(5)) < 5:
                raise ConnectionResetError(error or "PostgreSQL has closed the connection")
            kind, body = head[:1], self._stream.read(int.from_bytes(head[1:], "big") - 4)
            if kind == b"D":
                answer.rows.append(_row(body))
            elif kind == b"T":
                description = body
            elif kind == b"C":
                answer.results.append(Result(body[:-1].decode(), description, first_row))
                description, first_row = b"", len(answer.rows)
            elif kind == b"S":
                name, value, _ = body.decode(errors="replace").split("\0")
                self.settings[name] = value
            elif kind == b"d":
                pieces.append(body)
            elif kind == b"c":
                answer.copies.append(b"".join(pieces))
                pieces.clear()
            elif kind == b"E":
                fields = {part[:1]: part[1:] for part in body.decode(errors="replace").split("\0")}
                error, code = fields["M"], fields["C"]
            elif kind == b"R":
                self._authenticate(int.from_bytes(body[:4], "big"), body[4:])
            elif kind == b"Z":
                self.is_in_transaction = body != b"I"
                if error:
                    raise ServerError(f"PostgreSQL reported: {error}", code)
                return answer

    def _authenticate(self, kind: int, salt: bytes) -> None:
        password = md5_response(self._login, salt) if kind == _MD5 else self._login.password
        if kind in (_MD5, _CLEARTEXT):
            self._socket.sendall(_message(b"p", f"{password}\0".encode()))
        elif kind != _OK:
            raise NotRestorable("PostgreSQL asks for another kind of login than md5")


def md5_response(login: Login, salt: bytes) -> str:
    inner = md5(f"{login.password}{login.user}".encode(), usedforsecurity=False).hexdigest()
    return f"md5{md5(inner.encode() + salt, usedforsecurity=False).hexdigest()}"


def quoted(text: str) -> str:
    """A literal of SQL."""
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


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
