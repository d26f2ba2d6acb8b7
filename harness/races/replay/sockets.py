"""Our own sockets in the process of a test.

Many suites forbid sockets, as with pytest-socket, by replacing names in the module `socket`. That should
still stop the application, but it must not keep us from the private database. This module is imported before
any test runs, so it has the real class.
"""

from __future__ import annotations

import _socket
import asyncio
from socket import socket
from unittest.mock import patch

from stormcellar.harness.statements.datastores.base import Login


def connect(login: Login, timeout_s: float | None) -> socket:
    connection = socket()
    try:
        _socket.socket.settimeout(connection, timeout_s)
        _socket.socket.connect(connection, (login.host, login.port))
    except OSError:
        connection.close()
        raise
    return connection


def new_event_loop() -> asyncio.AbstractEventLoop:
    """A loop makes a pair of sockets, with which other threads wake it."""
    with patch("socket.socket", socket):
        return asyncio.new_event_loop()
