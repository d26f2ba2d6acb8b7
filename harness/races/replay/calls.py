"""A request that a test client is about to hand to its application, in a form that can be sent again."""

from __future__ import annotations

import asyncio
import copy
import io
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from importlib import import_module
from typing import Any, Final
from urllib.parse import quote

from stormcellar.harness.definitions.journey.messages import (
    Headers,
    RecordedRequest,
    Response,
    from_wire,
    to_wire,
)
from stormcellar.harness.races.replay import sockets, views

_KEEPS_CONTEXT: Final = "werkzeug.debug.preserve_context"
"""With this key, Flask leaves the end of a request to the test."""


class Call(ABC):
    """`request` has the method, the path and the headers. `body` is only read for a call that is replayed,
    and `status` is the one that the test has got."""

    def __init__(self, method: str, path: str, headers: Headers) -> None:
        self.request = RecordedRequest(method, path, headers, b"")
        self.body = b""
        self.status = 500

    @property
    def route(self) -> str:
        """The method and the view, such as `POST /orders/<id>`. It is known once the call has ended."""
        view = self._view()
        return f"{self.request.method} {view}" if view else self.request.shape

    @abstractmethod
    def _view(self) -> str: ...

    @abstractmethod
    def replay(self, request: RecordedRequest) -> Response:
        """Sends it with the path and the headers of `request`. Raises what the application raises."""


class WsgiCall(Call):
    def __init__(self, app: Any, environ: dict[str, Any]) -> None:
        headers = [
            (key.removeprefix("HTTP_").lower().replace("_", "-"), value)
            for key, value in environ.items()
            if key.startswith("HTTP_") and isinstance(value, str)
        ]
        super().__init__(environ["REQUEST_METHOD"], environ.get("PATH_INFO", ""), tuple(headers))
        self._app, self._environ = app, dict(environ)

    def replay(self, request: RecordedRequest) -> Response:
        heads: list[tuple[int, Headers]] = []
        body = io.BytesIO()

        def start_response(status: str, headers: Headers, exc_info: Any = None) -> Callable[[bytes], int]:
            heads.append((int(status[:3]), tuple(headers)))
            return body.write

        chunks = self._app(self._environ_of(request), start_response)
        try:
            body.writelines(chunks)
        finally:
            if hasattr(chunks, "close"):
                chunks.close()
        return Response(*heads[-1], body.getvalue())

    def _view(self) -> str:
        return views.of_wsgi(self._app, self._environ)

    def _environ_of(self, request: RecordedRequest) -> dict[str, Any]:
        old = {_KEEPS_CONTEXT, *(_variable(name) for name, _ in self.request.headers)}
        environ = {key: value for key, value in self._environ.items() if key not in old}
        environ.update((_variable(name), value) for name, value in request.headers)
        return environ | {"PATH_INFO": request.target, "wsgi.input": io.BytesIO(self.body)}


class AsgiCall(Call):
    def __init__(self, app: Any, scope: dict[str, Any]) -> None:
        super().__init__(scope["method"], scope["path"], from_wire(scope["headers"]))
        self._app, self._routed = app, scope
        self._scope = {**scope, "state": dict(scope.get("state", {}))}

    def replay(self, request: RecordedRequest) -> Response:
        return event_loop().run_until_complete(self._exchange(request))

    async def _exchange(self, request: RecordedRequest) -> Response:
        unread = [{"type": "http.request", "body": self.body}]
        head: dict[str, Any] = {}
        body, is_complete = bytearray(), asyncio.Event()

        async def receive() -> Any:
            if unread:
                return unread.pop()
            await is_complete.wait()
            return {"type": "http.disconnect"}

        async def send(message: Any) -> None:
            if message["type"] == "http.response.start":
                head.update(message)
            elif message["type"] == "http.response.body":
                body.extend(message.get("body", b""))
                if not message.get("more_body"):
                    is_complete.set()

        try:
            await self._app(self._scope_of(request), receive, send)
        except Exception:
            if not is_complete.is_set() or head["status"] >= 500:  # otherwise the client has its response
                raise
        return Response(head["status"], from_wire(head.get("headers", ())), bytes(body))

    def _view(self) -> str:
        return views.of_asgi(self._app, self._routed)

    def _scope_of(self, request: RecordedRequest) -> dict[str, Any]:
        scope = {**self._scope, "headers": to_wire(request.headers), "state": dict(self._scope["state"])}
        if request.target != self.request.target:
            scope.update(path=request.target, raw_path=quote(request.target).encode())
        return scope


class DjangoCall(WsgiCall):
    """Its application is the handler of the test's client, which may hold a login of Django REST
    framework."""

    def replay(self, request: RecordedRequest) -> Response:
        """A forced user is read again, as real authentication would do. Otherwise each request would begin
        with the test's old copy, and even serial orders would lose updates."""
        handler = self._app
        user = getattr(handler, "_force_user", None)
        try:
            if hasattr(type(user), "refresh_from_db"):
                handler._force_user = copy.copy(user)
                with suppress(handler._force_user.DoesNotExist):
                    handler._force_user.refresh_from_db()
            return _of_django(handler(self._environ_of(request)))
        finally:
            handler._force_user = user


class AsyncDjangoCall(AsgiCall):
    def replay(self, request: RecordedRequest) -> Response:
        payload = import_module("django.test.client").FakePayload(self.body)
        handle = import_module("asgiref.sync").async_to_sync(self._app.__call__)
        return _of_django(handle(self._scope_of(request) | {"_body_file": payload}))


@cache
def event_loop() -> asyncio.AbstractEventLoop:
    """All replays of a worker share it, because pooled connections belong to their loop."""
    return sockets.new_event_loop()


def _of_django(response: Any) -> Response:
    return Response(response.status_code, tuple(response.items()), b"".join(response))


def _variable(header: str) -> str:
    return f"HTTP_{header.upper().replace('-', '_')}"
