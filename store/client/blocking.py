"""The client for code without an event loop, such as a script or a Django view.

It runs the coroutines of `Operations` itself. None of them ever suspends, because its requests and pauses
block the calling thread instead.
"""

from __future__ import annotations

import inspect
import math
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from contextvars import ContextVar, copy_context
from functools import partial, wraps
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from stormcellar.store.client import read_models, streams
from stormcellar.store.client.bridge import Bridge
from stormcellar.store.client.leases import TTL_S, Lease
from stormcellar.store.client.locks import Lock
from stormcellar.store.client.loops import Loop, Step
from stormcellar.store.client.operations import TIMEOUT_S, Operations
from stormcellar.store.client.tokens import BaseToken
from stormcellar.store.client.values import Data
from stormcellar.store.core.data.streams import Event
from stormcellar.store.core.messages import Body, Response
from stormcellar.store.net.address import Address
from stormcellar.store.net.security import PLAIN, Security

P = ParamSpec("P")
T = TypeVar("T")

_interruptions: ContextVar[list[BaseException] | None] = ContextVar("interruptions", default=None)
"""Within `_ThreadLoop.finish`, the exception that is raised at its end."""


def _finish(awaitable: Awaitable[T]) -> T:
    try:
        next(awaitable.__await__())
    except StopIteration as end:
        result: T = end.value
        return result
    raise RuntimeError("the blocking client cannot await anything but its own operations")


def _blocking(method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    """A method that calls `method` with the object's `_inner`, and blocks until that has returned."""

    @wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return _finish(method(self._inner, *args, **kwargs))

    return call


def _iterating(
    method: Callable[Concatenate[Any, P], AsyncIterator[T]],
) -> Callable[Concatenate[Any, P], Iterator[T]]:
    """As `_blocking`, for a method that returns an asynchronous iterator."""

    @wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        items = method(self._inner, *args, **kwargs)
        while True:
            try:
                item = _finish(anext(items))
            except StopAsyncIteration:
                return
            yield item

    return call


@contextmanager
def _entered(manager: AbstractAsyncContextManager[T]) -> Iterator[T]:
    value = _finish(manager.__aenter__())
    try:
        yield value
    except BaseException as error:
        _finish(manager.__aexit__(type(error), error, error.__traceback__))
        raise
    _finish(manager.__aexit__(None, None, None))


class _ThreadLoop(Loop):
    def now(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    @asynccontextmanager
    async def repeating(self, every_s: float, step: Step) -> AsyncIterator[None]:
        is_over = threading.Event()

        def repeat() -> None:
            while not is_over.wait(every_s):
                _finish(step())

        thread = threading.Thread(target=repeat, name="stormcellar lease", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    async def run_all(self, steps: Sequence[Step]) -> None:
        def run(step: Step) -> None:
            _finish(step())

        threads = ThreadPoolExecutor(max(1, len(steps)), "stormcellar batch")
        try:
            for future in [threads.submit(copy_context().run, run, step) for step in steps]:
                future.result()
        finally:
            threads.shutdown(wait=False)  # an interrupted caller does not wait

    async def finish(self, work: Coroutine[Any, Any, T]) -> T:
        """Blocking code is cancelled by an exception from a signal handler, such as `KeyboardInterrupt`. The
        first one is held back, and a second one ends the work."""
        if _interruptions.get() is not None:
            return await work
        held: list[BaseException] = []
        before = _interruptions.set(held)
        try:
            return await work
        finally:
            _interruptions.reset(before)
            if held:
                raise held[0]


def _result(future: Future[T]) -> T:
    if (held := _interruptions.get()) is not None and not held:
        try:
            wait([future])
        except BaseException as interruption:
            held.append(interruption)
    return future.result()


class _Blocked(Operations):
    loop = _ThreadLoop()

    def __init__(self, bridge: Bridge) -> None:
        self._bridge = bridge
        self.known_cluster = bridge.known_cluster

    async def request(self, body: Body, timeout_s: float = TIMEOUT_S) -> Response:
        return _result(self._bridge.submit(lambda store: store.request(body, timeout_s)))


class BlockingLease:
    """As `Lease`."""

    def __init__(self, lease: Lease) -> None:
        self._inner = lease

    @property
    def is_held(self) -> bool:
        return self._inner.is_held

    put = _blocking(Lease.put)
    renew = _blocking(Lease.renew)
    wait_lost = _blocking(Lease.wait_lost)


class BlockingToken(BaseToken):
    """As `Token`."""

    def wait_lost(self, timeout_s: float = math.inf) -> bool:
        """See `Lease.wait_lost`."""
        return _finish(self._lease.wait_lost(timeout_s))


class BlockingLock:
    """As `Lock`, for a plain `with`."""

    def __init__(self, lock: Lock) -> None:
        self._inner = lock

    @property
    def is_held(self) -> bool:
        return self._inner.is_held

    def __enter__(self) -> BlockingToken:
        token = _finish(self._inner.__aenter__())
        return BlockingToken.of(int(token), token._lease)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        _finish(self._inner.__aexit__(kind, error, traceback))

    acquire = _blocking(Lock.acquire)
    renew = _blocking(Lock.renew)
    release = _blocking(Lock.release)
    wait_lost = _blocking(Lock.wait_lost)


class BlockingRows:
    """As `Rows`."""

    def __init__(self, rows: read_models.Rows) -> None:
        self._inner = rows
        self.put = rows.put

    get = _blocking(read_models.Rows.get)


Update = Callable[[BlockingRows, str, Event], None]


class _AsyncUpdate:
    """Versions of a read model are compared by the function in `blocking`."""

    def __init__(self, update: Update) -> None:
        self._update = update
        while isinstance(update, partial):
            update = update.func
        if inspect.iscoroutinefunction(update):
            raise TypeError("the blocking client takes a plain function for a read model, not an async one")
        self.blocking = update

    async def __call__(self, rows: read_models.Rows, stream: str, event: Event) -> None:
        self._update(BlockingRows(rows), stream, event)


class BlockingCluster:
    """Has the methods of `Operations`, and those of streams and read models, without `await`.

    Any number of threads may share it. It connects when it is first used, and again after a fork, so a web
    application can keep one in a global variable. `with` also checks at once that a node is up."""

    def __init__(
        self,
        seeds: Iterable[Address | str],
        cluster: str,
        timeout_s: float = TIMEOUT_S,
        security: Security = PLAIN,
    ) -> None:
        self._bridge = Bridge(seeds, cluster, security)
        self._inner = _Blocked(self._bridge)
        self._timeout_s = timeout_s

    def __enter__(self) -> Self:
        try:
            self._bridge.submit(lambda store: store.locate_now(self._timeout_s)).result()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Watches end, also in other threads, and other requests in progress raise `Lost`."""
        self._inner.is_closed = True
        self._bridge.close().result()

    request = _blocking(_Blocked.request)
    get = _blocking(Operations.get)
    put = _blocking(Operations.put)
    cas = _blocking(Operations.cas)
    delete = _blocking(Operations.delete)
    entry = _blocking(Operations.entry)
    put_if = _blocking(Operations.put_if)
    delete_if = _blocking(Operations.delete_if)
    expire = _blocking(Operations.expire)
    leader = _blocking(Operations.leader)
    read = _blocking(Operations.read)
    siblings = _blocking(Operations.siblings)
    count = _blocking(Operations.count)
    elements = _blocking(Operations.elements)
    fields = _blocking(Operations.fields)
    incr = _blocking(Operations.incr)
    change_elements = _blocking(Operations.change_elements)
    change_fields = _blocking(Operations.change_fields)
    inspect = _blocking(Operations.inspect)
    multi_get = _blocking(Operations.multi_get)
    scan_page = _blocking(Operations.scan_page)
    delete_prefix = _blocking(Operations.delete_prefix)
    transact = _blocking(Operations.transact)
    status = _blocking(Operations.status)
    locate = _blocking(Operations.locate)
    watch = _iterating(Operations.watch)
    leaders = _iterating(Operations.leaders)
    scan_pages = _iterating(Operations.scan_pages)
    scan = _iterating(Operations.scan)

    append = _blocking(streams.append)
    events = _iterating(streams.read)
    follow = _iterating(streams.follow)
    read_row = _blocking(read_models.read_row)
    read_rows = _iterating(read_models.read_rows)

    def admin(self, action: str, timeout_s: float = TIMEOUT_S, **arguments: str) -> str:
        """As `Operations.admin`."""
        return _finish(self._inner.admin(action, timeout_s, **arguments))

    def project(
        self, prefix: str, model: str, update: Update, *, until_idle: bool = False, version: str = ""
    ) -> None:
        """As `read_models.project`, with a plain function."""
        adapted = _AsyncUpdate(update)
        _finish(
            read_models.project(self._inner, prefix, model, adapted, until_idle=until_idle, version=version)
        )

    def rebuild(self, prefix: str, model: str, update: Update, *, version: str = "") -> None:
        """As `read_models.rebuild`, with a plain function."""
        _finish(read_models.rebuild(self._inner, prefix, model, _AsyncUpdate(update), version=version))

    @contextmanager
    def lease(self, ttl_s: float = TTL_S, timeout_s: float = TIMEOUT_S) -> Iterator[BlockingLease]:
        """As `Operations.lease`. A thread renews it."""
        with _entered(self._inner.lease(ttl_s, timeout_s)) as lease:
            yield BlockingLease(lease)

    def lock(
        self, name: str, ttl_s: float = TTL_S, *, wait_s: float = math.inf, timeout_s: float = TIMEOUT_S
    ) -> BlockingLock:
        """As `Operations.lock`. A thread renews it."""
        return BlockingLock(self._inner.lock(name, ttl_s, wait_s=wait_s, timeout_s=timeout_s))

    def election(
        self,
        name: str,
        value: Data,
        ttl_s: float = TTL_S,
        *,
        wait_s: float = math.inf,
        timeout_s: float = TIMEOUT_S,
    ) -> BlockingLock:
        """As `Operations.election`. A thread renews it."""
        return BlockingLock(self._inner.election(name, value, ttl_s, wait_s=wait_s, timeout_s=timeout_s))
