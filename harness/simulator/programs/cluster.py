"""The cluster `sim` for nodes that are programs. The same `Database` runs on real clusters."""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from copy import copy
from functools import partial
from pathlib import Path
from shutil import rmtree
from tempfile import mkdtemp
from typing import Final, cast

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.notes import NodeExited
from stormcellar.harness.cluster.first_start import FirstStart
from stormcellar.harness.cluster.interference import ConnectionFaults, Interference
from stormcellar.harness.cluster.workers import starts_workers
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    Evidence,
    Power,
    Session,
    listed,
)
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.interleaving.turns import Turn
from stormcellar.harness.core.records.janitor import Janitor
from stormcellar.harness.core.runner.deaths import Deaths, ProcessExit, never_accepted
from stormcellar.harness.core.world.conditions import USUAL, Conditions
from stormcellar.harness.core.world.failpoints import Failpoints
from stormcellar.harness.core.world.host_faults import SERVE_LIMIT_S, HostFaults
from stormcellar.harness.core.world.network import Network, NetworkOptions, Packet
from stormcellar.harness.core.world.network_faults import NetworkFaults
from stormcellar.harness.core.world.step_faults import StepFaults
from stormcellar.harness.core.world.world import MS, SECOND, ShuffledWorld, World
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import (
    PREPARE_S,
    RunningDatabase,
    command_lines,
)
from stormcellar.harness.definitions.fakes.serving import failures_of
from stormcellar.harness.hosts.agent.last_words import log_size, read_last_words
from stormcellar.harness.simulator.programs.clients import READY_S, ClientsHost, NoAnswer
from stormcellar.harness.simulator.programs.fakes import place_fakes, stations_of
from stormcellar.harness.simulator.programs.host import STACKS_NS, ProgramHost
from stormcellar.harness.simulator.programs.one_core import on_one_core
from stormcellar.harness.simulator.programs.peer_steps import PeerSteps
from stormcellar.harness.simulator.programs.preparation import copy_prepared, prepare_node
from stormcellar.harness.simulator.programs.process import until_ended
from stormcellar.harness.simulator.programs.starts import Starts
from stormcellar.harness.simulator.programs.wires import Station, Wires
from stormcellar.harness.simulator.programs.workers import SimulatedWorkers
from stormcellar.harness.simulator.protocol import events
from stormcellar.harness.statements.helpers import skip_helpers
from stormcellar.harness.statements.recording import Recording, ThreadStop, VariableUse
from stormcellar.harness.statements.step import Steps
from stormcellar.harness.statements.traces.messages import MessageTraces
from stormcellar.harness.statements.traces.recorder import TraceRecorder, operation_id
from stormcellar.old_names import keep_attributes
from stormcellar.trace_context import TraceContext

keep_attributes(__name__)

CLIENTS: Final = "clients"
PORT: Final = 8000
"""The port of services that get their port from the command line."""
DELAYS: Final = NetworkOptions(delay_min_us=100, delay_mean_us=300)
POLL_S: Final = 0.05
FAILED_WORKERS_MAX: Final = 6
"""The number of failed workers after which a node that has never served is given up."""
GRACE_S: Final = 1.0
"""The time after its timeout in which an operation may still complete by itself."""
ALL_SET_UP_S: Final = 86_400.0
"""The time for all set-up steps together, each of which has a timeout of its own."""
STOP_LIMIT_S: Final = 10.0
"""The time within which a node must exit after SIGTERM."""
REOPEN_NS: Final = 300 * MS
DOOM_NS: Final = 50 * MS
CALLS_EXPONENT: Final = 4
"""A doomed process is killed after at most 2 to this power of system calls that change files."""
LINES_EXPONENT: Final = 14
"""A doomed process is killed after at most 2 to this power of lines of Python."""


class ProgramCluster(
    HostFaults[ProgramHost], NetworkFaults, ConnectionFaults, SimulatedWorkers, StepFaults, FirstStart
):
    """Implements `Cluster`, `Kill`, `Stop`, `Pause`, `Partition`, `ClientPartition`, `Packets`, `Distances`,
    `Resets`, `Slowness`, `Disconnects`, `Cancellation`, `Clock`, `Strobe`, `Drift`, `Disk`, `Power`,
    `Workers` and `Roles`."""

    name = "sim"
    abilities: Collection[type] = ()
    """The protocols that the run's faults need."""
    objects: Sequence[object] = ()
    """The user's classes and functions that clients and nodes will use."""

    def __init__(
        self,
        database: Database,
        nodes: tuple[str, ...],
        seed: int,
        ready_s: float = READY_S,
        cwd: Path | None = None,
        conditions: Conditions = USUAL,
        clients: tuple[str, ...] = (),
    ) -> None:
        """Without `cwd`, programs run in their node's directory. `clients`: the nodes that clients use, all
        by default."""
        self.client_nodes = clients or nodes
        self._conditions = conditions
        self.database = database
        self.nodes = nodes
        self.fakes = tuple(database.fakes)
        self.embedded = tuple(database.embedded)
        self._ready_s = ready_s
        self._cwd = cwd
        self.begin(seed)

    def begin(self, seed: int) -> None:
        """Makes a new world for a run."""
        self.world = ShuffledWorld(seed) if self._conditions.order == "drawn" else World(seed)
        self._dooms = self.world.random("kills")
        self._tears = self.world.random("tears")
        self._deaths = Deaths()
        self._first_start_s: dict[str, float] = {}
        self._reopened_ns: dict[int, int] = {}
        self._out_of_room: set[str] = set()
        """The nodes that have exited while their disk was full."""
        self._scheduling = ExitStack()
        self._hosts: dict[str, ProgramHost] = {}
        self._traces: MessageTraces | None = None
        self.steps = Steps()
        self._janitor: Janitor | None = None
        # `secret` is random otherwise.
        self.database.__dict__["secret"] = f"{self.world.random('secret').getrandbits(128):032x}"

    # Cluster -----------------------------------------------------------------------------------------

    def trace(self, traces: TraceRecorder) -> None:
        self._traces = MessageTraces(traces, lambda: self.world.now)
        self.steps.run = traces.run

    async def setup(self, run_dir: Path) -> None:
        if sys.platform != "linux":
            raise ClusterError(f"programs are simulated on Linux only; {WAY_OUT}")
        self._scheduling.enter_context(on_one_core())
        logs = run_dir.absolute() / "nodes"  # noqa: ASYNC240 -- reads no disk
        self._open(logs, logs / "data")
        self._janitor = Janitor(self._scratch, self._synced, *self._running_database.disposable())
        self._starts.preload()  # without the libraries, nothing may start
        prepared = copy_prepared(self._starts, self._make_template)
        self._starts.isolate(self._hosts, self._clients, prepared)
        await self._begin_clients()
        if prepared:
            for host in self._hosts.values():
                host.keep_files()
        else:
            await self._running_database.prepare_all(self._prepare, self._start_first, self.sleep)
        await self._start_all()
        await self._clients.ask("once", timeout_s=PREPARE_S)

    def _open(self, logs: Path, homes: Path, scratch: Path | None = None) -> None:
        """`scratch`: that of the run for which this simulation only prepares the data."""
        self._logs = logs
        self._scratch = scratch or Path(
            mkdtemp(prefix="stormcellar-")
        )  # LD_PRELOAD allows no spaces in paths
        self._synced = logs / "synced"  # on the file system of `data`, as links need
        addresses = {name: f"10.0.0.{number}" for number, name in enumerate((*self.nodes, CLIENTS), 1)}
        port = self.database.port or PORT
        described = [
            Node(name, addresses[name], port, str(homes / name), addresses[name], is_simulated=True)
            for name in self.nodes
        ]
        self._running_database = RunningDatabase(self.database, described)
        places = homes, logs, self._scratch, self._cwd
        self._starts = Starts(self._running_database, *places, self.objects, is_preparing=bool(scratch))
        self._make_hosts(described, addresses)

    async def _begin_clients(self) -> None:
        self._clients.open(self._starts.begin())
        await self._clients.ask("begin", self.database, self._running_database.nodes, self.client_nodes)
        if self.fakes:
            await self._clients.ask("serve_fakes", self._logs, timeout_s=ALL_SET_UP_S)

    async def _prepare(self, node: Node) -> None:
        progress.detail(f"preparing {node.name}")
        await prepare_node(self.world, self._starts, self._hosts[node.name], node)

    def _make_template(self, homes: Path) -> int:
        """Prepares the nodes in a simulation of its own, so that the run which happens to come first has the
        same history as it would have later. Returns the virtual time that it took."""
        early = ProgramCluster(
            copy(self.database), self.nodes, 0, self._ready_s, self._cwd, clients=self.client_nodes
        )
        early.objects = self.objects
        early._open(self._logs, homes, self._scratch)
        early._starts.isolate(early._hosts, early._clients)

        async def prepare() -> None:
            await early._begin_clients()
            await early._running_database.prepare_all(early._prepare, early._start_first, early.sleep)
            await early.stop(self.nodes)

        try:
            early.world.complete(prepare())
        finally:
            early._kill_all()
            early._starts.close()
        return early.world.now

    async def _start_first(self, nodes: tuple[str, ...]) -> None:
        """Starts nodes at the beginning of the run. Raises `ClusterError` unless they all serve."""
        began = self.world.now
        progress.detail(f"starting {listed(nodes)}")
        await self.start(nodes)
        waiting = [name for name in nodes if not await self._answers(name, self._ready_s)]
        progress.detail("")
        self._first_start_s = dict.fromkeys(nodes, (self.world.now - began) / SECOND) | self._first_start_s
        if self._deaths:
            raise ClusterError(next(iter(self._deaths.values())))
        if waiting:
            lacks = await self._clients.ask("not_serving", waiting)
            await self.show_stacks()
            raise ClusterError(f"nodes do not serve after {self._ready_s:g} s: {lacks}")

    async def _start_over(self) -> None:
        for node in self._running_database.nodes:
            self._hosts[node.name].kill()
            rmtree(node.home)
        self._deaths = Deaths()
        copy_prepared(self._starts, self._make_template)
        for node in self._running_database.nodes:
            self._running_database.write_files(node)
            self._hosts[node.name].keep_files()

    def _make_hosts(self, nodes: Sequence[Node], addresses: Mapping[str, str]) -> None:
        stations = {name: Station(name, address, name == CLIENTS) for name, address in addresses.items()}
        addresses = {**addresses, **place_fakes(self.database)}
        stations |= stations_of(self.database.running_fakes, stations[CLIENTS])
        delays = self._conditions.network(DELAYS)
        self._network = Network(
            self.world, delays, dict.fromkeys([*self.nodes, *self.fakes], _arrive), lambda packet: packet.size
        )
        wires = Wires(
            self.world, self._network, {s.address: s for s in stations.values()}, self._traces, self.steps
        )
        self._wires = wires
        self.failpoints = Failpoints(self.world, self._network, self.nodes, self._halt)
        if self.needs_steps or not self.database.queried:
            peers = [node for node in self.nodes if node not in self.database.queried]
            wires.peers = PeerSteps(self.failpoints, peers)
        common = self.world, wires, addresses, self._died
        for node in nodes:
            kept = str(self._synced / node.name) if Power in self.abilities else ""
            programs = partial(self._starts.programs, node)
            self._hosts[node.name] = ProgramHost(*common, stations[node.name], programs, node.home, kept)
            self._hosts[node.name].lag_ms = self._conditions.lag
            self._hosts[node.name].reports_syncs = self.needs_steps
            self._hosts[node.name].reports_files = node.name in self.with_restored_files
            if self.is_calm:
                self._hosts[node.name].calm_down()
        self._clients = ClientsHost(*common, stations[CLIENTS], lambda: (), os.getcwd())
        self._clients.traffic = wires.traffic

    async def connect(self, node: str) -> Caller | Session:
        raise NotImplementedError("operations are performed in the process of the clients")

    async def performer(self, workload: Workload) -> Callable[[int, Op, float], Awaitable[Op]]:
        """The function that performs a client thread's operation within a timeout."""
        self._spare(True)  # a set-up step that times out would fail the run
        await self._clients.ask("use", workload, timeout_s=ALL_SET_UP_S)
        self._spare(False)
        return self._perform

    def _spare(self, is_spared: bool) -> None:
        for host in () if self.is_calm else self._hosts.values():
            for process in host.processes.values():
                process.spare(is_spared)

    async def _perform(self, thread: int, op: Op, timeout_s: float) -> Op:
        for host in self._hosts.values() if op.final else ():
            host.calm_down()
        try:
            await self._return_to_own_node(thread)
            completion: Op = await self._clients.ask(
                "perform", thread, op, timeout_s, self.steps.run, timeout_s=timeout_s + GRACE_S
            )
            return completion
        except NoAnswer:
            return replace(
                op, type="info", error=f"indeterminate: no answer within {timeout_s + GRACE_S:g} s"
            )

    async def _return_to_own_node(self, thread: int) -> None:
        """A `Client` that follows the leader would never meet a second one. So once a step has failed, it is
        opened anew now and then."""
        is_due = self.world.now >= self._reopened_ns.get(thread, 0) + REOPEN_NS
        if self.failpoints.struck and is_due and self.database.traits.functions is None:
            self._reopened_ns[thread] = self.world.now
            await self._clients.ask("reopen", thread)

    @property
    def is_calm(self) -> bool:
        """Whether threads only stop where a script says so."""
        return self._conditions.preemption == "off"

    def has_walked(self) -> bool:
        return self._wires.traffic.has_walked

    def follow(self, gate: Gate) -> None:
        self._wires.gate, gate.on_start = gate, self._order_stops
        gate.begin(self.world)
        self._order_stops(None, [stop for stop in gate.stops if stop.operation is None])
        if gate.watches_variables:
            for host in self._hosts.values():
                host.watch_variables()

    def _order_stops(self, position: int | None, stops: Sequence[Turn]) -> None:
        """`position` is that of the invocation whose thread is to stop, or None for any thread."""
        context = (
            ""
            if position is None
            else str(TraceContext(self.steps.run + operation_id(position), operation_id(position)))
        )
        for stop in stops:
            if (place := stop.place) is not None and place.node in self._hosts:
                order = events.Stop(context, place.file, place.line, place.call, stop.pause_ns / SECOND)
                self._hosts[place.node].stop_at(order)

    def recording(self, start_ns: int) -> Recording:
        stops = [
            ThreadStop(name, self.steps.operation_of(context), at, int(seconds * SECOND), file, line, call)
            for name, host in self._hosts.items()
            for at, (context, file, line, call, seconds) in host.stops
            if at >= start_ns
        ]
        steps = [step for step in self.steps.recorded if (step.answered_ns or step.sent_ns) >= start_ns]
        skip_helpers(steps)
        uses = [
            VariableUse(name, self.steps.operation_of(use.traceparent), *use[1:])
            for name, host in self._hosts.items()
            for use in host.uses
            if use.time_ns >= start_ns
        ]
        return Recording(steps, stops, start_ns, uses=uses, epoch_ns=self._clients.clock.read(0))

    def held_up_s(self) -> float:
        return max(host.held_up_s for host in self._hosts.values())

    @property
    def deaths(self) -> Deaths:
        return self._deaths

    def exits(self) -> list[NodeExited]:
        return self._deaths.exits()

    def unexpected_deaths(self) -> list[str]:
        of_fakes = failures_of(self.fakes, self._logs) if self._hosts else []
        return [*self._deaths.unexpected(), *of_fakes]

    def watch_other_data(self) -> Callable[[], list[str]]:
        return self._running_database.watch_other_data()

    async def unused_servers(self) -> list[str]:
        return [name for name in self.database.queried if not self._hosts[name].station.is_queried]

    def stayed_down(self) -> dict[str, str]:
        return self._deaths.stayed_down()

    def notes(self) -> list[str]:
        """The notes for the report, including the features that this machine does not allow."""
        purposes = Power in self.abilities, bool(self.with_restored_files)
        of_starts = self._starts.notes(*purposes) if self._hosts else []
        return [*self._deaths.notes, *of_starts]

    async def show_stacks(self) -> None:
        for host in self._hosts.values():
            host.ask_for_stacks()
        await self.world.sleep(STACKS_NS)

    async def teardown(self) -> None:
        self._kill_all()
        if self._hosts:
            self._starts.close()
        self._scheduling.close()
        if self._janitor is not None:
            self._janitor.clean_up()

    def _kill_all(self) -> None:
        for host in (*self._hosts.values(), *([self._clients] if self._hosts else [])):
            host.kill()

    def expects_workers(self) -> bool:
        return any(map(starts_workers, command_lines(self.database, self.nodes)))

    @property
    def role_names(self) -> tuple[str, ...]:
        return RunningDatabase(self.database, ()).role_names

    async def own_fault(
        self, own: OwnFault, nodes: Sequence[str] | None, workload: Workload | None
    ) -> Evidence:
        """The process of the clients has its own copy of the workload."""
        return cast(Evidence, await self._clients.ask("own_fault", own, nodes, timeout_s=ALL_SET_UP_S))

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        running = [name for name, state in self.states().items() if state == "up"]
        roles: Mapping[str, tuple[str, ...]] = await self._clients.ask("roles", running)
        return roles

    # Faults ------------------------------------------------------------------------------------------

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        """Starts databases before the nodes that need them."""
        down = [host.name for host in self._named(nodes) if host.state() == "down"]
        serving = []
        for group in self._running_database.starting_order(down):
            for name in group:
                self._hosts[name].start()
            for name in group:  # one that starts slowly does so every time
                limit_s = max(SERVE_LIMIT_S, 2 * self._first_start_s.get(name, 0))
                serving += [name] if await self._answers(name, limit_s) else []
        self._deaths.recovered(host.name for host in self._running(nodes))
        back = [name for name in down if name in serving]
        said = f"{', '.join(back) or 'no node'} responded again" if down else "no node was down"
        return Evidence(bool(down) and back == down, said)

    async def launch(self, nodes: tuple[str, ...]) -> Evidence:
        down = [host for host in self._named(nodes) if host.state() == "down"]
        for host in down:
            host.start()
        return Evidence(False, f"started: {listed(host.name for host in down)}")

    def _died(self, node: str, why: str, exit: ProcessExit) -> None:
        """A program may exit when its disk is full, so that counts like a kill."""
        if node in self._hosts and self._hosts[node].disk.full:
            self._out_of_room.add(node)
            self._deaths.strike([node])
        self._deaths.add(node, why, exit if node in self.nodes else None)

    async def mend_disks(self) -> Evidence:
        """Also restarts the nodes that have exited, as their supervisor would."""
        evidence = await super().mend_disks()
        exited = tuple([node for node in self.nodes if node in self._out_of_room and node in self._deaths])
        self._out_of_room.clear()
        if not exited:
            return evidence
        for node in exited:
            self._hosts[node].kill()  # its other programs
        started = await self.start(exited)
        return replace(evidence, detail=f"{evidence.detail}; had exited: {listed(exited)}; {started.detail}")

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        """Kills a node that does not end within `STOP_LIMIT_S`; the fault then had no effect."""
        struck = self._running(nodes)
        self._deaths.strike(host.name for host in struck)
        nodes_of = {process: host.name for host in struck for process in host.processes.values()}
        processes, log_sizes = list(nodes_of), [log_size(process.log) for process in nodes_of]
        for process in processes:
            process.terminate()
        await until_ended(self.world, processes, int(STOP_LIMIT_S * SECOND))
        for process, size in zip(processes, log_sizes, strict=True):
            exit = ProcessExit(process.status, *read_last_words(process.log, size))
            self._deaths.note_stop(nodes_of[process], exit)
        late = [process.name for process in processes if process.is_running]
        for host in struck:
            host.kill()
        ended = [
            f"{process.name} (exit status {process.status})"
            for process in processes
            if process.status is not None
        ]
        return Evidence(bool(struck) and not late, f"ended after SIGTERM: {listed(ended)}")

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        """Ends the processes while they handle a message, or at the latest after `DOOM_NS`. In a calm run, a
        script has chosen the moment, so they end at once."""
        struck = self._running(nodes)
        self._deaths.strike(host.name for host in struck)
        processes = [process for host in struck for process in host.processes.values()]
        for process in () if self.is_calm else processes:
            if self._dooms.random() < 0.5:
                process.doom(0, int(2 ** self._dooms.uniform(0, CALLS_EXPONENT)))
            else:
                process.doom(int(2 ** self._dooms.uniform(0, LINES_EXPONENT)), 0)
        await until_ended(self.world, processes, 0 if self.is_calm else DOOM_NS)
        working = [process.name for process in processes if not process.is_running]
        for host in struck:
            host.kill()
        refusing = [host.name for host in struck if not await self._accepts(host.name)]
        took_effect = bool(struck) and len(refusing) == len(struck)
        return Evidence(
            took_effect, f"refusing connections: {listed(refusing)}; killed while busy: {listed(working)}"
        )

    async def power_off(self, nodes: tuple[str, ...]) -> Evidence:
        self._deaths.strike(host.name for host in self._running(nodes))
        lost = {host.name: host.lose_power(self._surviving) for host in self._running(nodes)}
        refusing = [name for name in lost if not await self._accepts(name)]
        # Their number would differ between equal runs, because a server may write its directory's path.
        amount = "unsynced" if any(lost.values()) else "0"
        return Evidence(
            bool(lost) and refusing == list(lost),
            f"without power: {listed(lost)}; {amount} bytes lost",
        )

    def _end_at_once(self, node: str, loses_power: bool) -> None:
        self._deaths.strike([node])
        if loses_power:
            self._hosts[node].lose_power(self._surviving)
        else:
            self._hosts[node].kill()

    async def _start_at_once(self, node: str) -> None:
        if self._state(node) == "down":
            self._hosts[node].start()
            self._hosts[node].resume()  # which skips the time for loading

    def _is_server_syncing(self, node: str) -> bool:
        return self._starts.launcher.is_syncing(self._running_database.nodes[self.nodes.index(node)].home)

    def _surviving(self, length: int) -> int:
        """How many of the bytes written since the last sync survive."""
        return max(0, self._tears.randint(-length, length)) if self._conditions.unsynced == "torn" else 0

    async def cancel_operations(self, nodes: tuple[str, ...], fraction: float, seed: int) -> Evidence:
        return cast(Evidence, await self._clients.ask("cancel", self._checked(nodes), fraction, seed))

    async def stop_cancelling(self) -> Evidence:
        return cast(Evidence, await self._clients.ask("stop_cancelling"))

    # Used by the faults ------------------------------------------------------------------------------

    @property
    def _interference(self) -> Interference:
        return self._wires.interference

    async def _accepts(self, node: str, client: bool = False) -> bool:
        return bool(self._hosts[node].station.listeners) and not (
            client and self._network.drops_clients(node)
        )

    async def _answers(self, node: str, within_s: float) -> bool:
        until = self.world.now + int(within_s * SECOND)
        described = self._running_database.nodes[self.nodes.index(node)]
        is_worker = not self.database.listens(described)
        while self._hosts[node].state() == "up":
            is_recovering = self.world.now < until and self._starts.launcher.is_syncing(described.home)
            if is_worker:
                return True
            asks_health = not self.database.health_needs_all or set(self.states().values()) == {"up"}
            if not is_recovering and await self._clients.ask("serves", node, asks_health):
                return await self._takes_connections(described)
            if self.world.now >= until:
                return False
            self._check_workers(described)
            await self.sleep(POLL_S)
        return False

    async def _takes_connections(self, node: Node) -> bool:
        """Waits until the program has accepted the connection of a probe, because gunicorn, for example,
        listens long before its workers have loaded the application. Returns whether the node still runs."""
        host, until = self._hosts[node.name], self.world.now + int(self._ready_s * SECOND)
        while host.state() == "up" and node.port not in host.station.accepting:
            if self.world.now >= until:
                self._deaths.notes.append(never_accepted(node.name, self._ready_s))
                break
            self._check_workers(node)
            await self.sleep(POLL_S)
        return host.state() == "up"

    def _check_workers(self, node: Node) -> None:
        """Raises `ClusterError` if the workers of a node keep failing at its first start. A parent such as
        uvicorn replaces them for ever, so waiting for `ready_s` would take minutes of real time. They may
        need another node, however, so they can fail for as long as that one is still starting."""
        station, processes = self._hosts[node.name].station, self._hosts[node.name].processes.values()
        if node.name in self._first_start_s or station.accepting:
            return
        if any(self._may_yet_serve(other) for other in self._running_database.nodes if other != node):
            for process in processes:
                process.failed_workers = 0
        elif sum(process.failed_workers for process in processes) >= FAILED_WORKERS_MAX:
            raise ClusterError(
                f"the workers of {node.name} keep exiting with an error before they have accepted a "
                f"connection; nodes/{node.name}.log has their output"
            )

    def _may_yet_serve(self, node: Node) -> bool:
        """Whether the node is expected to listen and does not yet, although no worker has failed."""
        host = self._hosts[node.name]
        is_well = host.state() == "up" and not any(each.failed_workers for each in host.processes.values())
        return self.database.listens(node) and is_well and not host.station.listeners


def _arrive(sender: str, packet: Packet) -> None:
    packet.arrive()
