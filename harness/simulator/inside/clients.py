"""The process of all simulated clients. They are the same as on a real cluster, under trio.

The simulator sends requests over a connection of their own: a method of `Clients` with its arguments.
"""

from __future__ import annotations

import pickle
import ssl
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, Final

import trio

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, Session
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.runner.client_threads import ClientThreads
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase
from stormcellar.harness.definitions.fakes.serving import FakeServers
from stormcellar.harness.simulator.inside.files import set_clients_working
from stormcellar.harness.simulator.inside.sharing import inherited
from stormcellar.harness.statements.datastores.base import Saved
from stormcellar.harness.statements.datastores.catalog import Catalog
from stormcellar.harness.statements.traces.recorder import traced_run
from stormcellar.marks import declare

PORT: Final = 1
FIRST_FAKE_PORT: Final = 2
"""The fakes listen at consecutive ports of this process."""
HEAD_BYTES: Final = 4
STEERING: Final = 0
"""The number of a message that is no response, but a workload's call of a method of `Traffic`."""


class _InOrder:
    """Replaces trio's random generator, with which it would shuffle the order of its tasks."""

    def random(self) -> float:
        return 1.0

    def uniform(self, low: float, high: float) -> float:
        return low


def serve() -> None:
    # httpx reads all certificates again for each request, which takes 30 ms of processor time.
    ssl.create_default_context = cache(ssl.create_default_context)  # type: ignore[assignment]
    trio._core._run._r = _InOrder()  # type: ignore[assignment]
    trio.run(_serve)


def framed(data: bytes) -> bytes:
    """A message between the simulator and this process."""
    return len(data).to_bytes(HEAD_BYTES, "little") + data


def complete(buffer: bytearray) -> Iterator[bytes]:
    """Takes all complete messages out of a buffer."""
    while len(buffer) >= HEAD_BYTES:
        end = HEAD_BYTES + int.from_bytes(buffer[:HEAD_BYTES], "little")
        if len(buffer) < end:
            return
        yield bytes(buffer[HEAD_BYTES:end])
        del buffer[:end]


async def _serve() -> None:
    [listener] = await trio.open_tcp_listeners(PORT)
    stream = await listener.accept()
    clients, buffer = Clients(stream), bytearray()
    async with trio.open_nursery() as nursery:
        async for data in stream:
            buffer += data
            for request in complete(buffer):
                nursery.start_soon(clients.answer, request)
        nursery.cancel_scope.cancel()


class Clients:
    """`nodes` has the names of the nodes that clients use, for `ClientThreads`."""

    nodes: tuple[str, ...]
    name = "sim"

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._sending = trio.Lock()
        self._steering = trio.Lock()
        self._results, self._awaited_results = trio.open_memory_channel[Any](1)

    def begin(self, database: Database, nodes: Sequence[Node], client_nodes: tuple[str, ...]) -> None:
        declare(besides=inherited)
        self._by_name = {node.name: node for node in nodes}
        self.nodes = client_nodes
        self._running = RunningDatabase(database, nodes)

    async def serve_fakes(self, logs: Path) -> None:
        """Raises `ClusterError`."""
        database = self._running.database
        listen = {name: ("0.0.0.0", port) for port, name in enumerate(database.fakes, FIRST_FAKE_PORT)}
        servers = FakeServers(database.fakes, database.running_fakes, listen, logs, is_simulated=True)
        await trio.to_thread.run_sync(servers.start)

    async def use(self, workload: Workload) -> None:
        """Returns when all set-up steps have finished. Raises `ClusterError`."""
        self._threads = ClientThreads(self, workload)  # type: ignore[arg-type]
        self._workload = workload
        token = trio.lowlevel.current_trio_token()
        workload.steer = lambda *call: trio.from_thread.run(self._steer, *call, trio_token=token)
        await self._threads.set_up()

    async def save(self) -> Mapping[str, Catalog]:
        """Notes the contents of the databases, and what the set-up has left in the workload. Raises
        `NotRestorable`."""
        self._workload.save()
        states = self._running.database.states(self._running.nodes)
        self._saved = await trio.to_thread.run_sync(Saved, states, self._workload.held_locks)
        return self._saved.catalogs

    async def restore(self) -> None:
        """Raises `NotRestorable`."""
        self._workload.restore()
        await trio.to_thread.run_sync(self._saved.restore)

    async def connect(self, node: str) -> Caller | Session:
        return await self._running.connect(self._by_name[node])

    async def perform(self, thread: int, op: Op, timeout_s: float, run: str) -> Op:
        """Returns the completion. `run`: see `traced_run`."""
        traced_run.set(run)
        return await self._threads.perform(thread, op, timeout_s)

    async def reopen(self, thread: int) -> None:
        await self._threads.reopen(thread)

    def cancel(self, nodes: Sequence[str], fraction: float, seed: int) -> Evidence:
        return self._running.cancellations.begin(nodes, fraction, seed)

    def stop_cancelling(self) -> Evidence:
        return self._running.cancellations.end()

    async def once(self) -> None:
        await self._running.once()

    async def serves(self, node: str, asks_health: bool) -> bool:
        return await self._running.serves(self._by_name[node], asks_health and node in self.nodes)

    def not_serving(self, nodes: Sequence[str]) -> str:
        return self._running.not_serving(nodes)

    async def own_fault(self, own: OwnFault, nodes: Sequence[str] | None) -> Evidence:
        return await self._running.own_fault(own, nodes, self._workload)

    async def roles(self, running: Sequence[str]) -> Mapping[str, tuple[str, ...]]:
        return await self._running.roles(running)

    async def _steer(self, method: Callable[..., Any], *arguments: Any) -> Any:
        async with self._steering:
            await self._send(STEERING, (method, arguments))
            return await self._awaited_results.receive()

    def steered(self, result: Any) -> None:
        self._results.send_nowait(result)

    async def answer(self, request: bytes) -> None:
        number, method, arguments = pickle.loads(request)
        try:
            result = getattr(self, method)(*_unpickled(arguments))
            answer: Any = await result if hasattr(result, "__await__") else result
        except Exception as error:
            answer = error
        await self._send(number, answer)

    async def _send(self, number: int, value: Any) -> None:
        async with self._sending:
            await self._stream.send_all(framed(pickle.dumps((number, value))))


def _unpickled(arguments: bytes) -> Any:
    """This imports the test's modules, which may fail here although it has worked in the harness."""
    set_clients_working(False)
    try:
        return pickle.loads(arguments)
    except Exception as error:
        traceback.print_exc()
        raise ClusterError(
            f"the simulated clients cannot load the test: {type(error).__name__}: {error}; "
            "nodes/clients.log has the traceback"
        ) from None
    finally:
        set_clients_working(True)
