"""Finds the line of the application that sends a request: the innermost frame outside the frameworks.

A module's location does not say whether it is a framework, because the race may well be in an installed
package, such as a rate limiter or a Django app. So the frameworks are listed here.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from types import CodeType, FrameType
from typing import Any, Literal

from stormcellar.harness.simulator.inside.known_libraries import KNOWN_LIBRARIES

_FRAMEWORKS = """
    aio_pika aiopg aioredis aiormq aiosmtplib amqp billiard boto3 botocore celery databases django
    django_redis eventlet flask_sqlalchemy gevent gunicorn kombu ninja peewee pika playhouse psycopg_pool
    pymemcache pymongo pymysql rest_framework sentry_sdk opentelemetry sqlmodel stripe tenacity backoff
    tortoise valkey vine wrapt
"""
FRAMEWORKS = frozenset({*_FRAMEWORKS.split(), *KNOWN_LIBRARIES, "stormcellar"}) - {"pytest", "_pytest"}
_ENTRIES = (
    *("asyncio.events.", "trio._core.", "threading.", "socketserver.", "runpy.", "uvicorn.", "gunicorn."),
    *("werkzeug.serving.", "django.core.handlers.", "django.core.management.", "starlette.middleware."),
    *("celery.app.trace.", "celery.worker.", "billiard.", "click."),
)
"""The modules that call the application. The frames outside them have only started a server or passed a
request on, so they are not the cause of what a framework sends by itself."""
WAITERS_MAX = 20
FRAMES_MAX = 16
"""The innermost frames may be those of wrappers and helpers (`statements/helpers.py`)."""

Role = Literal["application", "framework", "entry"]

_roles: dict[int, tuple[CodeType, Role]] = {}
"""By the identity of the code, because hashing a code object is slow."""


def origins(innermost: FrameType | None = None) -> tuple[tuple[str, int, str], ...]:
    """The file, line and function of the application's innermost frames, from the inside out. There are none
    if a framework sends the request by itself."""
    frames: list[FrameType] = []
    frame: FrameType | None = innermost or sys._getframe(1)
    while frame is not None and len(frames) < FRAMES_MAX and (role := _role(frame)) != "entry":
        if role == "application":
            frames.append(frame)
        frame = frame.f_back
    frames = frames or waiting_frames()[::-1][:FRAMES_MAX]
    return tuple([(it.f_code.co_filename, it.f_lineno, it.f_code.co_name) for it in frames])


def is_application(frame: FrameType) -> bool:
    return _role(frame) == "application"


def _role(frame: FrameType) -> Role:
    if (known := _roles.get(id(frame.f_code))) is None:
        known = _roles[id(frame.f_code)] = frame.f_code, _role_of(frame)
    return known[1]


def _role_of(frame: FrameType) -> Role:
    spec, file = frame.f_globals.get("__spec__"), frame.f_code.co_filename
    module = f"{spec.name if spec else frame.f_globals.get('__name__')}."
    package = module.partition(".")[0]
    if module.startswith(_ENTRIES):
        return "entry"
    is_standard = package in sys.stdlib_module_names and file.startswith((sys.base_prefix, "<"))
    is_demo = module.startswith("stormcellar.harness.commands.demos.")
    is_framework = is_standard or file.startswith("<") or (package in FRAMEWORKS and not is_demo)
    return "framework" if is_framework else "application"


def waiting_frames() -> list[FrameType]:
    """The frames of the application that await the present task or thread, from the outside in.

    Libraries for asyncio often send from a task or a thread of their own, as with `wait_for` or Django's
    `aget`. The application is then not on the stack, but the callbacks of the futures lead to its task."""
    if (asyncio := sys.modules.get("asyncio")) is None:
        return []
    futures = [*_own_futures(asyncio)]
    for future in futures:
        if isinstance(future, asyncio.Task) and (frames := [*_application_frames(future.get_coro())]):
            return frames
        for waiter in _waiters(future):
            if asyncio.isfuture(waiter) and waiter not in futures and len(futures) < WAITERS_MAX:
                futures.append(waiter)
    return []


def _own_futures(asyncio: Any) -> Iterator[Any]:
    if (loop := asyncio._get_running_loop()) and (task := asyncio.current_task(loop)):
        yield task
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_code.co_qualname == "_WorkItem.run":
            yield frame.f_locals["self"].future
        frame = frame.f_back


def _waiters(future: Any) -> Iterator[Any]:
    """Everything that the callbacks of a future refer to."""
    of_asyncio = [callback for callback, _ in getattr(future, "_callbacks", None) or ()]
    for callback in of_asyncio or getattr(future, "_done_callbacks", []):
        yield getattr(callback, "__self__", None)
        yield from callback.args if isinstance(callback, partial) else ()
        for cell in getattr(callback, "__closure__", None) or ():
            with suppress(ValueError):  # the cell is empty
                yield cell.cell_contents


def _application_frames(coroutine: Any) -> Iterator[FrameType]:
    """Those of a task that waits, from the outside in."""
    frames: list[FrameType] = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None and not coroutine.cr_running:
        if (role := _role(frame)) != "framework":
            frames = [*frames, frame] if role == "application" else []
        coroutine = coroutine.cr_await
    return iter(frames)
