"""Just enough of a MySQL client, because the user's environment may have no driver."""

from __future__ import annotations

import socket
import struct
from hashlib import sha1, sha256
from itertools import cycle
from typing import Final

from stormcellar.harness.statements.datastores.base import Login
from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.mysql import packets
from stormcellar.harness.statements.datastores.mysql.packets import Payload

TIMEOUT_S: Final = 30.0
_CAPABILITIES: Final = 1 | 1 << 9 | 1 << 13 | 1 << 15 | 1 << 16 | 1 << 17 | 1 << 19
"""Protocol 4.1 with transactions, several statements in one query, and plugins for the login."""
_UTF8MB4: Final = 45
_NEEDS_PASSWORD, _ASK_FOR_KEY = b"\x01\x04", b"\x02"

Row = tuple[str | None, ...]


class MySQLError(NotRestorable):
    def __init__(self, message: str, number: int = 0) -> None:
        super().__init__(message)
        self.is_contention = number in (1205, 1213)
        self.may_be_migration = number in (1049, 1054, 1146, 1360, 1412, 1932)


class MySQLClient:
    """All methods raise OSError, and `MySQLError` for an error of the server."""

    def __init__(
        self, login: Login, timeout_s: float = TIMEOUT_S, connected: socket.socket | None = None
    ) -> None:
        self._socket = connected or socket.create_connection((login.host, login.port), timeout_s)
        self._buffer = bytearray()
        self._number = 0
        try:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            version, _, greeting = self._receive().partition(b"\0")
            self.is_mariadb = b"MariaDB" in version
            self._log_in(login, greeting[44:].rstrip(b"\0"), greeting[4:12] + greeting[31:43])
        except (OSError, MySQLError):
            self.close()
            raise

    def close(self) -> None:
        self._socket.close()

    def run(self, *statements: str) -> list[list[Row]]:
        """Returns the rows of each statement that is a query."""
        results: list[list[Row]] = []
        if not statements:
            return results
        self._socket.sendall(packets.framed(b"\x03" + ";\n".join(statements).encode()))
        status = packets.MORE_RESULTS
        while status & packets.MORE_RESULTS:
            head = Payload(self._receive())
            if count := head.length():
                while not packets.is_end(self._receive()):
                    pass
                results.append([])
                while not packets.is_end(packet := self._receive()):
                    results[-1].append(_row(Payload(packet), count))
                status = Payload(packet[3:]).number(2)
            else:
                _, _, status = head.length(), head.length(), head.number(2)
        return results

    def texts(self, *statements: str) -> list[list[str]]:
        """The rows of all queries, with empty text for NULL."""
        return [[value or "" for value in row] for rows in self.run(*statements) for row in rows]

    def _log_in(self, login: Login, plugin: bytes, salt: bytes) -> None:
        password = login.password.encode()
        proof = _proof(plugin, password, salt)
        head = struct.pack("<IIB23x", _CAPABILITIES, 1 << 30, _UTF8MB4)
        self._reply(head + login.user.encode() + bytes([0, len(proof)]) + proof + plugin + b"\0")
        while not (packet := self._receive()).startswith(packets.OK):
            if packet.startswith(packets.END):
                plugin, _, salt = packet[1:-1].partition(b"\0")
                self._reply(_proof(plugin, password, salt))
            elif packet == _NEEDS_PASSWORD:
                self._reply(_ASK_FOR_KEY)
                self._reply(_encrypted(_xor(password + b"\0", salt), self._receive()[1:]))

    def _reply(self, payload: bytes) -> None:
        self._socket.sendall(packets.framed(payload, self._number + 1))

    def _receive(self) -> bytes:
        while (found := next(packets.take_packets(self._buffer), None)) is None:
            if not (data := self._socket.recv(1 << 16)):
                raise ConnectionResetError("MySQL has closed the connection")
            self._buffer += data
        self._number, packet = found
        if packet.startswith(packets.ERROR):
            number, _, message = packets.error_of(packet)
            raise MySQLError(f"MySQL reported: {message}", number)
        return packet


def quoted(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def identifier(*names: str) -> str:
    return ".".join("`" + name.replace("`", "``") + "`" for name in names)


def _row(payload: Payload, count: int) -> Row:
    values = [payload.value() for _ in range(count)]
    return tuple(None if value is None else value.decode(errors="replace") for value in values)


def _proof(plugin: bytes, password: bytes, salt: bytes) -> bytes:
    if plugin == b"caching_sha2_password":
        once = sha256(password).digest()
        return _xor(once, sha256(sha256(once).digest() + salt).digest())
    once = sha1(password).digest()
    return _xor(once, sha1(salt + sha1(once).digest()).digest())


def _xor(data: bytes, mask: bytes) -> bytes:
    return bytes(byte ^ other for byte, other in zip(data, cycle(mask)))


def _encrypted(data: bytes, pem: bytes) -> bytes:
    # Only the first login to Oracle's MySQL needs this library, which comes with paramiko.
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import padding, rsa

    key = serialization.load_pem_public_key(pem)
    assert isinstance(key, rsa.RSAPublicKey)
    return key.encrypt(data, padding.OAEP(padding.MGF1(hashes.SHA1()), hashes.SHA1(), None))
