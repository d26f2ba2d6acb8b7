"""Serves one connection to a `Fake` with HTTP/1.1."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import responses
from typing import Final

import h11

from stormcellar.harness.definitions.fakes.description import RunningFake
from stormcellar.harness.definitions.fakes.handlers import Handler, Response
from stormcellar.harness.definitions.fakes.messages import Headers, HttpRequest

CHUNK_BYTES: Final = 1 << 16
TLS_HANDSHAKE: Final = b"\x16\x03"
WITHOUT_BODY: Final = (204, 304)
FRAMING: Final = ("content-length", "transfer-encoding")


class SpeaksTls(Exception):
    """A program has begun a real TLS handshake with a fake."""


async def serve_http(
    handler: Handler,
    running: RunningFake,
    failed: Callable[[BaseException], None],
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
) -> None:
    """A request is recorded and carried out once it has arrived whole, even if its sender has gone by then.
    `failed` gets the exceptions of the handler."""
    connection, peer = h11.Connection(h11.SERVER), (writer.get_extra_info("peername") or ("",))[0]
    # The server is cancelled at the end of the run, which asyncio would log as an error.
    with closing(writer), suppress(OSError, h11.RemoteProtocolError, asyncio.CancelledError):
        if (first := await reader.read(CHUNK_BYTES)).startswith(TLS_HANDSHAKE):
            failed(SpeaksTls())
            return
        connection.receive_data(first)
        while request := await _request(connection, reader, writer):
            running.messages.append(request)
            try:
                response = await handler.respond(request, peer)
                data = _encoded(connection, request, response)
            except asyncio.CancelledError:
                raise
            except BaseException as error:  # also that of `pytest.fail`
                failed(error)
                return
            request.status = response.status
            writer.write(data)
            await writer.drain()
            if connection.our_state is not h11.DONE:
                return
            connection.start_next_cycle()


async def _request(
    connection: h11.Connection, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> HttpRequest | None:
    """Returns None at the end of the connection."""
    head, body = None, bytearray()
    while True:
        event = connection.next_event()
        if event is h11.NEED_DATA:
            if connection.they_are_waiting_for_100_continue:
                go_on = h11.InformationalResponse(status_code=100, headers=[], reason="Continue")
                writer.write(connection.send(go_on))
            connection.receive_data(await reader.read(CHUNK_BYTES))
        elif isinstance(event, h11.Request):
            head = event
        elif isinstance(event, h11.Data):
            body += event.data
        elif isinstance(event, h11.EndOfMessage) and head is not None:
            headers = Headers((name.decode(), value.decode("latin-1")) for name, value in head.headers)
            return HttpRequest(head.method.decode(), head.target.decode("latin-1"), headers, bytes(body))
        else:
            return None


def _encoded(connection: h11.Connection, request: HttpRequest, response: Response) -> bytes:
    """A response to HEAD keeps the length that its application has named."""
    status, headers, body = response
    if request.method == "HEAD" or status in WITHOUT_BODY:
        body = b""
    else:
        headers = [pair for pair in headers if pair[0].lower() not in FRAMING]
        headers.append(("Content-Length", str(len(body))))
    own = [(name.encode("latin-1"), value.strip().encode("latin-1")) for name, value in headers]
    data = connection.send(h11.Response(status_code=status, headers=own, reason=responses.get(status, "")))
    return data + (connection.send(h11.Data(body)) if body else b"") + connection.send(h11.EndOfMessage())
