"""Answers at the address of the tests' own PostgreSQL, and leads each client to the private server.

The ORMs are redirected inside their process. But a fixture may also create its database with a driver, or
start `alembic` or `psql`. The relay only works in a sandbox, where the port of the user's server is free. It
accepts any login, and creates each database and role that a client names, because the user's server had them.

A fixture first gets an empty server, because its `CREATE DATABASE` would otherwise fail. If a test fails
there, or if the resulting schema lacks a constraint, the tests run again on a copy of their database. The
relay replaces the password, so we never need the user's. Under the tracer its port is a real one, so it
only serves processes of the same user. The search cannot hold what passes here, so a request that uses the
relay counts as not searched completely.
"""

from __future__ import annotations

import os
import socket
import struct
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final
from unittest import mock

from stormcellar.harness.races.servers import sockets
from stormcellar.harness.races.servers.databases.postgres import PrivatePostgres
from stormcellar.harness.races.servers.relay_log import RelayLog
from stormcellar.harness.races.servers.sockets import shut_down, start_thread
from stormcellar.harness.statements.datastores.postgres.client import ServerError, md5_response

_LISTENING: Final = {"127.0.0.1": socket.AF_INET, "::1": socket.AF_INET6}
HOSTS: Final = ("", "localhost", "0.0.0.0", *_LISTENING)
"""Those that lead to the relay. A client without a host follows `PGHOST`."""
_CANCEL, _TLS, _GSS = (struct.pack("!HH", 1234, code) for code in (5678, 5679, 5680))
"""What a client may send in the place of the protocol's version."""
_ASKS_FOR_MD5: Final = struct.pack("!I", 5)
_GOODBYE: Final = b"X\0\0\0\4"
_ESTABLISHED: Final = "01"


class Relay:
    """The relay to the private PostgreSQL. Each client has two threads in the process of the batch."""

    def __init__(self, private: PrivatePostgres, log: RelayLog) -> None:
        self._private, self._log = private, log
        self._lock = threading.Lock()
        self._servers: set[socket.socket] = set()
        """The open connections to the private server."""
        self._is_refusing = False

    @contextmanager
    def listening(self, ports: Collection[int]) -> Iterator[None]:
        """Listens at these ports within the context. It also sets `PGHOST`, because we may not replace the
        usual Unix socket, which belongs to the server's user."""
        with ExitStack() as stack:
            for port in ports:
                for host, family in _LISTENING.items():
                    with suppress(OSError):  # this machine has no IPv6, or the port is only for root
                        listener = stack.enter_context(socket.create_server((host, port), family=family))
                        stack.callback(shut_down, listener)
                        start_thread(self._accept, listener)
            if os.environ.get("PGHOST") not in ("localhost", *_LISTENING):
                stack.enter_context(mock.patch.dict(os.environ, PGHOST="127.0.0.1"))
            stack.callback(self.refuse)
            yield

    def refuse(self) -> None:
        """Ends all connections, and refuses later ones. That is for the replays, in which nothing could hold
        these statements."""
        with self._lock:
            self._is_refusing = True
            for server in self._servers:
                shut_down(server)

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                start_thread(self._serve, listener.accept()[0])

    def _serve(self, client: socket.socket) -> None:
        with client, suppress(OSError):
            if not _is_of_own_user(client):
                return
            while (first := _receive_body(client)) in (_TLS, _GSS):
                client.sendall(b"N")
            if first.startswith(_CANCEL):
                with sockets.connect(self._private.login, None) as server:
                    server.sendall(_message(b"", first))
                return
            self._log.note_traffic()
            try:
                self._lead(client, first)
            except ServerError as error:
                client.sendall(_message(b"E", f"SFATAL\0C{error.code}\0M{error}\0\0".encode()))

    def _lead(self, client: socket.socket, startup: bytes) -> None:
        """Connects a client to the private server. The client keeps its user and its options, whatever its
        password."""
        version, words = startup[:4], startup[4:].decode(errors="surrogateescape").split("\0")[:-2]
        options = dict(zip(words[::2], words[1::2], strict=False))
        user = options.get("user", "")
        database = self._log.private_name(options.get("database") or user)
        options["database"] = database
        text = "".join(f"{name}\0{value}\0" for name, value in options.items())
        with self._connected(user, database) as server:
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            server.sendall(_message(b"", version + f"{text}\0".encode(errors="surrogateescape")))
            self._answer_challenge(client, server, user)
            responses = start_thread(_pass_on, server, client)
            _pass_on(client, server, self._note)
            responses.join()

    @contextmanager
    def _connected(self, user: str, database: str) -> Iterator[socket.socket]:
        with self._lock:
            if self._is_refusing:
                raise ServerError("a replay may only reach the database through the ORM", "08004")
            self._private.admit(user)
            self._private.create(database, owner=user)
            server = sockets.connect(self._private.login, None)
            self._servers.add(server)
        try:
            yield server
        finally:
            with self._lock:
                self._servers.remove(server)
                server.close()

    def _answer_challenge(self, client: socket.socket, server: socket.socket, user: str) -> None:
        """Logs in with our password. The client only sees that its login has succeeded, as with a server that
        trusts everybody."""
        while True:
            kind, body = _receive(server, 1), _receive_body(server)
            if kind == b"R" and body.startswith(_ASKS_FOR_MD5):
                response = md5_response(self._private.tests_login._replace(user=user), salt=body[4:])
                server.sendall(_message(b"p", f"{response}\0".encode()))
                return
            client.sendall(_message(kind, body))

    def _note(self, data: bytes) -> None:
        """Notes a client's traffic. Nobody waits for a goodbye, so it may arrive during a request that has
        nothing to do with it."""
        if data != _GOODBYE:
            self._log.note_traffic()


def _is_of_own_user(client: socket.socket) -> bool:
    """Whether the client belongs to our own user. Without namespaces, the other users of the machine can
    connect, too. The kernel lists each socket with its two ends, its state and its owner."""
    ports = f"{client.getpeername()[1]:04X}", f"{client.getsockname()[1]:04X}"
    found = set()
    for table in ("tcp", "tcp6"):
        with suppress(FileNotFoundError):  # this machine has no IPv6
            for line in Path("/proc/net", table).read_text().splitlines()[1:]:
                _, near, far, state, _, _, _, owner, *_ = line.split()
                if (near[-4:], far[-4:]) == ports:
                    found.add((state, int(owner)))
    return found == {(_ESTABLISHED, os.geteuid())}


def _pass_on(
    source: socket.socket, target: socket.socket, note: Callable[[bytes], None] = lambda data: None
) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            note(data)
            target.sendall(data)
    shut_down(target)


def _receive(connection: socket.socket, size: int) -> bytes:
    data = connection.recv(size, socket.MSG_WAITALL)
    if len(data) < size:
        raise ConnectionResetError
    return data


def _receive_body(connection: socket.socket) -> bytes:
    size = int.from_bytes(_receive(connection, 4), "big")
    if not 4 < size < 65536:  # this is another protocol
        raise ConnectionResetError
    return _receive(connection, size - 4)


def _message(kind: bytes, body: bytes) -> bytes:
    return kind + struct.pack("!I", len(body) + 4) + body
