"""Nodes in this process, with the real driver and sockets, and disks that the test controls."""

from __future__ import annotations

import socket
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from unittest.mock import patch

import trio

from stormcellar.store.client import Client
from stormcellar.store.config import NodeConfig, Timing
from stormcellar.store.core.journal import row_of
from stormcellar.store.core.messages import Record
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.store.net.address import Address
from stormcellar.store.net.handshake import PLAIN, Security
from stormcellar.store.persistence import disk
from stormcellar.store.persistence.storage import StorageError
from stormcellar.store.runtime import Runtime

HUNG_S = 120
"""A test that takes this long hangs. A busy machine may make it ten times as slow as usual."""


class MemoryDisk:
    """Storage that commits while `gate` is open, and fails once `broken`. `commits` counts users' records."""

    def __init__(self) -> None:
        self.records: dict[str, Record] = {}
        self.commits: list[int] = []
        self.gate = threading.Event()
        self.gate.set()
        self.broken = False

    def get(self, key: str) -> Record | None:
        return self.records.get(key)

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        return sorted(key for key in self.records if key.startswith(prefix) and key > after)[:limit]

    def rows(self, keys: Sequence[str]) -> list[bytes | None]:
        return [row_of(self.records.get(key)) for key in keys]

    def commit(self, batch: Sequence[tuple[str, Record | None]]) -> None:
        self.gate.wait()
        if self.broken:
            raise StorageError("data directory memory: cannot be written: IO error")
        for key, record in batch:
            if record is None:
                self.records.pop(key, None)
            else:
                self.records[key] = record
        users = sum(not key.startswith("m/") for key, _ in batch)
        if users:
            self.commits.append(users)

    def check_reserve(self, waiting_bytes: int) -> bool:
        return False

    def probe(self) -> None:
        self.gate.wait()

    def next_boot(self) -> int:
        return 1

    def close(self) -> None:
        pass


class Nodes:
    """Several nodes with their runtimes, disks and addresses. `security`: by name."""

    def __init__(
        self,
        count: int,
        security: dict[str, Security] | None = None,
        http: bool = False,
        operators: tuple[str, ...] = (),
        redis: bool = False,
        await_load: bool = False,
    ) -> None:
        self.operators = operators
        self.await_load = await_load
        names = tuple(f"n{number}" for number in range(1, count + 1))
        listeners = {name: socket.create_server(("127.0.0.1", 0)) for name in names}
        self.addresses = {name: Address(*listener.getsockname()) for name, listener in listeners.items()}
        self.disks = {name: MemoryDisk() for name in names}
        self.http: dict[str, Address] = {}
        self.redis: dict[str, Address] = {}
        self.runtimes: dict[str, Runtime] = {}
        self._other_listeners: list[socket.socket] = []
        for name, listener in listeners.items():
            listener.setblocking(False)
            secured = PLAIN if security is None else security[name]
            web = socket.create_server(("127.0.0.1", 0)) if http else None
            if web is not None:
                self.http[name] = Address(*web.getsockname())
                self._other_listeners.append(web)
            resp = socket.create_server(("127.0.0.1", 0)) if redis else None
            if resp is not None:
                resp.setblocking(False)
                self.redis[name] = Address(*resp.getsockname())
            self.runtimes[name] = Runtime(self.config(name), self.disks[name], listener, secured, web, resp)
        self.listeners = listeners
        self.layout = Placement(first_layout(names, min(3, count))).digest

    def config(self, name: str) -> NodeConfig:
        return NodeConfig(
            name=name,
            cluster="demo",
            listen=Address("127.0.0.1", 0),
            data=Path(),
            peers={peer: at for peer, at in self.addresses.items() if peer != name},
            replication=min(3, len(self.addresses)),
            operators=self.operators,
            await_load=self.await_load,
            timing=Timing(probe_ms=0, compare_s=0, scrub_s=0),
        )

    @asynccontextmanager
    async def running(self, *names: str) -> AsyncIterator[trio.Nursery]:
        # A closed gate must not stop this thread.
        with trio.fail_after(HUNG_S), patch.object(disk, "FAST_S", 0):
            async with trio.open_nursery() as nursery:
                for name in names or self.runtimes:
                    nursery.start_soon(self.runtimes[name].run)
                try:
                    yield nursery
                finally:
                    for each in self.disks.values():
                        each.gate.set()
                nursery.cancel_scope.cancel()
        for listener in [*self.listeners.values(), *self._other_listeners]:
            listener.close()

    async def open(self, name: str) -> Client:
        return await Client.open(*self.addresses[name], "demo")

    async def raw(self, name: str) -> trio.SocketStream:
        return await trio.open_tcp_stream(*self.addresses[name])


def with_nodes(count: int, test: Callable[[Nodes], Awaitable[None]]) -> None:
    async def main() -> None:
        nodes = Nodes(count)
        async with nodes.running():
            await test(nodes)

    trio.run(main)


async def ended(stream: trio.SocketStream) -> bool:
    """True if the node closes the connection without an answer."""
    try:
        return await stream.receive_some() == b""
    except trio.BrokenResourceError:
        return True


@contextmanager
def in_a_thread(nodes: Nodes) -> Iterator[list[str]]:
    """Runs the nodes beside a test that does not use trio, and returns their addresses."""
    is_over = threading.Event()

    async def main() -> None:
        async with nodes.running():
            await trio.to_thread.run_sync(is_over.wait, abandon_on_cancel=True)

    thread = threading.Thread(target=trio.run, args=[main])
    thread.start()
    try:
        yield [str(address) for address in nodes.addresses.values()]
    finally:
        is_over.set()
        thread.join()
