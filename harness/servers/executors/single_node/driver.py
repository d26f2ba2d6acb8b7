"""The one driver of a single node, on which the sweep and the resting scripts are two programs.

It starts, stops and kills the node, waits for it, saves and restores its files, runs its tasks, and keeps the
connections of its clients. The programs decide what to ask of the node, and record that.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from typing import Final, NamedTuple, TypeVar

import trio

from stormcellar.harness.cluster.local.saved_folder import Folder, SavedFolder
from stormcellar.harness.cluster.local.single_node import Detail, SingleNode
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import Evidence
from stormcellar.harness.core.interfaces.delays import CodeWatch
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.store_rules import as_caller
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner import connection
from stormcellar.harness.core.runner.deaths import ProcessExit
from stormcellar.harness.core.runner.fatal_signals import TracedDeath
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.definitions.database.node_control import NodeControl
from stormcellar.harness.definitions.database.traits import Adapts
from stormcellar.harness.hosts.agent.deadline import Deadline
from stormcellar.harness.one_run.assembly.definition import Definition

POLL_S: Final = 0.01
QUIET_S: Final = 0.12
"""A task in the background seems to be over if no file has changed for this long."""
STOP_LIMIT_S: Final = 10.0
EXIT_LIMIT_S: Final = 3.0
TIMEOUT_S: Final = 10.0

T = TypeVar("T")


class Exited(Exception):
    """The node has exited by itself."""

    def __init__(self, exit: ProcessExit) -> None:
        super().__init__(exit.panic or "".join(exit.lines[-1:]) or f"it exited with status {exit.status}")
        self.exit = exit


class Unserved(Exception):
    """The node has not carried out a request, for this reason."""


class Ending(NamedTuple):
    """The end of one life of the node. It only has an `exit` that nobody has asked for."""

    exit: ProcessExit | None
    deaths: Sequence[TracedDeath]


def new_node(
    definition: Definition, plan: Plan, parent: str, stack: ExitStack, watch: CodeWatch | None
) -> SingleNode:
    """A node with the plan's settings, whose files are below `parent`."""
    database = definition.create_system(plan.system, plan.set)
    if isinstance(database, Adapts):
        database.adapt(plan)
    return SingleNode(database, plan.nodes[0], parent, stack, watch)


def masking_for(plan: Plan, node: SingleNode) -> Masking:
    return Masking(plan.set, lambda: str(vars(node.database).get("secret", "")), is_database=True)


class NodeDriver:
    """The node `is_up` from a start until the next kill, even if it exits in between, and it `is_stopping`
    once it has got SIGTERM. The methods raise `ClusterError` and OSError."""

    def __init__(self, node: SingleNode) -> None:
        self.node, self.name = node, node.node.name
        self.is_up = self.is_stopping = False
        self._home = Folder(node.node.home)
        self._sessions: dict[int, Caller] = {}

    # Its files, which are only touched while it is down --------------------------------------------

    def save(self) -> SavedFolder:
        return self._home.save()

    def restore(self, files: SavedFolder) -> None:
        self._home.restore(files)

    # Its lives -------------------------------------------------------------------------------------

    def start(self, detail: Detail = "nothing") -> None:
        self.is_up, self.is_stopping = True, False
        self.node.start(detail)

    async def stop(self) -> bool:
        """Sends SIGTERM, and returns whether the node has exited."""
        self.is_stopping = True
        self.node.terminate()
        return await self.await_exit(STOP_LIMIT_S)

    def kill(self) -> Ending:
        """Ends a life. Its logs stay in the node's `run_dir` until the next start."""
        exit, self.is_up = self.node.exit(), False
        self.node.kill()
        if self.is_stopping and exit is not None and not exit.is_crash_in_shutdown:
            exit = None
        return Ending(exit, self.node.traced_deaths())

    async def run_task(
        self, task: OwnFault, workload: Workload | None = None, control: NodeControl | None = None
    ) -> Evidence:
        return await self.node.running.own_fault(task, [self.name], workload, control=control)

    # Waiting for it --------------------------------------------------------------------------------

    def check_running(self) -> None:
        """Raises `Exited`."""
        if (exit := self.node.exit()) is not None:
            raise Exited(exit)

    async def ask_health(self) -> None:
        """Raises `Unserved`."""
        if not await self.node.serves():
            raise Unserved(self.node.running.not_serving([self.name]))

    async def insist(self, request: Callable[[], Awaitable[T]], limit_s: float) -> T:
        """Repeats a request for as long as it is `Unserved`. Raises that after `limit_s`, and `Exited`."""
        deadline, began_s = Deadline(limit_s, trio.current_time), trio.current_time()
        while True:
            try:
                return await request()
            except Unserved:
                self.check_running()
                if deadline.is_over():
                    raise
            await trio.sleep(POLL_S + (trio.current_time() - began_s) / 8)

    async def wait_for(self, condition: Callable[[], bool], limit_s: float) -> bool:
        """Asks less and less often, because each question wakes the tracer."""
        began_s = trio.current_time()
        while not condition():
            if (waited_s := trio.current_time() - began_s) >= limit_s:
                return False
            await trio.sleep(POLL_S + waited_s / 4)
        return True

    async def await_exit(self, limit_s: float) -> bool:
        return await self.wait_for(lambda: self.node.has_exited, limit_s)

    async def await_fate(self, serves: Callable[[], Awaitable[bool]] | None = None) -> bool:
        """Returns whether the node is healthy, or else whether it `serves`. A request may have failed because
        the node is crashing, and a kill would hide that."""
        with trio.move_on_after(EXIT_LIMIT_S):
            while not self.node.has_exited:
                if await (serves or self.node.serves)():
                    return True
                await trio.sleep(POLL_S)
        return False

    # Its clients -----------------------------------------------------------------------------------

    async def session(self, client: int = 0) -> Caller:
        """The connection of this client, which is opened if need be."""
        if client not in self._sessions:
            self._sessions[client] = as_caller(await self.node.running.connect(self.node.node))
        return self._sessions[client]

    def is_connected(self, client: int) -> bool:
        return client in self._sessions

    async def disconnect(self, client: int = 0) -> None:
        """Called after an error, too, because a late response may still arrive on the connection."""
        await connection.close(self._sessions.pop(client, None))

    async def disconnect_all(self) -> None:
        for client in list(self._sessions):
            await self.disconnect(client)
