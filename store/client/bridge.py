"""A `Cluster` on trio in a thread of its own, for callers that do not run on trio.

Only single requests cross to that thread. So routing, retries and probes are those of `pool.py`, while the
operations above them, and the caller's own functions, run in the caller's thread or event loop.
"""

from __future__ import annotations

import os
import select
import sys
import threading
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

import trio

from stormcellar.store.client.errors import CLOSED, Lost, NotSent
from stormcellar.store.client.known_cluster import KnownCluster
from stormcellar.store.client.pool import Cluster, seed_addresses
from stormcellar.store.client.watches import watching
from stormcellar.store.net.address import Address
from stormcellar.store.net.security import Security
from stormcellar.trace_context import traceparent

T = TypeVar("T")
Job = Callable[[Cluster], Awaitable[T]]


class _Thread:
    """The trio loop of one process."""

    def __init__(self, cluster: Cluster) -> None:
        _refuse_green_threads()
        self.cluster = cluster
        self.ended: Future[None] = Future()
        self._ready = threading.Event()
        threading.Thread(target=self._run, name="stormcellar client", daemon=True).start()
        self._ready.wait()
        if self.ended.done():
            self.ended.result()

    def _run(self) -> None:
        self.ended.set_running_or_notify_cancel()
        try:
            trio.run(self._main)
        except BaseException as error:
            self.ended.set_exception(error)
        else:
            self.ended.set_result(None)
        self._ready.set()

    async def _main(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        try:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(self.cluster.keep_located)
                self._nursery.start_soon(self.cluster.keep_watching)
                self._ready.set()
        finally:
            await self.cluster.close()

    def submit(self, job: Job[T]) -> Future[T]:
        future: Future[T] = Future()
        context = traceparent.get(), watching.get()
        self._token.run_sync_soon(self._nursery.start_soon, self._carry_out, job, future, *context)
        return future

    async def _carry_out(self, job: Job[T], future: Future[T], trace: str, is_watching: bool) -> None:
        if not future.set_running_or_notify_cancel():
            return
        traceparent.set(trace)
        watching.set(is_watching)
        try:
            future.set_result(await job(self.cluster))
        except Exception as error:
            future.set_exception(error)
        finally:
            if not future.done():
                future.set_exception(Lost(CLOSED))

    def stop(self) -> Future[None]:
        self._token.run_sync_soon(self._nursery.cancel_scope.cancel)
        return self.ended


class Bridge:
    """Any thread may use it. It starts its own thread when that is first needed, and again in a forked child,
    so a server may create it before it forks its workers."""

    def __init__(self, seeds: Iterable[Address | str], cluster: str, security: Security) -> None:
        addresses = seed_addresses(seeds)
        self.known_cluster = KnownCluster()
        self._new_cluster = partial(Cluster, addresses, cluster, security, self.known_cluster)
        self._is_closed = False
        self._locks: dict[int, threading.Lock] = {}
        self._threads: dict[int, _Thread] = {}
        """Both by process id. A child never touches its parent's, not even to dispose of them, because both
        processes share the sockets."""

    def submit(self, job: Job[T]) -> Future[T]:
        """Runs `job` on trio. Raises `NotSent` after `close`."""
        process = os.getpid()
        with self._locks.setdefault(process, threading.Lock()):
            if self._is_closed:
                raise NotSent(CLOSED)
            if process not in self._threads:
                self._threads[process] = _Thread(self._new_cluster())
            return self._threads[process].submit(job)

    def close(self) -> Future[Any]:
        """Requests in progress end with `Lost`. The future is done when the thread has ended."""
        process = os.getpid()
        with self._locks.setdefault(process, threading.Lock()):
            self._is_closed = True
            thread = self._threads.pop(process, None)
        return _done() if thread is None else thread.stop()


def _refuse_green_threads() -> None:
    """gevent and eventlet remove `epoll`, and in one of their green threads trio would block all others."""
    monkey = sys.modules.get("gevent.monkey")
    is_green = monkey is not None and monkey.is_module_patched("threading")
    if is_green or (sys.platform == "linux" and not hasattr(select, "epoll")):
        raise RuntimeError(
            "the store's client needs real threads, but gevent or eventlet has patched this process; "
            "use threads instead (gunicorn -k gthread), or send HTTP requests to the nodes"
        )


def _done() -> Future[None]:
    future: Future[None] = Future()
    future.set_result(None)
    return future
