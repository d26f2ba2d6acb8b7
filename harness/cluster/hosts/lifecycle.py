"""Sets up a cluster on hosts, and tears it down."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Protocol

import trio

from stormcellar.harness.cluster.agent_bundle import sharing_a_kernel
from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.addresses import Choice, choices, interfaces
from stormcellar.harness.cluster.hosts.agent_client import AgentClient, limited
from stormcellar.harness.cluster.hosts.host_providers import VAGRANT, HostProvider, OwnLab
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, knock
from stormcellar.harness.cluster.hosts.processes import Processes
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.cluster.taken_ports import PortTaken
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import ClusterError, NotSent, Session, TooSlow, listed
from stormcellar.harness.core.records import node_data, own_logs
from stormcellar.harness.definitions.database.base import Site
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import RemoteError, Unreachable
from stormcellar.harness.hosts.ssh.host import Host
from stormcellar.harness.statements.traces.recorder import TraceRecorder

FIRST_START_LIMIT_S: Final = 90.0
"""For the first start of all nodes, and again until they serve."""
MACHINES_START_LIMIT_S: Final = 450.0
"""The same on virtual machines, and also for the first login and the fault agent. On a busy computer, an
emulated machine needs a minute to start a node."""
LOGIN_PAUSE_S: Final = 1.0
SETUP_LIMIT_S: Final = 600.0
"""For a system's `setup`, which may install a lot on an emulated machine."""
PROBE_S: Final = 2.0
"""For testing whether an address can be reached from here."""
TEARDOWN_LIMIT_S: Final = 60.0
"""For ending a node and fetching its logs, and again for its system's `teardown`. The agent has its own
limit."""
LOG_BYTES: Final = 15 << 20
"""The part of a log that is fetched: its end."""
NEW_BYTES: Final = 'tail -c "+$1" -- "$2" | head -c "$3"'

Preflight = Callable[[Mapping[str, Connection]], Awaitable[None]]
"""Checks the hosts, by node, before anything is changed there; raises `ClusterError`."""


class SetupHooks(Protocol):
    """What the other parts of the cluster add to its setup. The methods raise `ClusterError`."""

    async def prepare(self) -> None:
        """Called when the agents answer and no daemon runs."""

    async def watch(self) -> None:
        """Runs in the background from the first start until the teardown."""

    async def after_start(self) -> None:
        """Called at the end, when the system is ready for clients."""


class Lifecycle:
    """Takes the hosts, starts the system on them, and gives them back. A node has the name of its host."""

    def __init__(
        self,
        hosts: HostedNodes,
        processes: Processes,
        provider: HostProvider,
        spares: int,
        *,
        silence_s: float,
        preflight: Preflight | None = None,
    ) -> None:
        self._hosts = hosts
        self._processes = processes
        self._provider = provider
        self._spare_count = spares
        self._machines: dict[str, Host] = {}
        self._silence_s = silence_s
        self._preflight = preflight
        self._connections: dict[str, Connection] = {}
        self._logs = Path()
        self._is_traced = False
        self._failure = ""
        """The reason why the setup failed."""
        self._step = ""
        """What the setup is doing on all hosts, once it has them."""
        self._watching = Background()

    def trace(self, traces: TraceRecorder) -> None:
        self._is_traced = True

    async def setup(self, run_dir: Path, hooks: SetupHooks) -> None:
        self._logs = run_dir / "nodes"
        if isinstance(self._provider, OwnLab):
            self._provider.logs = run_dir / "lab"
        try:
            await self._set_up(hooks)
        except ClusterError as error:
            self._failure = str(error)
            raise

    def steps(self) -> Mapping[str, str]:
        if not self._step and isinstance(self._provider, OwnLab):
            return self._provider.steps
        return dict.fromkeys(self._machines, self._step)

    async def connect(self, node: str) -> Session | Caller:
        (wanted,) = self._hosts.named([node])
        system = self._hosts.system
        has_free_clients = isinstance(system, HostedDatabase) and system.running.has_free_clients
        if self._processes.state(wanted) == "down" and not has_free_clients:
            raise NotSent(f"{node} is down")
        await self._processes.ports.check_start(wanted)
        if refusal := self._processes.ports.refusal:
            raise NotSent(refusal)
        return await system.connect(self._hosts.sites[wanted])

    def notes(self) -> list[str]:
        return [
            f"{node}: the SSH connection was lost {len(outages_s)}x, and replaced within "
            f"{max(outages_s):.1f} s, so nothing was undone"
            for node, agent in self._hosts.agents.items()
            if (outages_s := agent.outages_s)
        ]

    async def fetch_logs(self) -> None:
        """Appends what the nodes have logged since the last call. Raises `ClusterError`."""
        await for_each(self._hosts.sites, self._fetch_new_lines)

    async def _fetch_new_lines(self, node: str) -> None:
        paths = self._hosts.system.logs(self._hosts.sites[node])
        for path in paths:
            here = trio.Path(self._logs / log_name(node, path, paths))
            try:
                async with await here.open("ab") as file:
                    words = ["sh", "-c", NEW_BYTES, "sh", str(await file.tell() + 1), path, str(LOG_BYTES)]
                    await file.write((await self._connections[node].run(words, sudo=True)).stdout)
            except OSError as error:
                raise ClusterError(f"cannot write {here}: {error.strerror}") from None

    async def teardown(self) -> None:
        """Raises `ClusterError` if something may be left on a host, which `harness heal` then removes."""
        with trio.CancelScope(shield=True):
            await self._watching.stop()
            _, errors = await at_once(list(self._connections), self._leave, ClusterError)
            problems = [*map(str, errors.values())]
            try:
                await trio.to_thread.run_sync(self._provider.leave)
            except ClusterError as error:
                problems.append(str(error))
        self._processes.note_down((*self._hosts.nodes, *self._hosts.spares))
        if problems:
            raise ClusterError("; ".join([*filter(None, [self._failure]), *problems]))

    # The beginning ---------------------------------------------------------------------------------

    async def _set_up(self, hooks: SetupHooks) -> None:
        try:
            os.makedirs(self._logs, exist_ok=True)
        except OSError as error:
            raise ClusterError(f"cannot write node logs to {self._logs}: {error.strerror}") from None
        machines = await trio.to_thread.run_sync(
            self._provider.hosts, self._hosts.nodes, self._spare_count, abandon_on_cancel=True
        )
        self._machines = {host.name: host for host in machines}
        self._step = "being examined"
        all_nodes = tuple(self._machines)
        self._hosts.spares = all_nodes[len(self._hosts.nodes) :]
        self._processes.note_down(all_nodes)
        # Half of it, so that the agent still waits when the loss of its connection is noticed.
        self._connections = {
            node: Connection(host, self._silence_s / 2) for node, host in self._machines.items()
        }
        if self._hosts.name == VAGRANT:
            await for_each(all_nodes, self._wait_for_login)
        if self._preflight is not None:
            await self._preflight(self._connections)
        await for_each(all_nodes, lambda node: self._connections[node].connect())
        self._step = "starting the fault agent"
        await for_each(all_nodes, self._start_agent)
        self._hosts.shared_kernel = sharing_a_kernel(
            {node: agent.hello.boot for node, agent in self._hosts.agents.items()}
        )
        await self._make_sites()
        try:
            await self._processes.ports.claim()
        except PortTaken:
            self._hosts.sites = {}  # a system's `teardown` might harm the server that is there
            raise
        sites = tuple(self._hosts.sites.values())
        self._step = f"setting up {self._hosts.system.name}"
        await hooks.prepare()
        await for_each(all_nodes, lambda node: self._set_up_system(node, sites))
        if isinstance(self._hosts.system, HostedDatabase):
            self._hosts.system.running.check_ports = self._processes.ports.check
            self._hosts.system.running.check_start = self._processes.ports.check_start
        self._watching.start(hooks.watch)
        self._step = f"starting {self._hosts.system.name}"
        limit_s = MACHINES_START_LIMIT_S if self._hosts.name == VAGRANT else FIRST_START_LIMIT_S
        await self._processes.bring_up(self._hosts.nodes, limit_s)
        if waiting := await self._processes.until_serving(self._hosts.nodes, limit_s):
            if isinstance(self._hosts.system, HostedDatabase):
                raise self._hosts.system.late(waiting, limit_s)
            raise TooSlow(f"nodes do not serve after {limit_s:g} s: {listed(waiting)}")
        if isinstance(self._hosts.system, HostedDatabase):
            await self._hosts.system.started()
        await hooks.after_start()

    async def _wait_for_login(self, node: str) -> None:
        """Other hosts are tried only once, so that a wrong address fails at once. The address of a virtual
        machine is known to be right, but an emulated one may be too slow for an attempt."""
        deadline = trio.current_time() + MACHINES_START_LIMIT_S
        while True:
            try:
                return await self._connections[node].connect()
            except Unreachable:
                if trio.current_time() > deadline:
                    raise
            await trio.sleep(LOGIN_PAUSE_S)

    async def _set_up_system(self, node: str, sites: Sequence[Site]) -> None:
        with limited(SETUP_LIMIT_S, f"{node}: {self._hosts.system.name}", "for its setup"):
            await self._hosts.system.setup(self._hosts.sites[node], sites)

    async def _start_agent(self, node: str) -> None:
        agent = AgentClient(node, self._connections[node], self._silence_s)
        if self._hosts.name == VAGRANT:
            agent.start_limit_s = MACHINES_START_LIMIT_S
        with trio.CancelScope(shield=True):  # a cancelled start would leave an agent for `silence_s`
            await agent.start()
        self._hosts.agents[node] = agent

    async def _make_sites(self) -> None:
        all_nodes = tuple(self._machines)
        found = await self._hosts.broadcast("addresses", all_nodes)
        reached_at = {node: host.address for node, host in self._machines.items()}
        self._hosts.interfaces = {node: interfaces(answer["interfaces"]) for node, answer in found.items()}
        address = await self._reached(choices(self._hosts.interfaces, reached_at))
        with trio.CancelScope(shield=True):  # the teardown removes only the homes of known sites
            homes = await self._hosts.broadcast("home", all_nodes)
            self._hosts.sites = {
                node: Site(
                    node,
                    self._connections[node],
                    address[node],
                    homes[node]["path"],
                    node in self._hosts.nodes,
                )
                for node in all_nodes
            }

    async def _reached(self, candidates: Sequence[Choice]) -> Choice:
        """The first choice by which all nodes can be reached from here, as clients run here."""
        unreached: list[str] = []
        for choice in candidates:
            _, silent = await at_once(choice, partial(self._try_address, choice), OSError)
            if not silent:
                return choice
            unreached += [
                f"{node} at {choice[node]} ({error.strerror or error})" for node, error in silent.items()
            ]
        raise ClusterError(f"cannot reach nodes from here: {', '.join(unreached)}")

    async def _try_address(self, choice: Choice, node: str) -> None:
        await knock(self._machines[node], choice[node], self._hosts.system.port, PROBE_S)

    # The end ---------------------------------------------------------------------------------------

    async def _leave(self, node: str) -> None:
        """Ends the node's processes, and undoes all changes to its host. Raises `ClusterError`."""
        connection = self._connections.pop(node)
        agent = self._hosts.agents.pop(node, None)
        try:
            if agent is not None:
                with trio.move_on_after(TEARDOWN_LIMIT_S):
                    await self._end_node(node, agent, connection)
                await agent.aclose()
            if node in self._hosts.sites:
                with limited(TEARDOWN_LIMIT_S, f"{node}: {self._hosts.system.name}", "for its teardown"):
                    await self._hosts.system.teardown(self._hosts.sites[node])
        finally:
            await connection.aclose()

    async def _end_node(self, node: str, agent: AgentClient, connection: Connection) -> None:
        try:
            await agent.do("end", {"node": node})
        except ClusterError:  # closing the agent ends them, too, or reports a failure
            return
        if node in self._hosts.sites:
            paths = self._hosts.system.logs(self._hosts.sites[node])
            for path in paths:
                await fetch_log(connection, path, self._logs / log_name(node, path, paths))
            if self._is_traced:
                there = f"{self._hosts.sites[node].home}/traces.jsonl"
                await fetch_log(connection, there, self._logs / f"{node}-traces.jsonl")
            if self._failure:
                await self._fetch_own_logs(node, agent, connection)
            if node_data.wants_data(self._logs.parent):
                await self._fetch_data(node, agent, connection)

    async def _fetch_own_logs(self, node: str, agent: AgentClient, connection: Connection) -> None:
        words = own_logs.reading(_root_of(agent) + self._hosts.sites[node].home)
        with suppress(RemoteError):  # the failed start is the error that matters
            done = await connection.run(words, sudo=True, timeout_s=own_logs.READING_S)
            own_logs.store(self._logs, node, done.stdout)

    async def _fetch_data(self, node: str, agent: AgentClient, connection: Connection) -> None:
        try:
            words = node_data.packing(*os.path.split(_root_of(agent) + self._hosts.data(node)))
            done = await connection.run(words, sudo=True, timeout_s=node_data.PACKING_S)
        except (RemoteError, ClusterError):
            node_data.store(self._logs.parent, node, b"", has_failed=True)
        else:
            node_data.store(self._logs.parent, node, done.stdout, bool(done.stderr))


def _root_of(agent: AgentClient) -> str:
    """The prefix for a node's files. Only the agent sees a disk that it has mounted for the node."""
    return "" if agent.hello.no_mounts else f"/proc/{agent.hello.pid}/root"


def log_name(node: str, path: str, paths: Sequence[str]) -> str:
    """The name in the run directory of the log at `path`, which is one of the node's `paths`."""
    return f"{node}.log" if len(paths) == 1 else f"{node}-{path.rpartition('/')[2]}"


async def fetch_log(connection: Connection, there: str, here: Path) -> None:
    """Fetches the end of a log as root; if that fails, writes the error instead."""
    try:
        content = (await connection.run(["tail", "-c", str(LOG_BYTES), "--", there], sudo=True)).stdout
    except RemoteError as error:
        content = f"{error}\n".encode()
    try:
        await trio.Path(here).write_bytes(content)
    except OSError:  # the run directory is missing or full, which is reported elsewhere
        pass


async def for_each(nodes: Iterable[str], act: Callable[[str], Awaitable[object]]) -> None:
    """Calls `act` for all nodes at the same time. Raises `ClusterError` with a sentence for each failure,
    after all are done."""
    _, errors = await at_once(nodes, act, ClusterError, RemoteError)
    if errors:
        raise ClusterError("; ".join(map(str, errors.values())))
