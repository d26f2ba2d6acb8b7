"""Awaits the coroutines of client functions, whether they are written for asyncio or for trio.

All asyncio functions share one loop that lives as long as the process, so that they can share a connection
pool. Functions for trio run in the harness' own loop. A function is taken to be written for trio if its
module imports trio. If that guess is wrong, the first call fails in a way that shows it, and later calls use
the other loop.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import cache
from typing import Any, Final

import trio

from stormcellar.harness.core.interfaces.cluster import Lost

NEEDS_ASYNCIO: Final = ("no running event loop", "unrecognized yield message", "no current event loop")
NEEDS_TRIO: Final = ("must be called from async context", "Task got bad yield", "must be called from a trio")
"""The messages with which each library reports that it runs in the other's loop."""


class OtherLoop(Lost):
    """A function was awaited in the wrong loop. Its next call gets the right one."""


def needs_other_loop(error: BaseException, signs: Sequence[str] = (*NEEDS_ASYNCIO, *NEEDS_TRIO)) -> bool:
    return any(sign in str(each) for each in _chain(error) for sign in signs)


class EventLoops:
    """Remembers which loop each function of a run needs."""

    def __init__(self) -> None:
        self._uses_trio: dict[str, bool] = {}

    async def wait(self, name: str, function: Callable[..., Any], awaitable: Awaitable[Any]) -> Any:
        """Returns the result of `awaitable`, which `function` has returned. Raises its exceptions, and
        `OtherLoop`."""
        uses_trio = self._uses_trio.setdefault(name, "trio" in getattr(function, "__globals__", ()))
        try:
            return await (awaitable if uses_trio else in_asyncio(awaitable))
        except Exception as error:
            if not needs_other_loop(error, NEEDS_ASYNCIO if uses_trio else NEEDS_TRIO):
                raise
            self._uses_trio[name] = not uses_trio
            needed = "asyncio" if uses_trio else "trio"
            raise OtherLoop(f"the function turned out to need {needed}, which it gets from now on") from None


async def in_asyncio(awaitable: Awaitable[Any]) -> Any:
    """Awaits it in the shared asyncio loop, and cancels it there if the caller is cancelled."""
    token, done = trio.lowlevel.current_trio_token(), trio.Event()

    def wake(_: Future[Any]) -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(done.set)

    future = asyncio.run_coroutine_threadsafe(_outcome(awaitable), _loop(os.getpid()))
    future.add_done_callback(wake)
    try:
        await done.wait()
    finally:
        future.cancel()
    if future.cancelled():
        raise Lost("the function's task was cancelled")
    result, error = future.result()
    if error is not None:
        raise error
    return result


async def _outcome(awaitable: Awaitable[Any]) -> tuple[Any, BaseException | None]:
    """Catches every exception but cancellation, because `SystemExit` would end the loop."""
    try:
        return await awaitable, None
    except (asyncio.CancelledError, GeneratorExit):
        raise
    except BaseException as error:
        return None, error


@cache
def _loop(pid: int) -> asyncio.AbstractEventLoop:
    """The loop of a process. A forked process needs its own, because threads do not survive a fork."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="asyncio clients", daemon=True).start()
    return loop


def _chain(error: BaseException) -> Iterator[BaseException]:
    seen: list[BaseException] = []
    inner: BaseException | None = error
    while inner is not None and inner not in seen:
        seen.append(inner)
        if isinstance(inner, RuntimeError | TypeError):
            yield inner
        first = inner.exceptions[0] if isinstance(inner, BaseExceptionGroup) else None
        inner = first or inner.__cause__ or inner.__context__
