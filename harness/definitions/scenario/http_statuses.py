"""Sees the responses with HTTP 500 that a scenario's method receives, even if it never looks at their status.

The usual clients are wrapped at the point where a response arrives: `http.client`, on which urllib, urllib3
and requests are built, httpx and aiohttp. The wrappers change nothing, and only report within a method's
call.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from contextvars import ContextVar
from functools import wraps
from types import ModuleType
from typing import Any, Final

SERVER_ERROR: Final = 500

on_server_error: ContextVar[Callable[[str], None] | None] = ContextVar("on_server_error", default=None)
"""Gets the method and the path of each request that was answered with HTTP 500, such as `POST /orders`."""
_wrapping = threading.Lock()


def watch_clients() -> None:
    """Wraps the clients that have been imported by now."""
    if not sys.modules.keys().isdisjoint(_unwrapped):
        with _wrapping:
            for name in _unwrapped.keys() & sys.modules.keys():
                if not getattr(sys.modules[name].__spec__, "_initializing", False):
                    _unwrapped.pop(name)(sys.modules[name])


def _received(status: int, request: Callable[[], str]) -> None:
    if status == SERVER_ERROR and (report := on_server_error.get()) is not None:
        report(request())


def _wrap_http_client(module: ModuleType) -> None:
    connection = module.HTTPConnection
    put_request, get_response = connection.putrequest, connection.getresponse

    @wraps(put_request)
    def putrequest(self: Any, method: str, url: str, *arguments: Any, **keywords: Any) -> Any:
        self._stormcellar_request = f"{method} {url.partition('?')[0]}"
        return put_request(self, method, url, *arguments, **keywords)

    @wraps(get_response)
    def getresponse(self: Any, *arguments: Any, **keywords: Any) -> Any:
        response = get_response(self, *arguments, **keywords)
        _received(response.status, lambda: getattr(self, "_stormcellar_request", "a request"))
        return response

    connection.putrequest, connection.getresponse = putrequest, getresponse


def _wrap_httpx(module: ModuleType) -> None:
    send_plain, send_async = module.Client.send, module.AsyncClient.send

    def seen(response: Any) -> Any:
        _received(response.status_code, lambda: f"{response.request.method} {response.request.url.path}")
        return response

    @wraps(send_plain)
    def send(*arguments: Any, **keywords: Any) -> Any:
        return seen(send_plain(*arguments, **keywords))

    @wraps(send_async)
    async def send_later(*arguments: Any, **keywords: Any) -> Any:
        return seen(await send_async(*arguments, **keywords))

    module.Client.send, module.AsyncClient.send = send, send_later


def _wrap_aiohttp(module: ModuleType) -> None:
    start_response = module.ClientResponse.start

    @wraps(start_response)
    async def start(self: Any, *arguments: Any, **keywords: Any) -> Any:
        started = await start_response(self, *arguments, **keywords)
        _received(self.status, lambda: f"{self.method} {self.url.path}")
        return started

    module.ClientResponse.start = start


_unwrapped: Final = {"http.client": _wrap_http_client, "httpx": _wrap_httpx, "aiohttp": _wrap_aiohttp}
