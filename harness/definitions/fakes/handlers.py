"""Gets the response to a request from a function, a WSGI application (PEP 3333) or an ASGI application."""

from __future__ import annotations

import asyncio
import inspect
import io
import json
import sys
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeGuard
from urllib.parse import unquote

from stormcellar.harness.definitions.fakes.description import Fake, RunningFake
from stormcellar.harness.definitions.fakes.messages import HttpRequest


class Response(NamedTuple):
    status: int
    headers: list[tuple[str, str]]
    body: bytes


class Handler:
    """Plain code runs in threads, so that a slow response does not hold up the others."""

    def __init__(self, fake: Fake, running: RunningFake) -> None:
        self._call: Callable[..., Any] = fake.handler or (lambda request: None)
        self._interface = fake.interface
        self._server = running.host, running.port
        self._state: dict[str, Any] = {}
        self._lifespan: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Runs the start-up of an ASGI application, if it has one. Raises RuntimeError if that fails."""
        if self._interface != "asgi":
            return
        events, answers = asyncio.Queue[Any](), asyncio.Queue[Any]()

        async def live() -> None:
            scope = {"type": "lifespan", "asgi": {"version": "3.0"}, "state": self._state}
            try:
                await self._call(scope, events.get, answers.put)
            except Exception:  # that is how an application says that it has no lifespan
                pass
            answers.put_nowait({"type": "ended"})

        events.put_nowait({"type": "lifespan.startup"})
        self._lifespan = asyncio.create_task(live())
        if (answer := await answers.get())["type"] == "lifespan.startup.failed":
            raise RuntimeError(f"its start-up failed: {answer.get('message', '')}")

    async def respond(self, request: HttpRequest, peer: str) -> Response:
        """Raises the exceptions of the user's code."""
        if self._interface == "asgi":
            return await self._of_asgi(request, peer)
        if self._interface == "wsgi":
            return await asyncio.to_thread(self._of_wsgi, request, peer)
        result = await asyncio.to_thread(self._call, request)
        return _response_of(await result if inspect.isawaitable(result) else result)

    def _of_wsgi(self, request: HttpRequest, peer: str) -> Response:
        path, _, query = request.target.partition("?")
        environ: dict[str, Any] = {
            f"HTTP_{name.upper().replace('-', '_')}": value for name, value in _headers_of(request).items()
        }
        environ |= {
            "CONTENT_TYPE": environ.pop("HTTP_CONTENT_TYPE", ""),
            "CONTENT_LENGTH": environ.pop("HTTP_CONTENT_LENGTH", ""),
            "REQUEST_METHOD": request.method,
            "SCRIPT_NAME": "",
            "PATH_INFO": unquote(path, "latin-1"),
            "QUERY_STRING": query,
            "RAW_URI": request.target,
            "REMOTE_ADDR": peer,
            "SERVER_NAME": self._server[0],
            "SERVER_PORT": str(self._server[1]),
            "SERVER_PROTOCOL": "HTTP/1.1",
            "wsgi.version": (1, 0),
            "wsgi.url_scheme": "http",
            "wsgi.input": io.BytesIO(request.body),
            "wsgi.errors": sys.stderr,
            "wsgi.multithread": True,
            "wsgi.multiprocess": False,
            "wsgi.run_once": False,
        }
        heads: list[tuple[int, list[tuple[str, str]]]] = []
        chunks: list[bytes] = []

        def start_response(status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Any:
            heads.append((int(status.split()[0]), headers))
            return chunks.append

        body = self._call(environ, start_response)
        try:
            chunks.extend(body)
        finally:
            getattr(body, "close", lambda: None)()
        if not heads:
            raise RuntimeError("the WSGI application never called start_response")
        return Response(*heads[-1], b"".join(chunks))

    async def _of_asgi(self, request: HttpRequest, peer: str) -> Response:
        path, _, query = request.target.encode("latin-1").partition(b"?")
        headers = _headers_of(request).items()
        scope = {
            "type": "http",
            "asgi": {"version": "3.0"},
            "http_version": "1.1",
            "method": request.method,
            "scheme": "http",
            "path": request.path,
            "raw_path": path,
            "query_string": query,
            "root_path": "",
            "headers": [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers],
            "client": (peer, 0),
            "server": self._server,
            "state": dict(self._state),
        }
        events = asyncio.Queue[Any]()
        events.put_nowait({"type": "http.request", "body": request.body, "more_body": False})
        sent: list[Mapping[str, Any]] = []

        async def send(event: Mapping[str, Any]) -> None:
            sent.append(event)
            if event["type"] == "http.response.body" and not event.get("more_body"):
                events.put_nowait({"type": "http.disconnect"})

        await self._call(scope, events.get, send)
        if not sent:
            raise RuntimeError("the ASGI application sent no response")
        own = [(name.decode("latin-1"), text.decode("latin-1")) for name, text in sent[0].get("headers", ())]
        return Response(sent[0]["status"], own, b"".join(event.get("body", b"") for event in sent[1:]))


def _headers_of(request: HttpRequest) -> dict[str, str]:
    """The headers for an application, which gets the body in one piece."""
    headers = dict(request.headers)
    if headers.pop("transfer-encoding", None):
        headers["content-length"] = str(len(request.body))
    return headers


def _response_of(result: Any) -> Response:
    """Raises TypeError for a result that is no response."""
    parts = result if isinstance(result, tuple) else (result, None) if _is_status(result) else (200, result)
    status, body, headers = (*parts, {}) if len(parts) == 2 else parts if len(parts) == 3 else (None,) * 3
    is_body = isinstance(body, dict | list | str | bytes | None)
    if not (_is_status(status) and is_body and isinstance(headers, Mapping)):
        raise TypeError(
            f"the function returned {result!r:.80}; allowed: a body (a dictionary, a list, text, bytes or "
            "None), a status from 200 to 599, (status, body) or (status, body, headers)"
        )
    kind = "text/plain; charset=utf-8" if isinstance(body, str) else "application/octet-stream"
    if isinstance(body, dict | list):
        kind, body = "application/json", json.dumps(body)
    own = {"content-type": kind} if body is not None else {}
    own |= {name.lower(): str(value) for name, value in headers.items()}
    return Response(status, list(own.items()), body.encode() if isinstance(body, str) else body or b"")


def _is_status(value: object) -> TypeGuard[int]:
    return isinstance(value, int) and 200 <= value <= 599
