"""The program of a node that holds an instance of a user's class: `python -m ... HOST PORT DATA`.

Plain methods run in a thread for each client, and `async` methods as tasks of one asyncio loop. If the
instance is a context manager, it is entered before the first call and left when the node is stopped with
SIGTERM.

A graceful restart refuses new calls, gives running plain methods a second to return, and then leaves the
object's context. A call that is still running may then fail, and its outcome is recorded as unknown.
"""

from __future__ import annotations

import asyncio
import base64
import contextvars
import hmac
import inspect
import os
import pickle
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Awaitable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, suppress
from functools import partial
from io import BufferedRWPair
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.core.interfaces.calls import Call, Refused, Undecided
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.core.runner.missing_key import FOUND, missing_key
from stormcellar.harness.definitions.database.cancellation import CancelPoint, Order, cancelling
from stormcellar.harness.definitions.scenario.abbreviations import abbreviated
from stormcellar.harness.definitions.scenario.declarations import Scenario
from stormcellar.harness.definitions.scenario.performer import Context, Performer
from stormcellar.harness.definitions.service.frames import OBJECT_FILE, SECRET_FILE, receive, send
from stormcellar.trace_context import traceparent

FINISH_S: Final = 1.0
POLL_S: Final = 0.01


class ObjectNode:
    """Each `async` call gets a copy of `variables`, as a task does that is created after the setup."""

    def __init__(
        self, instance: object, secret: bytes, loop: asyncio.AbstractEventLoop, variables: contextvars.Context
    ) -> None:
        self._variables = variables
        self._instance = instance
        self._performer = Performer(instance) if isinstance(instance, Scenario) else None
        self._secret = secret
        self._loop = loop
        self._is_stopping = False
        self._calling: set[int] = set()
        """The threads that are within a plain method."""

    def stop(self) -> None:
        """Stops the loop, and refuses further calls, as a server does before it shuts down. A running call
        that raises from now on is no bug, because its instance is being closed."""
        self._is_stopping = True
        self._loop.stop()

    def finish_calls(self) -> None:
        """Gives the plain methods that are running some time to return, before their instance is closed. One
        that was admitted just before the signal would otherwise find it closed at its first line."""
        end_s = time.monotonic() + FINISH_S
        while self._calling and time.monotonic() < end_s:
            time.sleep(POLL_S)

    def accept(self, listener: socket.socket) -> None:
        while True:
            connection, _ = listener.accept()
            threading.Thread(target=self._serve, args=(connection,), name="client", daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with suppress(OSError), connection, connection.makefile("rwb") as stream:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if not hmac.compare_digest(stream.read(len(self._secret)), self._secret):
                return
            while True:
                send_value(stream, *self._answer(stream, *receive(stream)))

    def _answer(
        self, stream: BufferedRWPair, point: CancelPoint | None, kind: str, *details: Any
    ) -> tuple[str, Any]:
        try:
            self._calling.add(thread := threading.get_ident())
            try:
                self._refuse_if_stopping()
                result = self._call(*details) if kind == "method" else self._perform(stream, *details)
            finally:
                self._calling.discard(thread)
            if inspect.isawaitable(result):
                order = None if point is None else Order(point, partial(_report_cancelled, stream))
                variables = self._variables.copy()
                variables.run(traceparent.set, traceparent.get())  # so that its statements have an operation
                task = variables.run(
                    asyncio.run_coroutine_threadsafe, self._awaited(result, order), self._loop
                )
                result = task.result()
            return "result", result
        except Refused as refusal:
            return "refused", str(refusal)
        except Undecided as doubt:
            return "error", str(doubt)
        except Exception as error:
            if kind == "method" and details[0] in FOUND and missing_key(error, Call(*details)):
                return "result", FOUND[details[0]]
            if isinstance(error, AssertionError):
                traceback.print_exc()
            elif self._is_stopping:
                return "error", f"the node was stopping ({type(error).__name__})"
            return "error", recorded(error)

    def _refuse_if_stopping(self) -> None:
        if self._is_stopping:
            raise Refused("the node is stopping")

    async def _awaited(self, result: Awaitable[Any], order: Order | None) -> Any:
        self._refuse_if_stopping()  # the signal may have arrived while the call waited for the loop
        return await (result if order is None else cancelling(result, order))

    def _call(self, name: str, key: str | None, arguments: tuple[Any, ...]) -> Any:
        return getattr(self._instance, name)(*(arguments if key is None else (key, *arguments)))

    def _perform(self, stream: BufferedRWPair, request: Any, node: Any) -> Any:
        def operations() -> Any:
            send(stream, ("operations", None))
            return receive(stream)

        assert self._performer is not None
        reporting = [partial(send_value, stream, kind) for kind in ("chosen", "noted")]
        return self._performer.call(request, node, Context(operations, *reporting))


def send_value(stream: BufferedRWPair, kind: str, value: Any) -> None:
    """Sends a value that cannot be pickled, such as a connection, as its text."""
    try:
        send(stream, (kind, value))
    except (pickle.PicklingError, TypeError, AttributeError):
        send(stream, (kind, abbreviated(value)))


def _report_cancelled(stream: BufferedRWPair, place: str) -> None:
    with suppress(OSError):  # the operation is cancelled even if its client has gone
        send(stream, ("cancelled", place))


async def _context_variables() -> contextvars.Context:
    return contextvars.copy_context()


def main(host: str, port: str, data: str) -> None:
    home = Path(data).parent
    kind, arguments = pickle.loads(base64.b64decode((home / OBJECT_FILE).read_bytes()))
    is_async = any(inspect.iscoroutinefunction(member) for _, member in inspect.getmembers(kind))

    async def create() -> Any:
        return kind(**arguments)

    with asyncio.Runner() as runner:
        # Blocking libraries such as Django's ORM refuse to work inside a running loop.
        instance = runner.run(create()) if is_async else kind(**arguments)
        exits, loop = AsyncExitStack(), runner.get_loop()
        if isinstance(instance, AbstractAsyncContextManager):
            runner.run(exits.enter_async_context(instance))
        elif isinstance(instance, AbstractContextManager):
            exits.enter_context(instance)
        node = ObjectNode(instance, (home / SECRET_FILE).read_bytes(), loop, runner.run(_context_variables()))
        # The handler comes first, because the harness may stop a node as soon as its port is open.
        loop.add_signal_handler(signal.SIGTERM, node.stop)
        listener = socket.create_server((host, int(port)))
        threading.Thread(target=node.accept, args=(listener,), name="listener", daemon=True).start()
        loop.run_forever()
        node.finish_calls()
        runner.run(exits.aclose())


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except Exception:
        # A normal exit would wait for the threads that a failed setup has left behind, perhaps for ever.
        traceback.print_exc()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(1)
