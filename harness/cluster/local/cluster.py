"""The cluster `local`: the nodes of any `Database` as child processes on loopback. Needs no root.

A relay stands in front of each node if the run has faults of the network. Faults that need root or another
machine (clocks, disks, packets) are not supported. The logs are in the run directory: `nodes/NAME.log`, or
`nodes/NAME-PROGRAM.log` for nodes of several programs.
"""

from __future__ import annotations

import os
import shlex
import signal
import socket
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, suppress
from functools import partial
from itertools import permutations
from pathlib import Path
from shutil import chown, rmtree, which
from tempfile import mkdtemp
from typing import Any, Final

import trio

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.first_start import FirstStart
from stormcellar.harness.cluster.interference import CLIENTS, ConnectionFaults, Interference
from stormcellar.harness.cluster.local.bypasses import BypassWatch
from stormcellar.harness.cluster.local.child_process import NodePrograms, Program, comes_true, is_working
from stormcellar.harness.cluster.local.loopback import Place, fixed_ports, own_ports
from stormcellar.harness.cluster.local.outside_servers import ServerGuard
from stormcellar.harness.cluster.local.ports import LocalPorts
from stormcellar.harness.cluster.local.process_cluster import ProcessCluster
from stormcellar.harness.cluster.local.queries import UnusedServers
from stormcellar.harness.cluster.local.relay import HeldBack, Relay, Watcher, Ways
from stormcellar.harness.cluster.local.socket_owner import Address, holder
from stormcellar.harness.cluster.local.tracers import LocalTracers
from stormcellar.harness.cluster.membership import StoreMembership, spare_names
from stormcellar.harness.cluster.node_changes import NodeChanges
from stormcellar.harness.cluster.own_control import OwnControl
from stormcellar.harness.cluster.real_nodes import effect, effect_on_children
from stormcellar.harness.cluster.server_code import ServerCode
from stormcellar.harness.cluster.step_faults import Crashed, RealSteps
from stormcellar.harness.cluster.stress import OwnStress
from stormcellar.harness.cluster.workers import WorkerFaults, needs_runtime_directory, starts_workers
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import (
    SILENT_CLIENTS,
    SILENT_NODES,
    ClientPartition,
    ClusterError,
    Disconnects,
    Distances,
    Evidence,
    Failpoint,
    Grudge,
    LateMs,
    NotSent,
    PacketConditions,
    Packets,
    Partition,
    RecordedSteps,
    Resets,
    Session,
    Slowness,
    StepFailure,
    StruckStep,
    TooSlow,
    antithesis_output,
    listed,
)
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.store_rules import StoreRules
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.records import node_data, own_logs
from stormcellar.harness.core.records.janitor import Janitor
from stormcellar.harness.core.runner.deaths import Deaths, never_accepted
from stormcellar.harness.core.runner.fatal_signals import TracedDeath
from stormcellar.harness.core.world.latency import evidence, links
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.inherited import inherited_by
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.orms import OrmGuard
from stormcellar.harness.definitions.database.running_database import (
    PREPARE_S,
    RunningDatabase,
    command_as,
    command_lines,
)
from stormcellar.harness.definitions.fakes.description import RunningFake
from stormcellar.harness.definitions.fakes.serving import FakeServers, failures_of
from stormcellar.harness.definitions.service.command_line import CommandLine
from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.node_dirs import empty
from stormcellar.harness.statements.call_stacks import sitecustomize

READY_S: Final = 60.0
"""For all nodes to accept connections, and again until they serve."""
SERVE_LIMIT_S: Final = 3.0
"""For a node to serve after a later start. This may fail, as it may be cut off from all others."""
ACCEPT_SHARE: Final = 0.95
"""The part of a node's time to start for its first `accept`. That wait must not make the start fail."""
EXIT_LIMIT_S: Final = 2.0
"""For a worker that is still busy when all other nodes serve, because it may be about to exit."""
CUT_PROBE_S: Final = 0.5
"""For the first message that a partition holds back."""
APART_PROBE_S: Final = 2.0
"""For messages over every delayed link, besides the longest delay."""
OF_LINKS: Final = frozenset({Partition, ClientPartition, Distances, Packets, Resets, Slowness, Disconnects})
"""The faults that need relays."""


class LocalCluster(ProcessCluster, OwnStress, StoreMembership, ConnectionFaults, WorkerFaults, FirstStart):
    """Implements `Cluster`, `Kill`, `Stop`, `Pause`, `Programs`, `Partition`, `Talking`, `ClientPartition`,
    `Distances`, `Packets`, `Resets`, `Slowness`, `Disconnects`, `Cancellation`, `Stress`, `Workers`,
    `ArmsSteps` and `Roles`, and `Membership` for systems that offer it. Its nodes die with the thread that
    starts them."""

    name = "local"
    abilities: Collection[type] = OF_LINKS
    """The protocols that the run's faults need."""
    traces_all_calls = False

    def __init__(
        self,
        database: Database,
        nodes: tuple[str, ...],
        spares: int = 0,
        ready_s: float = READY_S,
        cwd: Path | None = None,
        clients: tuple[str, ...] = (),
    ) -> None:
        """Without `cwd`, programs run in their node's directory. `clients`: the nodes that clients use, all
        by default."""
        super().__init__(nodes, spare_names(nodes, spares), ready_s)
        self.client_nodes = clients or nodes
        self.database = database
        self.fakes = tuple(database.fakes)
        self.embedded = tuple(database.embedded)
        self._guard: ServerGuard | None = None
        self._orms: OrmGuard | None = None
        self._fake_servers: FakeServers | None = None
        self._running_database = RunningDatabase(database, ())
        self._user = database.user if os.geteuid() == 0 else "root"
        """The user that root becomes."""
        self._cwd = cwd
        self._places: dict[str, Place] = {}
        self._launched: dict[str, NodePrograms] = {}
        """Includes nodes that do not accept connections yet."""
        self._ports = LocalPorts({}, "", self._own_pids, self._refuse)
        self._relay: Relay | None = None
        self._bypasses: dict[type, BypassWatch] = {}
        """One for each kind of partition."""
        self._logs = Path()
        self._homes: Path | None = None
        self._has_started = False
        """A directory to be removed at the end."""
        self._janitor: Janitor | None = None
        self._runtime: dict[str, tuple[str, Janitor]] = {}
        self._serve_limit_s = SERVE_LIMIT_S
        self._unused = UnusedServers(database, (), self._logs)
        self._own_control = OwnControl(self, self)
        self._node_changes = NodeChanges(self, self)
        self._needs_tracers = False
        self._tracers = LocalTracers()
        self._steps = RealSteps(self, self, self)
        self._code = ServerCode(self, self)
        self._partitioned: Collection[tuple[str, str]] = ()
        self._isolated: Collection[tuple[str, str]] = ()
        """The links that a partition has cut, and those of the nodes that the occasion of a step has."""

    @property
    def role_names(self) -> tuple[str, ...]:
        return self._running_database.role_names

    # Cluster ---------------------------------------------------------------------------------------

    async def setup(self, run_dir: Path) -> None:
        self._logs = run_dir.absolute() / "nodes"  # noqa: ASYNC240 -- reads no disk
        self._deaths = Deaths()
        try:
            self._logs.mkdir(parents=True, exist_ok=True)
            places = {place.node.name: place for place in self._choose_places()}
            self._places = {name: place for name, place in places.items() if name not in self.fakes}
            nodes = [place.node for place in self._places.values()]
            self._running_database = RunningDatabase(self.database, nodes)
            self._claim_ports()
            if disposable := self._running_database.disposable():
                self._janitor = Janitor(*disposable)
            self.open_stress(self._logs)
            self._open_guard(places.values())
            if self._is_relayed:
                routes = {name: place.routes for name, place in places.items()}
                self._relay = Relay(routes, self._whose, self._watch)
                await self._relay.open()
                for kind in (Partition, ClientPartition):
                    self._bypasses[kind] = BypassWatch(self._relay, places, self._launched)
            if self.fakes:
                await self._serve_fakes(places)
            await self._prepare_all()
            if self._needs_tracers:
                data = {name: place.own.data for name, place in self._places.items()}
                await self._tracers.open(data, self.traces_all_calls)
                await self._code.before_start()
        except (OSError, LookupError) as error:  # or there is no such user
            raise ClusterError(f"the cluster {self.name} cannot be prepared: {error}") from None
        await self._start_all()
        began = trio.current_time()
        if waiting := await self.until_serving(self.nodes, self._ready_s):
            raise self._running_database.late(waiting, self._ready_s, self._is_relayed)
        self._has_started = True
        if isinstance(self.database, CommandLine):  # a service that warms up slowly does so at every start
            self._serve_limit_s = max(SERVE_LIMIT_S, 2 * (trio.current_time() - began))
        if self.database.guards_orms:
            env = self._running_database.describe(self.database.client_environment, nodes[0])
            self._orms = OrmGuard(nodes, env, self._cwd)
        await self._running_database.once()
        await self._code.after_start()

    def _claim_ports(self) -> None:
        addresses = {
            name: {address for route in place.routes for address in route}
            for name, place in self._places.items()
            if self.database.listens(place.node)
        }
        homes = str(self._homes or self._logs / "data")
        self._ports = LocalPorts(addresses, homes, self._own_pids, self._refuse, self._relayed)
        self._ports.watch()
        self._running_database.check_ports = self._check_ports
        self._running_database.check_start = self._check_start

    def _own_pids(self, node: str) -> list[int]:
        return self._launched[node].all_pids() if node in self._launched else []

    async def _check_ports(self) -> None:
        for node in self._places:
            self._ports.look(node)

    async def _check_start(self, node: str) -> None:
        if node in self._ports.unconfirmed:
            self._ports.look(node)

    def _relayed(self, node: str) -> list[Address]:
        is_forwarded = self._relay is not None and self._relay.accepts(node)
        return [route.front for route in self._places[node].routes] if is_forwarded else []

    def _refuse(self, node: str, why: str) -> None:
        """Nothing is sent to any node afterwards, because a client may know the addresses of all."""
        self._deaths.fail(node, why)
        self._running_database.refusal = self._ports.refusal
        if self._relay is not None:
            self._relay.refuse(node)

    def _refusal(self) -> str:
        return self._ports.refusal

    async def _prepare_all(self) -> None:
        await self._running_database.prepare_all(
            lambda node: self._prepare(self._places[node.name].own), self._start, self.sleep
        )
        self._unused = UnusedServers(
            self.database, [place.own for place in self._places.values()], self._logs
        )
        await self._unused.begin(self._processes)

    async def _start_first(self, nodes: tuple[str, ...]) -> None:
        """Does not ask whether they are healthy, because that may need the other nodes."""
        await self._start(nodes)
        if not self._rivals():
            return
        workers = [name for name in nodes if not self.database.listens(self._places[name].node)]
        pids = [pid for name in workers for pid in self._launched[name].all_pids()]
        await comes_true(lambda: not any(map(is_working, pids)), EXIT_LIMIT_S)
        if deaths := self.unexpected_deaths():
            raise ClusterError(deaths[0])

    async def _start_over(self) -> None:
        await self._terminate(list(self._processes.values()), 0.0)
        self._deaths.clear()
        for place in self._places.values():
            rmtree(place.own.home)
        await self._prepare_all()

    def _open_guard(self, places: Collection[Place]) -> None:
        if not self.database.queried or sys.platform != "linux":
            return
        own = [str(port) for place in places for route in place.routes for _, port in route]
        try:
            self._guard = ServerGuard([*own, *self.database.outside])
        except ClusterError:
            self._deaths.notes.append(
                "without a C compiler, nothing kept the nodes from other database servers"
            )

    def _environment(self, node: Node) -> Mapping[str, str]:
        env = self._running_database.describe(self.database.environment, node)
        if self._guard is None or node.name in self.database.queried:
            return env
        return self._guard.environment(node.name, env)

    def refusals(self) -> list[str]:
        return self._guard.refusals() if self._guard else []

    async def _serve_fakes(self, places: Mapping[str, Place]) -> None:
        """Raises `ClusterError` and OSError."""
        fakes, routes = self.database.fakes, {name: places[name].routes[0] for name in self.fakes}
        running = {
            name: RunningFake(name, fakes[name].scheme, *route.front) for name, route in routes.items()
        }
        self.database.running_fakes = running
        listen = {name: route.behind for name, route in routes.items()}
        self._fake_servers = FakeServers(fakes, running, listen, self._logs, is_simulated=False)
        await trio.to_thread.run_sync(self._fake_servers.start)
        for name in self.fakes:
            if self._relay is not None:
                self._relay.accept(name)

    def unexpected_deaths(self) -> list[str]:
        refusals = self._orms.refusals if self._orms else []
        deaths = [*super().unexpected_deaths(), *failures_of(self.fakes, self._logs), *refusals]
        return [*self.refusals(), *deaths]

    async def connect(self, node: str) -> Caller | Session:
        if node not in self._processes and not self._running_database.has_free_clients:
            raise NotSent(f"{node} is down")
        return await self._running_database.connect(self._places[node].node)

    def place(self, node: str) -> Place:
        """Raises `NotSent` if the node is down."""
        if node not in self._processes:
            raise NotSent(f"{node} is down")
        return self._places[node]

    async def teardown(self) -> None:
        with trio.CancelScope(shield=True):
            await self.relax()
            await self._steps.close()
            await self._code.close()
            await self._stop_all()
            self._ports.close()
            self._tracers.close()
            await trio.to_thread.run_sync(self._keep_files)
            for watch in self._bypasses.values():
                await watch.end()
            if self._relay is not None:
                await self._relay.close()
            servers, self._fake_servers = self._fake_servers, None
            if servers is not None:
                await trio.to_thread.run_sync(servers.stop)
        orms, self._orms = self._orms, None
        if orms is not None:
            orms.close()
        guard, self._guard = self._guard, None
        if guard is not None:
            guard.close()
        if self._janitor is not None:
            self._janitor.clean_up()
        while self._runtime:
            _, (_, janitor) = self._runtime.popitem()
            janitor.clean_up()
        if self._homes is not None:
            rmtree(self._homes, ignore_errors=True)

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        began = trio.current_time()
        order = self._running_database.starting_order([name for name in nodes if name not in self.held])
        down = [name for group in order for name in await self._start(group)]
        self._deaths.recovered(set(down) - self.starting)
        return await self._serving_again(down, began, self._serve_limit_s)

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        await self._count_queries(nodes)
        return await super().kill(nodes)

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        await self._count_queries(nodes)
        return await super().stop(nodes)

    async def pause(self, nodes: tuple[str, ...]) -> Evidence:
        await self._count_queries(nodes)
        return await super().pause(nodes)

    async def signal_program(self, nodes: tuple[str, ...], program: str, kills: bool) -> Evidence:
        struck = [process for process in self._running(nodes) if process.node not in self._paused]
        number, done = signal.SIGKILL if kills else signal.SIGSTOP, []
        for process in struck:
            chosen = dict(zip(self._commands(process.node), process.programs, strict=True)).get(program)
            if chosen in process.meant_to_run and chosen is not None and await chosen.send_alone(number):
                done.append(process.node)
        if kills:
            self._ports.unconfirmed.update(done)
        return effect(f"{program} has got {number.name}", done, [process.node for process in struck], nodes)

    async def pause_children(self, nodes: tuple[str, ...], program: str) -> Evidence:
        paused: dict[str, int | None] = {}
        for process in self._running(nodes):
            if process.node not in self._paused:
                chosen = dict(zip(self._commands(process.node), process.programs, strict=True)).get(program)
                is_running = chosen is not None and chosen in process.meant_to_run
                paused[process.node] = await chosen.pause_children() if chosen and is_running else None
        return effect_on_children(program, paused, nodes)

    async def restore_programs(self, nodes: tuple[str, ...]) -> Evidence:
        """A paused node is resumed as a whole later, and one that is down starts as a whole."""
        began, struck = trio.current_time(), []
        for process in self._running(nodes):
            commands = self._commands(process.node)
            if any(program.signalled_alone or program.has_paused_children for program in process.programs):
                struck.append(process.node)
                self._deaths.strike([process.node])
            for position, (name, program) in enumerate(zip(commands, process.programs, strict=True)):
                if program.has_paused_children and process.node not in self._paused:
                    program.send(signal.SIGCONT)
                if program.signalled_alone == signal.SIGKILL:
                    program.send(signal.SIGKILL)
                    await program.ended()
                    process.programs[position] = self._launch_program(process.node, name, commands)
                elif program.signalled_alone and process.node not in self._paused:
                    await program.send_alone(signal.SIGCONT)
        return Evidence(False, (await self._serving_again(struck, began, self._serve_limit_s)).detail)

    def watch_other_data(self) -> Callable[[], list[str]]:
        return self._running_database.watch_other_data()

    async def unused_servers(self) -> list[str]:
        await self._count_queries(self.nodes)
        return self._unused.names

    async def _count_queries(self, nodes: Collection[str]) -> None:
        with self._probing([name for name in nodes if name in self.database.queried]):
            await self._unused.look([name for name in nodes if self._state(name) == "up"])

    def _probing(self, nodes: Collection[str]) -> ExitStack:
        """Keeps our own connections to these nodes from counting as leaks of a partition."""
        stack = ExitStack()
        if nodes:
            for watch in self._bypasses.values():
                stack.enter_context(watch.probing(nodes))
        return stack

    async def show_stacks(self) -> None:
        for node in list(self._processes.values()):
            await node.show_stacks()

    async def own_fault(
        self, own: OwnFault, nodes: Sequence[str] | None, workload: Workload | None
    ) -> Evidence:
        call = partial(self._running_database.own_fault, own, nodes, workload, None)
        return await self._own_control.around(own, nodes is None, call)

    def own_control(self) -> OwnControl:
        return self._own_control

    def node_changes(self) -> NodeChanges:
        return self._node_changes

    def releases(self) -> dict[str, str]:
        return self._running_database.running_releases()

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        return await self._running_database.roles([*filter(self.running, self._places)])

    async def server_setups(self) -> dict[str, ServerSetup]:
        async def setup_of(name: str) -> ServerSetup:
            node, own, _ = self._places[name]
            return await self._running_database.server_setup(node, own, partial(_output, own.home))

        return self._code.with_variables((await at_once(self.nodes, setup_of, ClusterError))[0])

    async def fetch_logs(self) -> None:
        """The logs are in place already, so only the steps are brought up to date."""
        await self._steps.count()

    def log_sizes(self) -> dict[str, int]:
        return {log.name: log.stat().st_size for log in self._logs.glob("*.log")}

    async def cancel_operations(self, nodes: tuple[str, ...], fraction: float, seed: int) -> Evidence:
        return self._running_database.cancellations.begin(self._checked(nodes), fraction, seed)

    async def stop_cancelling(self) -> Evidence:
        return self._running_database.cancellations.end()

    def expects_workers(self) -> bool:
        return any(map(starts_workers, command_lines(self.database, self.nodes)))

    def _workers(self, node: str) -> list[int]:
        return sorted(pid for program in self._processes[node].programs for pid in program.workers())

    async def _kill_worker(self, node: str, pid: int, seed: int) -> bool:
        return any([await program.kill_worker(pid) for program in self._processes[node].programs])

    # Steps -----------------------------------------------------------------------------------------

    def prepare_steps(self, are_needed: bool, with_restored_files: tuple[str, ...]) -> None:
        self._needs_tracers = are_needed

    def begin_steps(self) -> None:
        self._steps.begin_steps()
        self._code.begin_history()

    def server_code(self) -> ServerCode:
        return self._code

    def recorded_steps(self) -> RecordedSteps:
        return self._steps.recorded_steps()

    def step_counts(self) -> Counter[str]:
        return self._steps.marked_counts()

    def steps_by_situation(self) -> list[Counter[str]]:
        return self._steps.steps_by_situation()

    def mark_moves(self, are_over: bool, position: int = 0) -> None:
        self._steps.mark_moves(are_over, position)
        self._code.mark_moves(are_over)

    async def seen_steps(self, are_recent: bool) -> list[str]:
        return await self._steps.seen_steps(are_recent)

    async def fail_steps(self, asked: StepFailure, loses_power: bool) -> Evidence:
        return await self._steps.fail_steps(asked, loses_power)

    async def arm_step(
        self, failpoint: Failpoint | None, hold_s: float, loses_power: bool, *later: Failpoint
    ) -> Evidence:
        return await self._steps.arm_step(failpoint, hold_s, loses_power, *later)

    async def disarm_step(self, loses_power: bool) -> Evidence:
        return await self._steps.disarm_step(loses_power)

    async def traced_deaths(self) -> list[TracedDeath]:
        return await self._steps.traced_deaths()

    def struck_step(self) -> StruckStep | None:
        return self._steps.struck_step()

    # `TracedNodes` ---------------------------------------------------------------------------------

    def traced(self) -> Sequence[str]:
        return self._tracers.nodes()

    async def ask_tracer(self, node: str, order: str, **arguments: Any) -> Mapping[str, Any]:
        return self._tracers.ask(node, order, **arguments)

    async def crash_at_step(self, node: str, loses_power: bool) -> Crashed | None:
        """It has no checkpoint, and the new programs take the place of the old ones, so whoever is waiting
        for the node keeps waiting."""
        process = self._launched[node]
        is_stopping = process.exit_expected
        if not is_stopping and (node in self._paused or process.status() is not None):
            return None
        if not self._tracers.ask(node, "claim")["is_held"]:
            return None
        if not process.kill_now():
            raise ClusterError(f"node {node} is still running after SIGKILL")
        if not is_stopping:
            process.programs = self._launch(node).programs
            self._launched[node] = process
        return Crashed(restarted=not is_stopping)

    async def serves_again(self, node: str) -> bool:
        return await self._is_ready(node)

    async def isolate(self, nodes: Collection[str]) -> None:
        self._isolated = {link for link in permutations(self._places, 2) if not set(link).isdisjoint(nodes)}
        self._links.between_nodes.cut({*self._partitioned, *self._isolated})

    def _notice_deaths(self) -> None:
        """A node dies with its tracer, which is not the node's fault."""
        for node, why in self._tracers.failures().items():
            self._deaths.fail(node, why)
            if node in self._processes:
                self._forget(node)
        super()._notice_deaths()
        self._ports.watch()

    # Faults of links -------------------------------------------------------------------------------

    @property
    def _is_relayed(self) -> bool:
        return not OF_LINKS.isdisjoint(self.abilities)

    @property
    def _links(self) -> Relay:
        assert self._relay is not None, "the run has no faults of links"
        return self._relay

    @property
    def _interference(self) -> Interference:
        return self._links.interference

    async def cut(self, grudge: Grudge) -> Evidence:
        for node, unheard in grudge.items():
            self._checked([node, *sorted(unheard)])
        pairs = {(source, target) for target, unheard in grudge.items() for source in unheard}
        self._partitioned = pairs
        self._bypasses[Partition].begin(pairs)
        return await _cut(self._links.between_nodes, {*pairs, *self._isolated})

    async def heal(self) -> Evidence:
        ways, self._partitioned = self._links.between_nodes, ()
        held = ways.held()
        ways.cut(self._isolated)
        return await self._bypasses[Partition].end() or _healed(held, SILENT_NODES)

    def talking(self) -> Collection[tuple[str, str]]:
        return {pair for pair in self._links.between_nodes.talking() if set(pair).isdisjoint(self.fakes)}

    async def cut_clients(self, nodes: tuple[str, ...]) -> Evidence:
        struck = self._checked(nodes)
        ways = self._links.with_clients
        pairs = {pair for node in struck for pair in ((CLIENTS, node), (node, CLIENTS))}
        self._bypasses[ClientPartition].begin(pairs)
        ways.cut(pairs)
        asked = [ways[CLIENTS, node] for node in struck if node in self._processes]
        async with AsyncExitStack() as connections:
            with suppress(OSError):  # a node has just died
                for node in self._processes.keys() & struck:
                    front = self._places[node].routes[0].front
                    await connections.enter_async_context(await trio.open_tcp_stream(*front))
            took_effect = await comes_true(lambda: all(way.connections for way in asked), CUT_PROBE_S)
        for way in asked:
            way.connections -= took_effect  # not a client's
        return Evidence(bool(asked) and took_effect, f"hold back new connections: {len(asked)} nodes")

    async def heal_clients(self) -> Evidence:
        held = self._links.with_clients.heal()
        return await self._bypasses[ClientPartition].end() or _healed(held, SILENT_CLIENTS)

    async def set_apart(self, late_ms: LateMs) -> Evidence:
        for source, targets in late_ms.items():
            self._checked((source, *targets))
        ways, owed = self._links.between_nodes, links(late_ms)
        ways.delay(late_ms)
        limit_s = APART_PROBE_S + max(owed.values(), default=0) / 1000
        await comes_true(lambda: owed.keys() <= ways.took_ms().keys(), limit_s)
        return evidence(owed, ways.took_ms(), "ways")

    async def bring_together(self) -> Evidence:
        were_late = self._links.between_nodes.delay({})
        return Evidence(were_late, "data between nodes were late" if were_late else "nothing was late")

    async def shape(self, nodes: tuple[str, ...], behaviour: PacketConditions) -> Evidence:
        if behaviour.duplicate or behaviour.reorder:
            raise ClusterError(
                "TCP hides duplicate and reordered packets: choose another kind, or --cluster netns"
            )
        ways = self._links.between_nodes
        ways.shape(self._checked(nodes), behaviour)
        took_effect = await comes_true(lambda: ways.met() > 0, APART_PROBE_S)
        return Evidence(took_effect, f"worse links of {listed(nodes)}; {ways.met()} pieces of data were late")

    async def unshape(self) -> Evidence:
        met = self._links.between_nodes.shape((), PacketConditions())
        return Evidence(met > 0, f"{met} pieces of data were late", remedy="" if met else SILENT_NODES)

    def _watch(self, source: str, target: str) -> Watcher | None:
        """Only a `ScriptedCluster` reads the data of connections."""
        return None

    def _whose(self, source: Address, target: Address) -> str | None:
        """The node that has opened a connection, or `CLIENTS`; None if it is closed already."""
        holds = holder(source, target)
        if holds is None:
            return None
        if holds(os.getpid()):  # first, as clients open the most
            return CLIENTS
        for pids in (NodePrograms.known_pids, NodePrograms.all_pids):
            for name, node in self._launched.items():
                if any(map(holds, pids(node))):
                    return name
        return CLIENTS

    # The nodes -------------------------------------------------------------------------------------

    def _keep_files(self) -> None:
        for name, place in self._places.items():
            if self._homes is not None and not self._has_started:
                own_logs.keep_here(self._logs, name, place.node.home)
            if node_data.wants_data(self._logs.parent) and os.path.isdir(place.node.data):
                node_data.pack_here(self._logs.parent, name, *os.path.split(place.node.data))

    def _choose_places(self) -> list[Place]:
        names, homes = (*self.nodes, *self.spares, *self.fakes), self._logs / "data"
        if self.database.traits.keeps_files:
            homes.mkdir(exist_ok=True)
        else:  # a short path, as of a socket, which other users may reach
            homes = self._homes = Path(mkdtemp(prefix="stormcellar-"))
            homes.chmod(0o755)
        ports = tuple(dict.fromkeys((self.database.port, *self.database.peer_ports)))
        if ports == (0,):
            return own_ports(names, homes, self._is_relayed)
        return fixed_ports(names, ports, homes, self._is_relayed)

    async def _prepare(self, node: Node) -> None:
        """Makes its files, for the database's user, and its first data. Raises `ClusterError` and OSError."""
        self._write(node)
        for command in self._running_database.describe(self.database.prepare, node):
            with self._ports.released(node.name):
                await self._run(command_as(self._user, command), node)

    def _write(self, node: Node, files: Mapping[str, str] | None = None) -> None:
        for path in self._running_database.write_files(node, files):
            if self._user != "root":
                chown(path, self._user)

    async def _run(self, words: Sequence[str], node: Node) -> None:
        """Keeps the output only if the command fails. Raises `ClusterError`."""
        cwd = self._cwd if isinstance(self.database, CommandLine) else None
        log, title = self._logs / f"{node.name}-prepare.log", f"{node.name}: {shlex.join(words)}"
        log.unlink(missing_ok=True)
        env = _with_stacks(self._environment(node))
        program = Program(
            node.name, words, env, cwd or Path(node.home), log, inherited=inherited_by(self.database)
        )
        try:
            if not await comes_true(lambda: program.status() is not None, PREPARE_S):
                output = program.log_tail()
                await program.show_stacks()
                raise TooSlow(f"{title}: still running after {PREPARE_S:g} s: {output}")
        finally:
            if program.status() is None:
                program.send(signal.SIGKILL)
                with trio.CancelScope(shield=True):
                    await program.ended()
        if status := program.status():
            raise ClusterError(f"{title}: exit status {status}: {program.log_tail()} (see nodes/{log.name})")
        log.unlink()

    def _launch(self, node: str) -> NodePrograms:
        commands = self._commands(node)
        if self._relay is not None:
            self._relay.refuse(node)
        self._ports.hand_over(node)
        begun = self._launched[node] = NodePrograms(node)
        try:
            if self._relay is not None:
                self._relay.accept(node)
            for name in commands:
                begun.programs.append(self._launch_program(node, name, commands))
        except (ClusterError, OSError) as error:
            begun.send(signal.SIGKILL)
            raise ClusterError(str(error)) from None
        return begun

    def _commands(self, node: str) -> Mapping[str, str | Sequence[str]]:
        return self._running_database.describe(self.database.commands, self._places[node].own)

    def _launch_program(self, node: str, name: str, commands: Mapping[str, str | Sequence[str]]) -> Program:
        own = self._places[node].own
        env = self._environment(own)
        if any(map(needs_runtime_directory, commands.values())):
            env = {"XDG_RUNTIME_DIR": self._runtime_directory(node), **env}
        log = self._logs / (f"{node}.log" if len(commands) == 1 else f"{node}-{name}.log")
        return Program(
            node,
            command_as(self._user, commands[name], "--pdeathsig", "KILL"),
            {**antithesis_output(log, self._user), **_with_stacks(env)},
            self._cwd or Path(own.home),
            log,
            launcher=self._tracers.launcher(node),
            inherited=inherited_by(self.database),
        )

    def _runtime_directory(self, node: str) -> str:
        """It is not in the run directory, because the path of a socket has at most 107 bytes."""
        if node not in self._runtime:
            folder = mkdtemp(prefix="stormcellar-")
            self._runtime[node] = folder, Janitor(folder)
            if self._user != "root":
                chown(folder, self._user)
        return self._runtime[node][0]

    async def _until_ready(self, process: NodePrograms) -> None:
        with self._probing([process.node]):
            await self._until_listening(process)
        self._ports.unconfirmed.discard(process.node)

    def _require_own_ports(self, node: str) -> None:
        self._ports.look(node)
        self._ports.require_own()

    async def _until_listening(self, process: NodePrograms) -> None:
        """Waits until it accepts connections, at any port if it is not for clients. Raises `PortTaken` if
        somebody else does."""
        routes = self._places[process.node].routes
        if not self.database.listens(self._places[process.node].node):
            return
        deadline = trio.current_time() + ACCEPT_SHARE * self._ready_s
        while process.status() is None and not self._ports.refusal:
            for _, address in routes if process.node not in self.client_nodes else routes[:1]:
                with suppress(OSError):
                    async with await trio.open_tcp_stream(*address) as probe:
                        self._require_own_ports(process.node)
                        if isinstance(self.database, CommandLine):
                            await self._until_accepted(process, probe, deadline)
                    own = self._places[process.node].node._replace(host=address[0], port=address[1])
                    if await trio.to_thread.run_sync(self.database.has_started, own):
                        return
            await trio.sleep(self.poll_s)
        self._require_own_ports(process.node)  # it may have exited because it could not listen
        raise ClusterError(process.exit_reason())

    async def _until_accepted(self, process: NodePrograms, probe: trio.SocketStream, deadline: float) -> None:
        """Waits until the program has taken the connection, because gunicorn, for example, listens long
        before its workers have loaded the application. The probe sends no data, so this works with any
        protocol. Raises OSError if the port is closed meanwhile."""
        ends = probe.socket.getpeername(), probe.socket.getsockname()
        probe.socket.shutdown(socket.SHUT_WR)
        while trio.current_time() < deadline:
            with trio.move_on_after(self.poll_s):
                await probe.socket.recv(1)  # most servers close it, or send a greeting
                return
            if (holds := holder(*ends)) and any(map(holds, process.all_pids())):
                return
        self._deaths.notes.append(never_accepted(process.node, self._ready_s))

    def _lacking(self, node: str) -> str:
        host, port = self._places[node].routes[0][1]
        return f"does not accept connections at {host}:{port}"

    async def _is_ready(self, node: str) -> bool:
        has_clients = node in (*self.client_nodes, *self.spares)
        asks_health = not self.database.health_needs_all or set(self.states().values()) == {"up"}
        return not has_clients or await self._running_database.serves(self._places[node].node, asks_health)

    def _forget(self, name: str) -> None:
        self._processes[name].send(signal.SIGKILL)  # its workers, or its other programs, may still run
        super()._forget(name)

    def _note_down(self, node: str) -> None:
        if self._relay is not None:
            self._relay.refuse(node)
        self._ports.note_down(node)

    # `NodeFiles` -----------------------------------------------------------------------------------

    @property
    def running_database(self) -> RunningDatabase:
        return self._running_database

    def own_node(self, node: str) -> Node:
        return self._places[node].own

    async def empty_data(self, node: str) -> int:
        own = self.own_node(node)
        home = Path(await trio.Path(own.home).parent.resolve()) / Path(own.home).name
        try:
            return await trio.to_thread.run_sync(empty, home / Path(own.data).name, home)
        except (HostError, OSError) as error:
            raise ClusterError(f"{node}: {error}") from None

    async def prepare_again(self, node: str) -> None:
        try:
            await self._prepare(self.own_node(node))
        except OSError as error:
            raise ClusterError(f"{node} cannot be prepared: {error}") from None

    async def run_beside(self, node: str, words: Sequence[str]) -> None:
        try:
            with self._ports.released(node):
                await self._run(command_as(self._user, words), self.own_node(node))
        except OSError as error:
            raise ClusterError(f"{words[0]} cannot be run at {node}: {error}") from None

    async def write_files(self, node: str, files: Mapping[str, str]) -> None:
        try:
            self._write(self.own_node(node), files)
        except OSError as error:
            raise ClusterError(f"the files of {node} cannot be written: {error}") from None

    async def has_program(self, node: str, program: str) -> bool:
        own = self.own_node(node)
        there = str((self._cwd or Path(own.home)) / program) if os.sep in program else program
        return which(there, path=self._environment(own).get("PATH")) is not None

    # Used by `StoreMembership` ---------------------------------------------------------------------

    @property
    def store_rules(self) -> StoreRules | None:
        return self.database.traits.rules

    async def begin(self, node: str, afresh: bool) -> None:
        if afresh:
            await self.end(node)
            rmtree(self._places[node].own.data, ignore_errors=True)
            await self._prepare(self._places[node].own)
        if not self.running(node):
            await self.start((node,))

    def address(self, node: str) -> str:
        return self._places[node].node.address


async def _output(folder: str, words: Sequence[str]) -> str:
    """Raises OSError. It is empty if the command fails."""
    done = await trio.run_process(
        words, cwd=folder, capture_stdout=True, stderr=subprocess.STDOUT, check=False
    )
    return "" if done.returncode else done.stdout.decode(errors="replace")


def _with_stacks(env: Mapping[str, str]) -> dict[str, str]:
    """Adds what lets a Python program show its stacks."""
    folders = str(Path(sitecustomize.__file__).parent), env.get("PYTHONPATH", os.environ.get("PYTHONPATH"))
    return {**env, "PYTHONPATH": os.pathsep.join(filter(None, folders))}


async def _cut(ways: Ways, pairs: Collection[tuple[str, str]]) -> Evidence:
    ways.cut(pairs)
    took_effect = await comes_true(lambda: ways.held().any, CUT_PROBE_S)
    return Evidence(took_effect, f"{len(pairs)} directions cut; {ways.held()}")


def _healed(held: HeldBack, remedy: str) -> Evidence:
    return Evidence(held.any, str(held), remedy="" if held.any else remedy)
