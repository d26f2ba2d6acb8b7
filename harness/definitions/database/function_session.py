"""The outcome of one call of a client function: a result, a refusal, or unknown.

The outcome is unknown unless the operation certainly did not happen. Otherwise the checkers would report a
correct service, if an operation recorded as failed took effect after all.
"""

from __future__ import annotations

import inspect
import math
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

import msgspec
import trio

from stormcellar.checkers.op_errors import MISTAKE_PREFIX
from stormcellar.harness.core.interfaces.calls import Call, Refused, Results
from stormcellar.harness.core.interfaces.cluster import Lost, NotSent
from stormcellar.harness.core.runner.client_exceptions import never_connected, place
from stormcellar.harness.definitions.database.cancellation import Cancellations, cancelling, current
from stormcellar.harness.definitions.database.client_session import ClientThread
from stormcellar.harness.definitions.database.event_loops import EventLoops
from stormcellar.harness.definitions.database.late_calls import LateCalls, gave_up
from stormcellar.harness.definitions.database.node import Node

Function = Callable[..., Any]
OWN_WORK: Final = "perform"
"""The name under which `run` asks for cancellations. Recorded runs repeat only as long as it stays."""
ENDS: Final = (trio.Cancelled, KeyboardInterrupt, GeneratorExit)
"""Exceptions that belong to the harness' own event loop."""

service_values: ContextVar[Callable[[], Mapping[str, Any]]] = ContextVar("service_values", default=dict)
"""Within a client's call, it returns `Database.scenario_values` for that client's node."""


class FunctionSession:
    """Implements `Caller` with `functions` by the name of their operation. A plain function is called in a
    thread, an `async` one in an event loop (`event_loops.py`). At the timeout the call is abandoned, with an
    unknown outcome. `mistaken` gets a message for each error that makes the whole run useless.

    `enter` moves a thread into the clients' network, if they have one of their own. An `async` function then
    runs in an asyncio loop of that thread. `before_call` may raise `NotSent`."""

    def __init__(
        self,
        node: Node,
        functions: Mapping[str, Function],
        mistaken: Callable[[str], None] = lambda _: None,
        late: LateCalls | None = None,
        loops: EventLoops | None = None,
        enter: Callable[[], None] | None = None,
        cancellations: Cancellations | None = None,
        values: Callable[[], Mapping[str, Any]] = dict,
        before_call: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._before_call = before_call
        self.via: str | None = None
        self.position: Any = None
        self._node = node
        self._functions = functions
        self._mistaken = mistaken
        self._late = late or LateCalls()
        self._loops = loops or EventLoops()
        self._enter = enter
        self._values = values
        self._cancellations = cancellations or Cancellations()
        self._thread: ClientThread | None = None
        self._results = Results()

    async def call(self, call: Call, timeout_s: float) -> Any:
        if self._before_call is not None:
            await self._before_call()
        with self._within(timeout_s):
            function = self._functions[call.method]
            answered = await self._called(call.method, call.key, function, call.key, *call.arguments)
            result, self.via, self.position = self._results.settled(call, answered)
            return self._as_recorded(result)

    async def run(self, key: str | None, work: Function, timeout_s: float) -> Any:
        """Calls `work` with the node, for the operation with this key."""
        if self._before_call is not None:
            await self._before_call()
        with self._within(timeout_s):
            return self._as_recorded(await self._called(OWN_WORK, key, work))

    @contextmanager
    def _within(self, timeout_s: float) -> Iterator[None]:
        """Limits the time of a call, and translates its exceptions."""
        self._late.check()
        try:
            with trio.fail_after(max(0.0, timeout_s)):
                yield
        except Refused:
            raise
        except trio.TooSlowError:
            raise gave_up(self._node.name, timeout_s) from None
        except Exception as error:
            if never_connected(error):
                raise NotSent(f"{self._node.name} refuses connections") from None
            raise
        except ENDS:
            raise
        except BaseException as error:  # such as `pytest.fail`, which must not end the harness' loop
            if isinstance(error, BaseExceptionGroup) and error.subgroup(ENDS):
                raise
            sentence = f"{MISTAKE_PREFIX}ended with {type(error).__name__}: {error}{place(error) or ''}"
            self._mistaken(sentence)
            raise Lost(sentence) from None

    async def _called(self, name: str, key: str | None, function: Function, *arguments: Any) -> Any:
        order = self._cancellations.order(self._node.name, f"{name} {key}")

        def call() -> Any:
            current.order = order
            service_values.set(self._values)
            answered = function(self._node, *arguments)
            return cancelling(answered, order) if order and inspect.isawaitable(answered) else answered

        if self._enter is not None:
            return await self._in_thread(call)
        if inspect.iscoroutinefunction(function):
            answered = call()
        else:  # in a tuple, or the thread would await it
            (answered,) = await self._in_thread(lambda: (call(),))
        return await self._loops.wait(name, function, answered) if inspect.isawaitable(answered) else answered

    async def _in_thread(self, call: Callable[[], Any]) -> Any:
        self._thread = self._thread or ClientThread(self._enter or (lambda: None), self._late)
        try:
            return await self._thread.run(math.inf, call)
        except trio.Cancelled:  # the thread is still busy
            await self.close()
            raise

    def _as_recorded(self, answered: Any) -> Any:
        """The result as it is read back from the history's file, so that both are checked alike."""
        try:
            if isinstance(answered, (bytes, bytearray, memoryview)):
                raise TypeError("it is bytes")
            if isinstance(answered, float) and not math.isfinite(answered):
                raise ValueError("it is not a number")
            return msgspec.json.decode(msgspec.json.encode(answered))
        except (TypeError, ValueError, msgspec.MsgspecError) as error:
            sentence = f"{MISTAKE_PREFIX}returned {answered!r:.80}, which JSON cannot represent: {error}"
            self._mistaken(sentence)
            raise Lost(sentence) from None

    async def close(self) -> None:
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.end()
