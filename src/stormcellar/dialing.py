"""Opens TCP connections under trio, and explains their errors in the system's own words."""

from __future__ import annotations

import os
import socket
from collections.abc import Awaitable, Callable

import trio

Dial = Callable[[str, int], Awaitable[socket.socket]]
"""A function that connects to a host and a port, as `dial` does."""


async def dial(host: str, port: int) -> socket.socket:
    """Returns a connected socket. Raises OSError with a short message, also if several addresses were
    tried."""
    try:
        stream = await trio.open_tcp_stream(host, port)
    except OSError as error:
        cause = error.__cause__
        if isinstance(cause, BaseExceptionGroup):  # one error for each address; the last is enough
            cause = cause.exceptions[-1]
        raise OSError(plain_reason(cause if isinstance(cause, OSError) else error)) from None
    return socket.socket(fileno=stream.socket.detach())


def plain_reason(error: OSError) -> str:
    """The system's message, without additions by libraries."""
    if error.errno is not None and error.errno > 0:
        return os.strerror(error.errno)
    return (error.strerror or str(error)).partition(" (while attempting ")[0]
