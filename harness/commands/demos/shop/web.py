"""HTTP by asyncio's streams: each request is a POST on its own connection, with JSON in both directions."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

Handler = Callable[[Any], Awaitable[Any]]


async def serve(address: str, handlers: Mapping[str, Handler]) -> None:
    """Answers each request by the handler of its path."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            start, value = await _receive(reader)
            _send(writer, "HTTP/1.1 200 OK", await handlers[start.split()[1]](value))
        except (OSError, EOFError):
            pass  # the client has gone
        finally:
            writer.close()

    server = await asyncio.start_server(answer, *address.split(":"))
    await server.serve_forever()


async def post(address: str, path: str, value: Any) -> Any:
    """The answer. Raises OSError and EOFError."""
    reader, writer = await asyncio.open_connection(*address.split(":"))
    try:
        _send(writer, f"POST {path} HTTP/1.1\r\nHost: {address}", value)
        return (await _receive(reader))[1]
    finally:
        writer.close()


def _send(writer: asyncio.StreamWriter, start: str, value: Any) -> None:
    body = json.dumps(value)
    writer.write(f"{start}\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}".encode())


async def _receive(reader: asyncio.StreamReader) -> tuple[str, Any]:
    """The first line of a message, and its value."""
    start, *headers = (await reader.readuntil(b"\r\n\r\n")).decode().lower().split("\r\n")
    length = dict(header.split(": ") for header in headers if header)["content-length"]
    return start, json.loads(await reader.readexactly(int(length)))
