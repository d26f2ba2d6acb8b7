"""The connection of one `Client`: its methods run in a thread of its own, in the clients' network."""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from queue import SimpleQueue
from typing import Any, Final

import trio

from stormcellar.checkers.op_errors import ErrorKind, kind_of
from stormcellar.harness.core.interfaces.calls import Call, Results
from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.runner.client_exceptions import never_connected, recorded
from stormcellar.harness.definitions.database.behaviours import switch_on
from stormcellar.harness.definitions.database.clients import Client
from stormcellar.harness.definitions.database.commands import CALLS
from stormcellar.harness.definitions.database.late_calls import LateCalls, gave_up
from stormcellar.trace_context import traceparent

CLOSE_S: Final = 1.0
THREAD_NAME: Final = "stormcellar client"


@dataclass(slots=True)
class _Job:
    """A call of a function. A `Future` would take longer, and every operation is one of these."""

    function: Callable[..., Any]
    arguments: tuple[Any, ...] = ()
    traceparent: str = ""
    on_done: Callable[[], None] = lambda: None
    result: Any = None
    error: BaseException | None = None
    has_ended: bool = False

    def done(self) -> bool:
        return self.has_ended


class ClientThread:
    """Runs functions one after the other in one thread, which first calls `enter`. Awaitable results are
    awaited in the thread's own asyncio loop."""

    def __init__(self, enter: Callable[[], None], late: LateCalls | None = None) -> None:
        self._late = late or LateCalls()
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        # No `ThreadPoolExecutor`, as Python would not exit before a client that hangs.
        threading.Thread(target=self._work, args=(enter,), name=THREAD_NAME, daemon=True).start()

    async def run(self, limit_s: float, function: Callable[..., Any], *arguments: Any) -> Any:
        """Raises the function's exceptions, and `trio.TooSlowError` at the timeout. The function then goes
        on, and the thread is busy until it ends."""
        token, done = trio.lowlevel.current_trio_token(), trio.Event()

        def wake() -> None:
            with suppress(trio.RunFinishedError):  # nobody waits any more
                token.run_sync_soon(done.set)

        job = _Job(function, arguments, traceparent.get(), wake)
        self._jobs.put(job)
        try:
            # `fail_after` would take much longer, and every operation comes through here.
            with trio.CancelScope(deadline=trio.current_time() + max(0.0, limit_s)) as scope:
                await done.wait()
            if scope.cancelled_caught:
                raise trio.TooSlowError
        finally:
            if not job.done():
                self._late.add(job)
        self._late.answered()
        if job.error is not None:
            raise job.error
        return job.result

    def end(self, *last: Callable[[], Any]) -> None:
        """Ends the thread after its jobs, of which these are the last."""
        for function in last:
            self._jobs.put(_Job(function))
        self._jobs.put(None)

    def _work(self, enter: Callable[[], None]) -> None:
        with closing(asyncio.Runner()) as runner:  # which opens files when it is first used
            entered = False
            while (job := self._jobs.get()) is not None:
                try:
                    if not entered:
                        enter()
                        entered = True
                    traceparent.set(job.traceparent)
                    result = job.function(*job.arguments)
                    if inspect.isawaitable(result):
                        result = runner.run(_awaited(result), context=copy_context())
                    job.result = result
                except BaseException as error:  # such as `SystemExit`; the caller decides
                    job.error = error
                job.has_ended = True
                job.on_done()


async def _awaited(result: Any) -> Any:
    return await result


class ClientSession:
    """Implements `Caller`."""

    def __init__(self, client: Client, thread: ClientThread) -> None:
        self.via: str | None = None
        self.roams = getattr(client, "uses_own_node", False) is not True and len(client.nodes) > 1
        """Whether the client may use other nodes than its own."""
        self.position: Any = None
        self.before_call: Callable[[], Awaitable[None]] | None = None
        """It may raise `NotSent`."""
        self._client = client
        self._thread = thread
        self._results = Results()

    @classmethod
    async def open(
        cls, client: Client, enter: Callable[[], None], limit_s: float, late: LateCalls | None = None
    ) -> ClientSession:
        """Raises `NotSent` if the client cannot connect. `late`: those of its node."""
        if late is not None:
            late.check()
        thread = ClientThread(enter, late)
        switch_on(client, None)
        try:
            await thread.run(limit_s, client.open)
        except (trio.Cancelled, trio.TooSlowError) as error:
            thread.end(client.close)  # as it may connect after all
            if isinstance(error, trio.Cancelled):
                raise
            raise NotSent(f"{client.node.name}: no connection within {limit_s:g} s") from None
        except Exception as error:
            thread.end()
            text = recorded(error)
            is_bug = kind_of(text) is ErrorKind.EXCEPTION  # which must remain in front
            raise NotSent(text if is_bug else f"{client.node.name}: {text}") from error
        finally:
            switch_on(client, ())
        return cls(client, thread)

    async def call(self, call: Call, timeout_s: float) -> Any:
        if self.before_call is not None:
            await self.before_call()
        self._client.level, self._client.run_seed = call.level, call.run_seed
        self._client.padded_size, self._client._via_of_call = call.value_size, None
        switch_on(self._client, call.behaviours)
        own = CALLS.get(call.method)
        method = getattr(self._client, call.method) if own is None else partial(own, self._client)
        arguments = call.arguments if call.key is None else (call.key, *call.arguments)
        try:
            answered = await self._thread.run(timeout_s, method, *arguments)
        except trio.TooSlowError:
            server = "the client's server" if self.roams else self._client.node.name
            raise gave_up(server, timeout_s) from None
        except Exception as error:
            if never_connected(error):
                raise NotSent(f"a client of {self._client.node.name} could not connect") from None
            raise
        result, self.via, self.position = self._results.settled(call, answered)
        self.via = self.via or self._client._via_of_call
        if self.via is None and getattr(self._client, "uses_own_node", False) is True:
            self.via = self._client.node.name
        return result

    async def close(self) -> None:
        try:
            for client in (self._client, *self._client.beside.values()):
                await self._thread.run(CLOSE_S, client.close)
        finally:
            self._thread.end()
