"""A client thread's connection to its node on a real cluster, opened by the first request. After an error
with an unknown outcome the thread gets a new one.

Connecting may take longer than an operation may. An attempt goes on after the operation that needed it, and
a later operation uses its connection. Meanwhile further attempts begin after growing pauses, as the first one
may have been lost in a partition. Without pauses, the attempts would add to the load that makes them slow.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf
from typing import Any, Final

import trio

from stormcellar.checkers.op_errors import RAISE_OP_TIMEOUT
from stormcellar.harness.core.interfaces.calls import Call, Caller, CallerWrapper, Refused, Undecided
from stormcellar.harness.core.interfaces.cluster import Cluster, NotSent
from stormcellar.harness.core.interfaces.readers import own_node_first
from stormcellar.harness.core.interfaces.store_rules import as_caller
from stormcellar.harness.core.runner.missing_key import missing_key
from stormcellar.harness.core.runner.operation import UNREACHABLE_PAUSE_S

SHARE: Final = 0.9
"""The part of an operation's timeout that is for the connection; the rest is for the request."""
PAUSE_MAX_S: Final = 2.0
"""Also the longest time to reach a node again after a partition, beside that of the connection itself."""
ATTEMPTS_MAX: Final = 5
CLOSE_S: Final = 1.0
"""The timeout for closing a session, which is then abandoned."""


class StillConnecting(NotSent):
    """The operation has reached its timeout without a connection, and the attempt goes on."""


class Connector:
    """The attempts of one client thread to connect to its node."""

    def __init__(self, cluster: Cluster, node: str, is_direct: bool = False) -> None:
        self._cluster = cluster
        self._node = node
        self._is_direct = is_direct
        self._attempts: list[trio.CancelScope] = []
        self._next_s = -inf
        self._pause_s = 0.0
        self._send, self._receive = trio.open_memory_channel[Caller | Exception](inf)

    async def session(self, timeout_s: float) -> Caller:
        """The first connection that opens; the other attempts then end. Raises the exception of the last
        attempt, and `StillConnecting`."""
        limit_s = timeout_s * SHARE
        if not self._attempts and not self._receive.statistics().current_buffer_used:
            self._next_s, self._pause_s = -inf, 0.0
        self._attempt(limit_s)
        with trio.move_on_after(limit_s):
            while True:
                ended = await self._receive.receive()
                if not isinstance(ended, Exception):
                    await self.close()
                    return ended
                if not self._attempts:
                    raise ended
        raise StillConnecting(f"no connection to {self._node} within {limit_s:g} s: {RAISE_OP_TIMEOUT}")

    async def close(self) -> None:
        """Ends all attempts."""
        while self._attempts:
            self._attempts.pop().cancel()
        while self._receive.statistics().current_buffer_used:
            await close(self._receive.receive_nowait())

    def _attempt(self, limit_s: float) -> None:
        """Begins an attempt, if one is due. It may replace the oldest one."""
        now = trio.current_time()
        if now < self._next_s:
            return
        if len(self._attempts) == ATTEMPTS_MAX:
            self._attempts.pop(0).cancel()
        self._pause_s = min(max(limit_s, 2 * self._pause_s), max(limit_s, PAUSE_MAX_S))
        self._next_s = now + self._pause_s
        scope = trio.CancelScope()
        self._attempts.append(scope)
        trio.lowlevel.spawn_system_task(self._connect, scope, name=f"connect to {self._node}")

    async def _connect(self, scope: trio.CancelScope) -> None:
        own_node_first.set(self._is_direct)
        with scope:
            ended: Caller | Exception
            try:
                ended = as_caller(await self._cluster.connect(self._node))
            except Exception as error:
                ended = error
            if scope in self._attempts:
                self._attempts.remove(scope)
                self._send.send_nowait(ended)
            else:
                await close(ended)


async def close(session: Caller | Exception | None) -> None:
    """Returns within `CLOSE_S`, and raises nothing."""
    if session is None or isinstance(session, Exception):
        return
    with trio.CancelScope(deadline=trio.current_time() + CLOSE_S, shield=True):
        try:
            await session.close()
        except Exception:
            pass  # the outcome of its last request has been recorded


class ClientConnection(CallerWrapper):
    """A `Caller` that connects when needed. If it is `doubtful`, it may only be closed."""

    def __init__(self, cluster: Cluster, node: str, is_direct: bool = False) -> None:
        self._connector = Connector(cluster, node, is_direct)
        self._session: Caller | None = None
        self.doubtful = False

    async def call(self, call: Call, timeout_s: float) -> Any:
        """As `Caller.call`; `timeout_s` includes the time to connect."""
        return await self._connected(lambda session, left_s: session.call(call, left_s), timeout_s, call)

    async def run(self, key: str | None, work: Callable[[Any], Any], timeout_s: float) -> Any:
        return await self._connected(lambda session, left_s: session.run(key, work, left_s), timeout_s)

    async def _connected(
        self, request: Callable[[Any, float], Awaitable[Any]], timeout_s: float, call: Call | None = None
    ) -> Any:
        """`request` gets the session and the time that is left."""
        began = trio.current_time()
        try:
            if self._session is not None:
                try:
                    return await request(self._session, timeout_s)
                except NotSent:  # the node has closed it since it was last used
                    await self._drop()
            self._session = await self._connector.session(timeout_s)
            return await request(self._session, began + timeout_s - trio.current_time())
        except (Refused, Undecided, StillConnecting):
            raise
        except Exception as error:  # `NotSent`, `Lost`, or any exception of a user's own session
            self.doubtful = call is None or missing_key(error, call) is None
            if isinstance(error, NotSent):
                await trio.sleep_until(began + UNREACHABLE_PAUSE_S)
            raise

    async def close(self) -> None:
        """Returns soon, and raises nothing."""
        self.doubtful = True
        await self._connector.close()
        await self._drop()

    async def _drop(self) -> None:
        session, self._session = self._session, None
        await close(session)
