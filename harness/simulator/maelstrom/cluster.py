"""The cluster `maelstrom`: processes that exchange messages through the simulator's network in real time.

A node that was killed starts again with an empty memory. Its standard error is in `nodes/NAME.log` of the run
directory.
"""

from __future__ import annotations

import shutil
import signal
import time
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

import trio

from stormcellar.harness.cluster.local.child_process import NodePrograms
from stormcellar.harness.cluster.local.process_cluster import ProcessCluster
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, Lost, NotSent, listed
from stormcellar.harness.core.plan.plan import names_from_zero
from stormcellar.harness.core.world.conditions import USUAL, Conditions
from stormcellar.harness.core.world.failpoints import Failpoints
from stormcellar.harness.core.world.network import Network, NetworkOptions
from stormcellar.harness.core.world.network_faults import NetworkFaults
from stormcellar.harness.core.world.step_faults import StepFaults
from stormcellar.harness.simulator.maelstrom.messages import (
    Body,
    Malformed,
    Message,
    encode,
    parse,
    shown,
    with_id,
)
from stormcellar.harness.simulator.maelstrom.operations import INIT, OPERATIONS, TOPOLOGY, RequestKind
from stormcellar.harness.simulator.maelstrom.process import MaelstromProcess
from stormcellar.harness.simulator.maelstrom.real_time import RealTimeWorld
from stormcellar.harness.simulator.maelstrom.requests import ErrorAnswer, MaelstromClient, Requests
from stormcellar.harness.simulator.maelstrom.services import services
from stormcellar.harness.simulator.maelstrom.topology import neighbours
from stormcellar.harness.simulator.maelstrom.traces import BodyPayload, MaelstromTraces
from stormcellar.harness.statements.node_steps import FROM_SERVICE, TO_SERVICE
from stormcellar.harness.statements.traces.messages import MessageTraces
from stormcellar.harness.statements.traces.recorder import CLIENTS, TraceRecorder
from stormcellar.trace_context import traceparent

INIT_S: Final = 10.0
"""The timeout for the answers to `init` and `topology`."""


class MaelstromCluster(ProcessCluster, NetworkFaults, StepFaults):
    """Implements `Cluster`, `Kill`, `Pause`, `Partition`, `ClientPartition`, `Packets`, `Distances` and
    `Noting`. `argv`: the command line of a node. `workload`: a name in `OPERATIONS`. `latency_ms`: the delay
    of messages between nodes, and to services. `topology`: a name in `TOPOLOGIES`."""

    name = "maelstrom"
    gives_way = False  # a node must get its `init` only once

    def __init__(
        self,
        nodes: tuple[str, ...],
        argv: Sequence[str],
        workload: str,
        seed: int,
        latency_ms: float = 0,
        topology: str = "grid",
        conditions: Conditions = USUAL,
    ) -> None:
        super().__init__(nodes)
        self._argv = _runnable(argv)
        self._workload = workload
        self._topology = topology
        self._world = RealTimeWorld(seed)
        self._services = services(self._world.random)
        delays = conditions.network(NetworkOptions(round(latency_ms * 1000), 0))
        receivers = {node: partial(self._deliver, node) for node in nodes}
        self._network = Network(
            self._world,
            delays,
            receivers | {name: partial(self._serve, name) for name in self._services},
            len,
        )
        self.failpoints = Failpoints(self._world, self._network, nodes, self._halt)
        self._requests = Requests(self._to_node)
        self._listening: dict[str, MaelstromProcess] = {}
        """The processes that get messages: from `init` on, until they end."""
        self._dying: set[str] = set()
        """The nodes that have crashed at a step, so that what they have printed after it does not count."""
        self._message_ids = count()
        self._dir = Path()
        self._passing = Background()
        self._traces = MaelstromTraces()

    # Cluster ---------------------------------------------------------------------------------------

    def trace(self, traces: TraceRecorder) -> None:
        self._traces = MaelstromTraces(MessageTraces(traces, time.time_ns))

    async def setup(self, run_dir: Path) -> None:
        self._dir = run_dir / "nodes"
        try:
            self._dir.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise ClusterError(f"the logs of the nodes cannot be written: {error}") from None
        self._passing.start(self._world.run)
        await self.start(self.nodes)
        if self._deaths:
            raise ClusterError(next(iter(self._deaths.values())))

    async def connect(self, node: str) -> MaelstromClient:
        self._checked([node])
        if node not in self._processes:
            raise NotSent(f"{node} is down")
        return MaelstromClient(self._requests, node, self.nodes, OPERATIONS[self._workload])

    async def teardown(self) -> None:
        with trio.CancelScope(shield=True):
            await self._stop_all()
            await self._passing.stop()

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        down = await self._start(nodes)
        if self._workload == "broadcast":
            await self._introduce(down)
        self._deaths.recovered(down)
        return Evidence(bool(down), f"answered init: {listed(down)}")

    def notes(self) -> list[str]:
        notes = list(super().notes())
        if self._requests.operations:
            each = self._network.messages / self._requests.operations
            notes.append(
                f"nodes sent {self._network.messages:,} messages to each other and to services, "
                f"{each:.1f} for each operation of the clients"
            )
        if unasked := self._requests.unasked:
            notes.append(
                f"clients ignored messages without in_reply_to ({unasked.total():,} in all), "
                f"of the types {', '.join(map(repr, sorted(unasked)[:5]))}"
            )
        return notes

    # Processes -------------------------------------------------------------------------------------

    def _end_at_once(self, node: str, loses_power: bool) -> None:
        """It is only frozen until its restart, because reaping it has to wait."""
        self._dying.add(node)
        self._processes[node].send(signal.SIGSTOP)

    async def _start_at_once(self, node: str) -> None:
        await self.kill((node,))
        await self.start((node,))

    def _launch(self, node: str) -> NodePrograms:
        self._dying.discard(node)
        process = MaelstromProcess(node, self._argv, self._dir / f"{node}.log", self._take, self._end)
        self._listening[node] = process
        return NodePrograms(node, [process])

    async def _until_ready(self, process: NodePrograms) -> None:
        await self._ask(process.node, INIT, {"node_id": process.node, "node_ids": self.nodes})

    async def _introduce(self, nodes: Iterable[str]) -> None:
        """Tells the nodes of a broadcast their neighbours. Raises `ClusterError`."""
        topology = neighbours(self._topology, self.nodes)
        for node in nodes:
            await self._ask(node, TOPOLOGY, {"topology": topology})

    async def _ask(self, node: str, operation: RequestKind, body: Body) -> None:
        """Raises `ClusterError` if the node does not answer."""
        try:
            request = {"type": operation.type, **body}
            await self._requests.ask(self._requests.client(), node, operation, request, INIT_S)
        except (Lost, ErrorAnswer) as error:
            process = self._listening.get(node)
            log = f"; its log: {process.log_tail()}" if process else ""
            if process and process.unfinished:
                log = f"; it has written text without a newline, which must end each message{log}"
            raise ClusterError(
                self._deaths.get(node, f"node {node} did not answer {operation.type}: {error}{log}")
            ) from None

    def _end(self, process: MaelstromProcess) -> None:
        """No more output will come from the process."""
        if self._listening.get(process.node) is process:
            del self._listening[process.node]
            self._requests.give_up(process.node, f"{process.node} ended")

    # Messages --------------------------------------------------------------------------------------

    def _take(self, node: str, line: bytes) -> None:
        """Sends a message that a node has printed."""
        if node in self._dying:
            return
        line += b"\n"
        try:
            message = parse(line)
            if self._requests.is_client(message.dest):
                self._traces.sent(node, CLIENTS, message, line)
                if not self._drops_clients(node):
                    self._traces.arrived(CLIENTS, line)
                    self._requests.take(message)
            elif message.dest == node:
                self._write(node, line)
            elif message.dest in (*self.nodes, *self._services):
                self._traces.sent(node, message.dest, message, line)
                prefix = TO_SERVICE if message.dest in self._services else ""
                self.failpoints.send(node, message.dest, line, BodyPayload(message.body, line, prefix))
            else:
                raise Malformed(self._unknown_receiver(message.dest))
        except Malformed as error:
            reason = f"node {node} printed a line that {error}. The line: {shown(line)}"
            self._deaths.setdefault(node, reason)
            self._requests.give_up(node, reason)

    def _unknown_receiver(self, name: str) -> str:
        text = (
            f"is for {name!r}. There are the nodes {', '.join(self.nodes)}, the services "
            f"{', '.join(self._services)}, and clients"
        )
        if name == "n0":
            text += f". For Maelstrom's names, give --nodes {','.join(names_from_zero(len(self.nodes)))}"
        return text

    def _to_node(self, node: str, line: bytes) -> None:
        """Delivers a client's request."""
        self._traces.sent(CLIENTS, node, parse(line), line, traceparent.get())
        if not self._drops_clients(node):
            self._traces.arrived(node, line)
            self._write(node, line)

    def _deliver(self, node: str, sender: str, line: bytes) -> None:
        if node in self._listening:
            self.failpoints.arrived(node, line)
        self._traces.arrived(node, line)
        self._write(node, line)

    def _write(self, node: str, line: bytes) -> None:
        if node in self._listening:
            self._listening[node].write(with_id(line, next(self._message_ids)))

    def _serve(self, service: str, sender: str, line: bytes) -> None:
        """Answers a node's request to a service."""
        self.failpoints.arrived(service, line)
        self._traces.arrived(service, line)
        message = parse(line)
        answer = self._services[service].handle(sender, message.body)
        answer["in_reply_to"] = message.body.get("msg_id")
        line = encode(service, message.src, answer)
        self._traces.sent(service, sender, Message(service, message.src, answer), line)
        self.failpoints.send(service, sender, line, BodyPayload(answer, line, FROM_SERVICE))

    # Faults of the network -------------------------------------------------------------------------

    async def _accepts(self, node: str, client: bool) -> bool:
        return node in self._processes and not (client and self._drops_clients(node))

    def _drops_clients(self, node: str) -> bool:
        """Not before the node serves, as it could not start."""
        return node in self._processes and self._network.drops_clients(node)


def _runnable(argv: Sequence[str]) -> Sequence[str]:
    """Maelstrom takes a bare name for a file in the current directory. We look there after the PATH."""
    if argv and shutil.which(argv[0]) is None and Path(argv[0]).is_file():
        return (str(Path(argv[0]).absolute()), *argv[1:])
    return argv
