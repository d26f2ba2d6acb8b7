"""Lets clients on this machine reach addresses inside the cluster, through one unprivileged pod.

`kubectl port-forward` would not do, because its connections come from inside the server's own pod, past any
Service and any partition, and because it exits when the server does.

A local port accepts at once, so a server's refusal looks like a connection that was closed. Clients may then
record an outcome as unknown that they could otherwise have known to be a failure, but never the reverse.
"""

from __future__ import annotations

import json
import math
import socket
import threading
from collections.abc import Callable, Hashable
from contextlib import suppress
from itertools import count
from typing import Final

import trio

from stormcellar.harness.cluster.kubernetes.agent_link import AgentLink
from stormcellar.harness.cluster.kubernetes.agents.frames import CHUNK_BYTES, CREDIT, WINDOW, Frame, Kind
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.own_pods import relay_manifest
from stormcellar.harness.cluster.real_nodes import Background

PATIENCE_S: Final = 5.0
"""A relay that stalls for longer counts as broken, or its stall would be taken for the database's outage."""
SLOW_S: Final = 0.5
"""A client needs several round trips to connect, so it may time out if they take this long."""

Target = Callable[[], tuple[str, int] | None]
"""Returns the host and the port for a new connection, or None if there is none at the moment."""


class _Connection:
    def __init__(self) -> None:
        self.window = trio.Semaphore(WINDOW)
        self.inbox, self.responses = trio.open_memory_channel[bytes](math.inf)


class Relay:
    """If it breaks, `failure` has the reason, and `on_broken` gets it before any client notices."""

    def __init__(self, kubectl: Kubectl, image: str, on_broken: Callable[[str], None]) -> None:
        self.failure = ""
        self._on_broken = on_broken
        manifest = relay_manifest(kubectl.namespace, image)
        self._link = AgentLink(kubectl, manifest, ("frames", "relay"), PATIENCE_S, self._receive, self._break)
        self._channels = count(1)
        self._connections: dict[int, _Connection] = {}
        self._listeners: dict[Hashable, socket.socket] = {}
        self._listing = threading.Lock()
        self._new_listener, self._new_listeners = trio.open_memory_channel[tuple[socket.socket, Target]](
            math.inf
        )
        self._work = Background()

    @property
    def addresses(self) -> tuple[str, ...]:
        """Those from which the servers see our clients come."""
        return self._link.addresses

    def notes(self) -> list[str]:
        """Says if the relay was slow enough to distort the figures of the database."""
        trips_s = self._link.round_trips_s
        if not (slow := [trip_s for trip_s in trips_s if trip_s > SLOW_S]):
            return []
        return [
            f"{len(slow)} of {len(trips_s)} round trips to the relay pod took over {SLOW_S:g} s, and at most "
            f"{max(slow):.1f} s, so some timeouts and outages may not be the database's"
        ]

    async def start(self) -> None:
        """Raises `ClusterError`."""
        self._token = trio.lowlevel.current_trio_token()
        await self._link.start()
        self._work.start(self._serve)

    async def aclose(self) -> list[str]:
        """Safe at any time, and more than once. Returns its pod if that could not be removed."""
        with trio.CancelScope(shield=True):
            await self._work.stop()
            with self._listing:
                for listener in self._listeners.values():
                    listener.close()
                self._listeners.clear()
        return await self._link.aclose()

    def port(self, host: str, port: int) -> int:
        """The port of 127.0.0.1 that leads there. The relay's pod resolves the name for each connection."""
        return self.port_of((host, port), lambda: (host, port))

    def port_of(self, key: Hashable, target: Target) -> int:
        """As `port`, for a target that may change. The same `key` gives the same port. Any thread may call
        either method after `start`."""
        with self._listing:
            if key not in self._listeners:
                self._listeners[key] = listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
                self._token.run_sync_soon(self._new_listener.send_nowait, (listener, target))
            return int(self._listeners[key].getsockname()[1])

    async def _serve(self) -> None:
        async with trio.open_nursery() as nursery:
            async for listener, target in self._new_listeners:
                nursery.start_soon(self._accept, listener, target, nursery)

    async def _accept(self, listener: socket.socket, target: Target, nursery: trio.Nursery) -> None:
        try:
            async with trio.SocketListener(trio.socket.from_stdlib_socket(listener.dup())) as clients:
                while True:
                    nursery.start_soon(self._carry, await clients.accept(), target)
        except OSError as error:
            self._link.fail(f"this machine cannot accept its clients: {error}")

    async def _carry(self, client: trio.SocketStream, target: Target) -> None:
        async with client:
            if self.failure or (address := target()) is None:
                return
            channel = next(self._channels)
            connection = self._connections[channel] = _Connection()
            self._link.send(Frame(Kind.OPEN, channel, json.dumps(address).encode()))
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._copy_requests, client, channel, nursery.cancel_scope)
                    with suppress(trio.BrokenResourceError):
                        await self._copy_responses(connection, client, channel)
                    nursery.cancel_scope.cancel()
            finally:
                del self._connections[channel]
                self._link.send(Frame(Kind.CLOSE, channel))

    async def _copy_requests(self, client: trio.SocketStream, channel: int, both: trio.CancelScope) -> None:
        with suppress(trio.BrokenResourceError):
            while data := await client.receive_some(CHUNK_BYTES):
                await self._connections[channel].window.acquire()
                self._link.send(Frame(Kind.DATA, channel, data))
        both.cancel()

    async def _copy_responses(self, connection: _Connection, client: trio.SocketStream, channel: int) -> None:
        copied = 0
        async for data in connection.responses:
            await client.send_all(data)
            copied += 1
            if copied % CREDIT == 0:
                self._link.send(Frame(Kind.CREDIT, channel))

    def _receive(self, frame: Frame) -> None:
        connection = self._connections.get(frame.channel)
        if frame.kind is Kind.ERROR:
            self._link.fail(frame.payload.decode())
        elif connection is None:
            return
        elif frame.kind is Kind.DATA:
            connection.inbox.send_nowait(frame.payload)
        elif frame.kind is Kind.CREDIT:
            for _ in range(CREDIT):
                connection.window.release()
        else:
            connection.inbox.close()

    def _break(self, reason: str) -> None:
        self.failure = (
            f"the relay pod {self._link.name} is broken, so the run says nothing about the database: {reason}"
        )
        self._on_broken(self.failure)
        for connection in self._connections.values():
            connection.inbox.close()
