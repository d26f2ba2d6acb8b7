"""The complete cluster on hosts, for the clusters `netns`, `vagrant` and `ssh`."""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import trio

from stormcellar.checkers.notes import NodeExited
from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.doctor.examine import preflight
from stormcellar.harness.cluster.hosts.access import AccessRules
from stormcellar.harness.cluster.hosts.addresses import Interface
from stormcellar.harness.cluster.hosts.agent_client import AgentClient
from stormcellar.harness.cluster.hosts.clocks import ClockFaults
from stormcellar.harness.cluster.hosts.disk_faults import DiskFaults
from stormcellar.harness.cluster.hosts.disks import Disks
from stormcellar.harness.cluster.hosts.files import FileDamage
from stormcellar.harness.cluster.hosts.host_providers import HostProvider, OwnLab, listed_hosts, standing_lab
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.cluster.hosts.lifecycle import Lifecycle, Preflight, log_name
from stormcellar.harness.cluster.hosts.network import Partitions
from stormcellar.harness.cluster.hosts.packets import PacketShaping
from stormcellar.harness.cluster.hosts.processes import START_LIMIT_S, Processes
from stormcellar.harness.cluster.hosts.requests import RequestFaults
from stormcellar.harness.cluster.hosts.stalls import DiskStalls
from stormcellar.harness.cluster.hosts.stress import StressFaults
from stormcellar.harness.cluster.hosts.tracers import HostTracers
from stormcellar.harness.cluster.membership import StoreMembership
from stormcellar.harness.cluster.node_changes import NodeChanges
from stormcellar.harness.cluster.own_control import OwnControl
from stormcellar.harness.cluster.server_code import ServerCode
from stormcellar.harness.cluster.step_faults import RealSteps
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    DiskStall,
    Evidence,
    Failpoint,
    Grudge,
    LateMs,
    NodeState,
    PacketConditions,
    RecordedSteps,
    Session,
    Side,
    StepFailure,
    StruckStep,
)
from stormcellar.harness.core.interfaces.fault import HostNeed, OwnFault
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.store_rules import StoreRules
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.deaths import Deaths, ProcessExit
from stormcellar.harness.core.runner.fatal_signals import TracedDeath
from stormcellar.harness.definitions.database.base import Site, System
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase
from stormcellar.harness.statements.traces.recorder import TraceRecorder


def _of_part(part: str, name: str) -> Any:
    """An attribute of the cluster that is read from one of its parts, and written there."""
    return property(
        lambda cluster: getattr(getattr(cluster, part), name),
        lambda cluster, value: setattr(getattr(cluster, part), name, value),
    )


class HostCluster(StoreMembership):
    """A cluster whose nodes run on hosts with a fault agent. It passes each call on to one of its parts.

    Its faults are `Kill`, `Stop`, `Pause`, `Partition`, `ClientPartition`, `Packets`, `Distances`, `Resets`,
    `Disconnects`, `Cancellation`, `Clock`, `Strobe`, `Drift`, `Disk`, `Files`, `Power`, `StallsDisks`,
    `ArmsSteps` and `Stress`, and, for systems that offer them, `Membership`, `ChangesNodes` and `OwnFaults`.
    It cannot rewind its nodes. Every method is written out, because `isinstance` finds a protocol by its
    members, and does not ask `__getattr__`."""

    name: str = _of_part("_hosts", "name")
    nodes: tuple[str, ...] = _of_part("_hosts", "nodes")
    spares: tuple[str, ...] = _of_part("_hosts", "spares")
    system: System = _of_part("_hosts", "system")
    sites: dict[str, Site] = _of_part("_hosts", "sites")
    interfaces: dict[str, tuple[Interface, ...]] = _of_part("_hosts", "interfaces")
    agents: dict[str, AgentClient] = _of_part("_hosts", "agents")
    shared_kernel: frozenset[str] = _of_part("_hosts", "shared_kernel")
    needs: frozenset[HostNeed] = _of_part("_hosts", "needs")
    deaths: Deaths = _of_part("_processes", "deaths")
    starting: set[str] = _of_part("_processes", "starting")
    held: set[str] = _of_part("_processes", "held")
    catching_up: set[str] = _of_part("_processes", "catching_up")
    is_needed_elsewhere: Callable[[], bool] = _of_part("_processes", "is_needed_elsewhere")
    gives_way: bool = _of_part("_processes", "gives_way")
    poll_s: float = _of_part("_processes", "poll_s")
    rest: float = _of_part("_processes", "rest")
    open_nodes: Sequence[str] = _of_part("_access", "open_nodes")
    usual_stalls_ms: tuple[int, int] = _of_part("_stalls", "usual_stalls_ms")

    def __init__(
        self,
        provider: HostProvider,
        nodes: Sequence[str],
        spares: int,
        system: System,
        *,
        silence_s: float,
        needs: frozenset[HostNeed] = frozenset(),
        preflight: Preflight | None = None,
    ) -> None:
        """`spares`: how many hosts to take besides `nodes`; their names are known from `setup` on. `needs`:
        those of the run's faults."""
        hosts, deaths = HostedNodes(provider.name, nodes, system, needs), Deaths()
        self._hosts = hosts
        self._access = AccessRules(hosts)
        self._partitions = Partitions(hosts)
        self._packets = PacketShaping(hosts)
        self._requests = RequestFaults(hosts)
        self._stress = StressFaults(hosts)
        self._disks = Disks(hosts, deaths)
        self._log_names: dict[tuple[str, str], str] = {}
        self._processes = Processes(hosts, self._disks, deaths)
        self._clocks = ClockFaults(hosts, self._processes)
        self._files = FileDamage(hosts, self._processes, self._disks)
        self._disk_faults = DiskFaults(hosts, self._processes, self._disks, self._files)
        self._stalls = DiskStalls(hosts, self._processes, self._disk_faults, self._partitions)
        self._tracers = HostTracers(hosts, self._disks, self._partitions, self._processes.ports)
        self._steps = RealSteps(self._tracers, self, self._processes)
        self._code = ServerCode(self._tracers, self._processes)
        self._lifecycle = Lifecycle(
            hosts, self._processes, provider, spares, silence_s=silence_s, preflight=preflight
        )
        self._own_control: OwnControl | None = None
        self._node_changes: NodeChanges | None = None

    # The life of the cluster -----------------------------------------------------------------------

    async def setup(self, run_dir: Path) -> None:
        await self._lifecycle.setup(run_dir, hooks=self)
        await self._code.after_start()

    async def prepare(self) -> None:
        await self._clocks.prepare()
        await self._access.prepare()
        await self._tracers.prepare()
        await self._code.before_start()

    async def watch(self) -> None:
        await self._processes.watch(self.look_after)

    async def after_start(self) -> None:
        """A power failure during the run must not lose what the system wrote before, such as its
        configuration, which it may never sync."""
        await self._disks.sync(self.nodes)
        await self._clocks.after_start()

    def trace(self, traces: TraceRecorder) -> None:
        self._lifecycle.trace(traces)

    def steps(self) -> Mapping[str, str]:
        return self._lifecycle.steps()

    async def connect(self, node: str) -> Session | Caller:
        return await self._lifecycle.connect(node)

    async def fetch_logs(self) -> None:
        await self._steps.count()
        await self._lifecycle.fetch_logs()

    async def teardown(self) -> None:
        with trio.CancelScope(shield=True):
            await self._steps.close()
            await self._code.close()
        await self._lifecycle.teardown()

    def notes(self) -> list[str]:
        return [
            *self.open_nodes,
            *self._lifecycle.notes(),
            *self._processes.notes(),
            *self._files.notes(),
            *self._disks.notes(),
            *self._hosts.outages.notes(),
        ]

    # The hosts -------------------------------------------------------------------------------------

    def named(self, nodes: Iterable[str]) -> list[str]:
        return self._hosts.named(nodes)

    def addresses(self) -> dict[str, str]:
        return self._hosts.addresses()

    async def ask(self, node: str, operation: str, args: Value) -> Value:
        return await self._hosts.ask(node, operation, args)

    async def each(self, operation: str, args: Mapping[str, Value]) -> dict[str, Value]:
        return await self._hosts.each(operation, args)

    async def broadcast(self, operation: str, nodes: Iterable[str], **args: Any) -> dict[str, Value]:
        return await self._hosts.broadcast(operation, nodes, **args)

    # Processes -------------------------------------------------------------------------------------

    def states(self) -> dict[str, NodeState]:
        return self._processes.states()

    def still_starting(self) -> list[str]:
        return self._processes.still_starting()

    def exits(self) -> list[NodeExited]:
        return self._processes.exits()

    def unexpected_deaths(self) -> list[str]:
        return self._processes.unexpected_deaths()

    def stayed_down(self) -> dict[str, str]:
        return self._processes.stayed_down()

    def processors(self) -> dict[str, tuple[int, int]]:
        return self._processes.processors()

    def node_ticks(self) -> dict[str, int]:
        return self._processes.node_ticks()

    def environment(self, node: str) -> dict[str, str]:
        return self._processes.environment(node)

    def now_s(self) -> float:
        return self._processes.now_s()

    async def sleep(self, seconds: float) -> None:
        await self._processes.sleep(seconds)

    async def until_serving(self, nodes: Iterable[str], limit_s: float) -> list[str]:
        return await self._processes.until_serving(nodes, limit_s)

    async def bring_up(self, nodes: Sequence[str], limit_s: float) -> None:
        await self._processes.bring_up(nodes, limit_s)

    async def start_without_waiting(self, nodes: Sequence[str]) -> None:
        await self._processes.start_without_waiting(nodes)

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._processes.kill(nodes)

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._processes.stop(nodes)

    async def pause(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._processes.pause(nodes)

    async def resume(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._processes.resume(nodes)

    async def signal_program(self, nodes: tuple[str, ...], program: str, kills: bool) -> Evidence:
        return await self._processes.signal_program(nodes, program, kills)

    async def pause_children(self, nodes: tuple[str, ...], program: str) -> Evidence:
        return await self._processes.pause_children(nodes, program)

    async def restore_programs(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._processes.restore_programs(nodes)

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._disk_faults.start(nodes)

    async def look_after(self, node: str) -> None:
        await self._disk_faults.look_after(node)

    async def before_start(self, nodes: Sequence[str]) -> None:
        await self._disks.attach(nodes)

    def died(self, node: str, why: str, exit: ProcessExit | None = None) -> str:
        return self._disks.died(node, why, exit)

    # The network -----------------------------------------------------------------------------------

    async def cut(self, grudge: Grudge) -> Evidence:
        return await self._partitions.cut(grudge)

    async def cut_ports(self, grudge: Grudge, ports: Sequence[int]) -> Evidence:
        return await self._partitions.cut_ports(grudge, ports)

    async def heal(self) -> Evidence:
        return await self._partitions.heal()

    async def isolate(self, nodes: Iterable[str]) -> None:
        await self._partitions.isolate(nodes)

    async def cut_clients(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._partitions.cut_clients(nodes)

    async def heal_clients(self) -> Evidence:
        return await self._partitions.heal_clients()

    async def shape(self, nodes: tuple[str, ...], conditions: PacketConditions) -> Evidence:
        return await self._packets.shape(nodes, conditions)

    async def unshape(self) -> Evidence:
        return await self._packets.unshape()

    async def set_apart(self, late_ms: LateMs) -> Evidence:
        return await self._packets.set_apart(late_ms)

    async def bring_together(self) -> Evidence:
        return await self._packets.bring_together()

    async def reset_connections(self, nodes: tuple[str, ...], side: Side, fraction: float) -> Evidence:
        return await self._requests.reset_connections(nodes, side, fraction)

    async def stop_resetting(self) -> Evidence:
        return await self._requests.stop_resetting()

    async def disconnect_clients(self, nodes: tuple[str, ...], fraction: float) -> Evidence:
        return await self._requests.disconnect_clients(nodes, fraction)

    async def stop_disconnecting(self) -> Evidence:
        return await self._requests.stop_disconnecting()

    async def cancel_operations(self, nodes: tuple[str, ...], fraction: float, seed: int) -> Evidence:
        return await self._requests.cancel_operations(nodes, fraction, seed)

    async def stop_cancelling(self) -> Evidence:
        return await self._requests.stop_cancelling()

    # Clocks ----------------------------------------------------------------------------------------

    async def bump(self, offsets_ms: Mapping[str, int]) -> Evidence:
        return await self._clocks.bump(offsets_ms)

    async def strobe(self, deltas_ms: Mapping[str, int], period_ms: int) -> Evidence:
        return await self._clocks.strobe(deltas_ms, period_ms)

    async def drift(self, rates_ppm: Mapping[str, int]) -> Evidence:
        return await self._clocks.drift(rates_ppm)

    async def reset(self) -> Evidence:
        return await self._clocks.reset()

    # Disks and files -------------------------------------------------------------------------------

    async def fill(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._disk_faults.fill(nodes)

    async def slow(self, nodes: tuple[str, ...], delay_ms: int | None = None) -> Evidence:
        return await self._disks.slow(nodes, delay_ms)

    async def mend_disks(self) -> Evidence:
        return await self._disk_faults.mend_disks()

    async def power_off(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._disk_faults.power_off(nodes)

    async def stall_disks(self, stall: DiskStall) -> Evidence:
        return await self._stalls.stall_disks(stall)

    async def end_step_faults(self) -> Evidence:
        return await self._stalls.end_step_faults()

    async def flip(self, nodes: tuple[str, ...], files: str, bits: int, seed: int) -> Evidence:
        return await self._files.flip(nodes, files, bits, seed)

    async def truncate(self, nodes: tuple[str, ...], files: str, bytes_lost: int) -> Evidence:
        return await self._files.truncate(nodes, files, bytes_lost)

    async def snapshot(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._files.snapshot(nodes)

    async def roll_back(self, nodes: tuple[str, ...], files: str, fraction: float, seed: int) -> Evidence:
        return await self._files.roll_back(nodes, files, fraction, seed)

    async def restore_files(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._files.restore_files(nodes)

    # Steps -----------------------------------------------------------------------------------------

    def prepare_steps(self, are_needed: bool, with_restored_files: tuple[str, ...]) -> None:
        """Its `needs` already say whether the nodes get tracers."""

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

    # Stress ----------------------------------------------------------------------------------------

    async def burn_cpu(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._stress.burn_cpu(nodes)

    async def hog_memory(self, nodes: tuple[str, ...], fraction: float) -> Evidence:
        return await self._stress.hog_memory(nodes, fraction)

    async def relax(self) -> Evidence:
        return await self._stress.relax()

    # What the description of the system offers -----------------------------------------------------

    @property
    def role_names(self) -> tuple[str, ...]:
        return self.system.role_names

    async def own_fault(
        self, own: OwnFault, nodes: Sequence[str] | None, workload: Workload | None
    ) -> Evidence:
        call = partial(self._database.own_fault, own, nodes, workload)
        return await self.own_control().around(own, nodes is None, call)

    def own_control(self) -> OwnControl:
        self._own_control = self._own_control or OwnControl(self, self)
        return self._own_control

    def node_changes(self) -> NodeChanges:
        self._node_changes = self._node_changes or NodeChanges(self, self)
        return self._node_changes

    @property
    def _database(self) -> HostedDatabase:
        assert isinstance(self.system, HostedDatabase)  # only a `Database` has such faults
        return self.system

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        running = [node for node in self.sites if self.running(node)]
        return await self.system.roles(tuple(self.sites.values()), running)

    async def server_setups(self) -> dict[str, ServerSetup]:
        system = self.system
        assert isinstance(system, HostedDatabase)
        setups, _ = await at_once(
            self.nodes, lambda node: system.server_setup(self.sites[node]), ClusterError
        )
        return self._code.with_variables(setups)

    def releases(self) -> dict[str, str]:
        return self.running_database.running_releases()

    def log_sizes(self) -> dict[str, int]:
        return {
            self._log_name(node, path): size
            for node, sizes in self._processes.log_sizes.items()
            for path, size in sizes.items()
        }

    def _log_name(self, node: str, path: str) -> str:
        """It is kept, because the description would have to make all its commands again for each sample."""
        if (node, path) not in self._log_names:
            self._log_names[node, path] = log_name(node, path, self.system.logs(self.sites[node]))
        return self._log_names[node, path]

    # `NodeFiles`; each change is synced, so that a power failure cannot undo it --------------------

    @property
    def running_database(self) -> RunningDatabase:
        if not isinstance(self.system, HostedDatabase):
            raise ClusterError("it is for a system that is described as a Database")
        return self.system.running

    def own_node(self, node: str) -> Node:
        return self.running_database.node(node)

    async def empty_data(self, node: str) -> int:
        answer = await self.ask(node, "wipe", {"node": node, "directory": self._hosts.data(node)})
        await self._disks.sync([node])
        return int(answer["removed"])

    async def prepare_again(self, node: str) -> None:
        async with self._processes.ports.released(node, self._state(node) == "down"):
            await self._database.prepare(self._site_with_disk(node))
        await self._disks.sync([node])

    async def run_beside(self, node: str, words: Sequence[str]) -> None:
        async with self._processes.ports.released(node, self._state(node) == "down"):
            await self._database.run(self._site_with_disk(node), words)
        await self._disks.sync([node])

    async def write_files(self, node: str, files: Mapping[str, str]) -> None:
        await self._database.write_files(self._site_with_disk(node), files)
        if files:
            await self._disks.sync([node])

    async def has_program(self, node: str, program: str) -> bool:
        return await self._database.has_program(self.sites[node], program)

    def _site_with_disk(self, node: str) -> Site:
        """Only the agent and the daemons see a node's own disk. Others would write beneath its mount."""
        if HostNeed.OWN_DISK not in self.needs:
            return self.sites[node]
        return dataclasses.replace(self.sites[node], mounts_of=self.agents[node].hello.pid)

    # Used by `StoreMembership`, which checks the names ----------------------------------------

    @property
    def store_rules(self) -> StoreRules | None:
        return self.system.database.traits.rules if isinstance(self.system, HostedDatabase) else None

    async def begin(self, node: str, afresh: bool) -> None:
        if afresh:
            await self.end(node)
            await self.ask(node, "wipe", {"node": node, "directory": self._hosts.data(node)})
        if self._state(node) == "down":  # a paused node runs, though it does not answer
            await self.bring_up((node,), START_LIMIT_S)

    def _state(self, name: str) -> NodeState:
        return self._processes.state(name)

    def was_damaged(self, node: str) -> bool:
        return node in self._processes.deaths.excused

    def address(self, node: str) -> str:
        return f"{self.sites[node].address}:{self.system.port}"


def on_hosts(plan: Plan, system: System, spares: int, needs: frozenset[HostNeed]) -> HostCluster:
    """The cluster for a plan; does not access any host yet. Raises `PlanError`."""
    provider: HostProvider = standing_lab(plan.lab, plan.cluster) if plan.lab else OwnLab(plan.cluster)
    if plan.cluster == "ssh":
        provider = listed_hosts(Path(plan.nodes_file))
    return HostCluster(
        provider,
        plan.nodes,
        spares,
        system,
        silence_s=plan.heal_after_s,
        needs=needs,
        preflight=partial(preflight, needs),
    )
