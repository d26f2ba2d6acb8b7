"""A cluster that attaches to nodes which somebody else runs.

The manager's own restarts are part of what is tested, so we observe them, and neither prevent them nor wait
for a node that is already back. But they do not hide a crash loop, because at the end of a run, a node that
has restarted by itself must serve or stay up.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from secrets import token_hex
from typing import Any, Final, Protocol, runtime_checkable

import trio
from msgspec.structs import replace

from stormcellar.checkers.notes import Aftermath
from stormcellar.harness.cluster.attached.detours import WatchedCaller, WatchedCuts
from stormcellar.harness.cluster.attached.manager import ServiceManager
from stormcellar.harness.cluster.attached.nodes import AttachedNodes
from stormcellar.harness.cluster.attached.prefixed import Prefixed
from stormcellar.harness.cluster.attached.rivals import Rivals
from stormcellar.harness.cluster.own_control import OwnControl
from stormcellar.harness.cluster.real_nodes import Background, RealNodes, late_nodes
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    Evidence,
    NodeState,
    NotSent,
    check_nodes,
)
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.copied_logs import CopiedLogs
from stormcellar.harness.core.runner.deaths import Deaths
from stormcellar.harness.core.runner.server_watch import PRIMARY
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import PREPARE_S, RunningDatabase

READY_S: Final = 60.0
SERVE_LIMIT_S: Final = 6.0
"""The time in which a node should serve after a later start. It may not, because it may be cut off."""
STABLE_S: Final = 5.0
SETTLE_LIMIT_S: Final = 20.0
"""At the end of a run, a node that may be crashing must stay up for `STABLE_S` within this time."""
CLEAN_UP_LIMIT_S: Final = 30.0
CLEAN_UP_CALL_S: Final = 10.0


@runtime_checkable
class CleansUp(Protocol):
    """A `Database` that can remove what a run has written beside other people's data."""

    def clean_up(self, nodes: Sequence[Node], prefix: str) -> None:
        """Called when all faults are undone, and repeated for a while if it raises an exception. All keys of
        the run begin with `prefix`."""


@runtime_checkable
class GuardsData(Protocol):
    """A `Database` that can ask its servers what a run would do to other people's data."""

    def protect_data(self, nodes: Sequence[Node]) -> None:
        """Called before the first write. Raises `WrongSetting` if the run would do harm."""


@runtime_checkable
class NamesItsData(Protocol):
    """A `Database` that writes to a place of its own, such as `the new table` and `stormcellar_1f`."""

    @property
    def writes_to(self) -> str: ...

    @property
    def full_name(self) -> str: ...


class AttachedCluster(RealNodes):
    """Implements `Cluster`, `Settling`, `Roles`, `Kill`, `Stop`, `Pause`, `Cancellation`, `OwnFaults` and
    `ReportsAftermath`.

    A subclass finds the nodes and their `ServiceManager`, and has all other faults as its `parts`, beginning
    with `_client_cuts`."""

    name: str
    _client_cuts: WatchedCuts

    def __init__(
        self, database: Database, nodes: Sequence[str], clients: Sequence[str] = (), ready_s: float = READY_S
    ) -> None:
        self.nodes = tuple(nodes)
        self.client_nodes = tuple(clients) or self.nodes
        check_nodes(clients, self.nodes)
        self.database = database
        self.running_database = RunningDatabase(database, ())
        self.role_names = self.running_database.role_names
        self._ready_s = ready_s
        self._deaths = Deaths()
        self._attached: AttachedNodes | None = None
        self._rivals: Rivals | None = None
        """Only in a drill on nodes that were running before it."""
        self._named_leaders: Sequence[str] = ()
        """The last ones, even if nobody has led since."""
        self._noun = ""
        self._prefix = ""
        self._keeps_data = False
        self._must_clean_up = False
        self._is_drill = False
        self.aftermath: Aftermath | None = None
        self._leftovers: list[str] = []
        """What will remain in the cluster after the run."""
        self._has_logs = False
        """False after the teardown, which may remove the nodes with their logs."""
        self._logs = Path()
        self._watching = Background()
        self._own_control = OwnControl(self)

    # What a backend adds ---------------------------------------------------------------------------

    @abstractmethod
    async def _attach(self, run_dir: Path) -> None:
        """Finds the nodes, calls `_follow`, and tells `running_database` where they are."""

    @abstractmethod
    async def _undo_faults(self) -> None:
        """Also called after a failed `_attach`, and more than once."""

    async def _detach(self) -> None:
        """Called last, even if the faults could not be undone."""

    async def _has_started(self, name: str) -> bool:
        """Whether a node without clients is ready."""
        await self._nodes.look()
        return self._nodes.state(name) != "down"

    async def _why_late(self, waiting: Sequence[str]) -> ClusterError:
        return self.running_database.late(waiting, self._ready_s)

    def node(self, name: str) -> Node:
        """The node as clients reach it."""
        return self.running_database.node(name)

    # The beginning and the end of a run ------------------------------------------------------------

    async def setup(self, run_dir: Path) -> None:
        self._logs, self._deaths, self._attached = run_dir / "nodes", Deaths(), None
        self._is_drill, self.aftermath, self._leftovers = RunDir(run_dir).drill.exists(), None, []
        self._rivals, self._named_leaders = None, ()
        await self._attach(run_dir)
        self._watching.start(self._nodes.watch)
        await self._until_all_serve()
        if self._keeps_data and isinstance(self.database, GuardsData):
            await self.running_database.call(
                PREPARE_S, self.database.protect_data, self.running_database.nodes
            )
        self._must_clean_up = self._keeps_data
        await self.running_database.once(is_configured=True)

    async def look_over(self, scratch_dir: Path) -> None:
        """Starts our own pods or containers, and waits until all nodes serve, but writes nothing. Call
        `teardown` afterwards. Raises `ClusterError`."""
        await self._attach(scratch_dir)
        self._has_logs = False
        await self._until_all_serve()

    async def _follow(self, manager: ServiceManager, shares_data: bool, are_new: bool = False) -> None:
        """If the database `shares_data` with others, the clients' keys get a prefix of the run's own. Nodes
        that `are_new` were made for this run, and have not started yet."""
        self._prefix = f"{token_hex(4)}-" if shares_data else ""
        self._keeps_data = shares_data and not are_new
        logs = CopiedLogs(self.database.bug_patterns, are_shared=shares_data)
        self._attached = AttachedNodes(manager, self.nodes, self._deaths, logs, are_new, self._is_drill)
        if self._is_drill and not are_new:
            shards = self.database.interleaved_shards
            self._rivals = Rivals(self._attached, shards, self._leaders, self._serves)
        self._noun = manager.noun
        self._has_logs = True
        await self._attached.begin()

    async def _until_all_serve(self) -> None:
        """Raises `ClusterError` as soon as it is clear that a node will not serve."""

        async def wait_for(name: str) -> None:
            while not await self._is_ready(name):
                self.running_database.check_settings(name)
                if deaths := self._deaths.unexpected():
                    raise ClusterError(deaths[0])
                await trio.sleep(self.poll_s * 10)

        try:
            waiting = await late_nodes(self.nodes, wait_for, self._ready_s)
        except ExceptionGroup as errors:  # several nodes may fail at once, and one reason is enough
            raise errors.exceptions[0] from None
        for name in waiting:
            if name in self._nodes.restarted:
                words = await self._nodes.last_words(name)
                raise ClusterError(f"{name} keeps crashing at its start: {words}")
        if waiting:
            raise await self._why_late(waiting)

    async def settle(self) -> None:
        """A restart policy hides a crash loop, because the node runs again and again. Such a node is dead,
        just as it would be without the policy."""
        nodes = self._nodes
        await nodes.look()
        doubtful = (nodes.restarted | nodes.struck - {*self.client_nodes}) - nodes.ended - self._deaths.keys()

        async def wait_for(name: str) -> None:
            if any(program.will_restart for program in nodes.programs(name)):
                await nodes.start([name])  # an engine's delay grows to a minute
            while nodes.uptime_s(name) < STABLE_S and not (name in self._deaths or nodes.left_down(name)):
                if name in self.client_nodes and await self._is_ready(name):
                    return
                await trio.sleep(0.5)
                await nodes.look()

        self._deaths.strike(doubtful & nodes.struck)
        for name in await late_nodes(sorted(doubtful), wait_for, SETTLE_LIMIT_S):
            words = await nodes.last_words(name)
            self._deaths.add(name, f"the {self._noun} of {name} keeps crashing: {words}")

    async def teardown(self) -> None:
        """Tries every step, whatever the earlier ones have raised, and then raises their errors."""
        must_clean_up, self._must_clean_up = self._must_clean_up, False
        errors: list[Exception] = []

        async def attempt(step: Callable[[], Awaitable[None]]) -> bool:
            try:
                await step()
            except Exception as error:
                errors.append(error)
                return False
            return True

        with trio.CancelScope(shield=True):
            if self._rivals is not None:
                await attempt(self._rivals.finish)
            await self._watching.stop()
            await attempt(self.fetch_logs)
            self._has_logs = False
            if not await attempt(self._undo_faults):
                self._leftovers.insert(0, "faults that may still be in force, which harness heal undoes")
            if must_clean_up:
                self.aftermath = Aftermath(problems=("we could not find out whether its nodes serve",))
                await attempt(self._survey)  # before the clean-up, because a healthy node has our writes
                if not (isinstance(self.database, CleansUp) and await attempt(self._clean_up)):
                    self._leftovers.insert(0, self._own_data())
            await attempt(self._detach)
        if self.aftermath is not None:
            taken_back = tuple(self._rivals.taken_back) if self._rivals else ()
            self.aftermath = replace(self.aftermath, leftovers=tuple(self._leftovers), taken_back=taken_back)
        for error in errors:
            if not isinstance(error, ClusterError):
                raise error
        if errors:
            raise ClusterError("; ".join(map(str, errors)))

    async def fetch_logs(self) -> None:
        if self._has_logs:
            await self._nodes.save_logs(self._logs)

    async def _survey(self) -> None:
        """Finds out in which state we leave the cluster. A node may have been started a moment ago."""
        running = self.running_database
        down = {name: self._nodes.left_down(name) for name in self.nodes}

        async def wait_for(name: str) -> None:
            while not await running.serves(self.node(name)) and not down[name]:  # noqa: ASYNC110 -- no event
                await trio.sleep(self.poll_s * 10)

        late = await late_nodes(self.client_nodes, wait_for, SERVE_LIMIT_S)
        problems = [f"{subject} is down" for subjects in down.values() for subject in subjects]
        problems += [f"{running.not_serving([name])} does not serve" for name in late if not down[name]]
        leaders: tuple[str, ...] = ()
        if PRIMARY in self.role_names:
            with suppress(ClusterError):
                leaders = (await running.roles(self.client_nodes)).get(PRIMARY, ())
        self.aftermath = Aftermath(leaders, tuple(problems))

    async def _clean_up(self) -> None:
        """A cluster may need a while to serve again after its faults have been undone."""
        assert isinstance(self.database, CleansUp)
        running, deadline = self.running_database, trio.current_time() + CLEAN_UP_LIMIT_S
        while True:
            try:
                await running.call(CLEAN_UP_CALL_S, self.database.clean_up, running.nodes, self._prefix)
                return
            except ClusterError as error:
                if trio.current_time() > deadline:
                    raise ClusterError(f"the run's own data could not be removed: {error}") from None
            await trio.sleep(1)

    def _own_data(self) -> str:
        if isinstance(self.database, NamesItsData):
            return f"{self.database.writes_to} {self.database.full_name}"
        return f"the keys that begin with {self._prefix}"

    # Nodes and clients -----------------------------------------------------------------------------

    @property
    def _nodes(self) -> AttachedNodes:
        assert self._attached is not None
        return self._attached

    def notes(self) -> list[str]:
        return [*super().notes(), *(self._attached.notes() if self._attached else ())]

    def states(self) -> dict[str, NodeState]:
        return {name: self._attached.state(name) if self._attached else "down" for name in self.nodes}

    async def connect(self, node: str) -> Caller:
        """Opens a client's session. A node that we last saw down may be tried all the same, because its
        manager may have restarted it since."""
        is_away = self.states()[node] == "down" and not self._may_serve(node)
        if is_away and not self.running_database.has_free_clients:
            raise NotSent(f"{node} is down")
        session = await self.open_session(node)
        if self.running_database.has_free_clients:
            session = WatchedCaller(session, self._client_cuts)
        return Prefixed(session, self._prefix) if self._prefix else session

    def _may_serve(self, node: str) -> bool:
        return self._attached is not None and self._attached.is_restarted(node)

    async def open_session(self, node: str) -> Any:
        """A `Caller`. Raises `NotSent`."""
        return await self.running_database.connect(self.node(node))

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        states = self.states()
        asked = [name for name in self.client_nodes if states[name] != "paused" and self._may_serve(name)]
        roles = await self.running_database.roles(asked)
        self._named_leaders = roles.get(PRIMARY) or self._named_leaders
        return roles

    async def _leaders(self) -> Sequence[str]:
        return (await self.roles()).get(PRIMARY, ())

    async def _serves(self, name: str) -> bool:
        """A node without clients cannot be asked, and never leads."""
        return name not in self.client_nodes or await self.running_database.serves(self.node(name))

    def releases(self) -> dict[str, str]:
        """Others decide what the nodes run."""
        return {}

    def log_sizes(self) -> dict[str, int]:
        """The logs are only fetched at the end."""
        return {}

    async def _is_ready(self, node: str) -> bool:
        """A drill must not continue while a program stays down, even if the server works without it."""
        if node in self.client_nodes:
            is_ready = await self.running_database.serves(self.node(node))
        else:
            is_ready = await self._has_started(node)
        if not is_ready or self._attached is None:
            return is_ready
        self._attached.note_serving(node)
        return not (self._is_drill and self._attached.left_down(node))

    # Faults ----------------------------------------------------------------------------------------

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._end(nodes, is_graceful=False)

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._end(nodes, is_graceful=True)

    async def _end(self, nodes: tuple[str, ...], is_graceful: bool) -> Evidence:
        if self._rivals is not None:
            self._rivals.before_end(self._nodes.in_state(nodes, "up", "paused"), self._named_leaders)
        return await self._nodes.end(nodes, is_graceful)

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        began_s = trio.current_time()
        awaited = [name for name in self.still_starting() if name in nodes]
        started = await self._nodes.start([name for name in nodes if name not in self.held])
        if self._rivals is not None:
            self._rivals.after_start()
        awaited += [name for name in started if name not in awaited]
        self.starting.difference_update(awaited)
        return await self._serving_again(awaited, began_s, SERVE_LIMIT_S)

    async def pause(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._nodes.pause(nodes)

    async def resume(self, nodes: tuple[str, ...]) -> Evidence:
        evidence = await self._nodes.resume(nodes)
        if ended := self._nodes.thawed(nodes):
            await self.start(tuple(ended))
        return evidence

    async def cancel_operations(self, nodes: tuple[str, ...], fraction: float, seed: int) -> Evidence:
        return self.running_database.cancellations.begin(nodes, fraction, seed)

    async def stop_cancelling(self) -> Evidence:
        return self.running_database.cancellations.end()

    async def own_fault(
        self, own: OwnFault, nodes: Sequence[str] | None, workload: Workload | None
    ) -> Evidence:
        call = partial(self.running_database.own_fault, own, nodes, workload, self.node)
        return await self._own_control.around(own, nodes is None, call)

    def own_control(self) -> OwnControl:
        return self._own_control
