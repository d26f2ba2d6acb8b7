"""The single steps in the life of a real node: it is taken down, wiped, admitted, or given another release.

A step raises `ClusterError` if it cannot be done yet, and may then be repeated. `node_changes.py` and
`own_control.py` decide which steps to take.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple, Protocol

import trio

from stormcellar.harness.core.interfaces.cluster import (
    Cluster,
    ClusterError,
    Evidence,
    Stop,
)
from stormcellar.harness.core.runner.deaths import SeesExits
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase, command_as

Step = Callable[[], Awaitable[None]]

REMOVED_S: Final = 1.0
"""The time for which a member keeps running after its removal."""
MONITOR_PAUSE_S: Final = 0.002


class DidNotStart(ClusterError):
    """A node has exited at its start. The cluster has noted that among its deaths."""


class NotBack(ClusterError):
    """A node does not do its part again, although the description's methods have all worked."""


class HeldNodes(Cluster, Stop, SeesExits, Protocol):
    is_needed_elsewhere: Callable[[], bool]

    @property
    def starting(self) -> set[str]:
        """As in `StartsSlowly`."""

    @property
    def held(self) -> set[str]:
        """The nodes that `start` leaves down, because a fault has not finished with them."""

    @property
    def catching_up(self) -> set[str]:
        """The nodes that have been wiped, and may not have got their data back yet."""


class NodeFiles(Protocol):
    """What a cluster offers if it has made the directories of its nodes. All methods raise `ClusterError`."""

    @property
    def running_database(self) -> RunningDatabase: ...

    def own_node(self, node: str) -> Node:
        """The node as its command line sees it."""

    async def empty_data(self, node: str) -> int:
        """Deletes the contents of the data directory for good, and returns the number of its entries."""

    async def prepare_again(self, node: str) -> None:
        """Writes the node's files, and runs the commands of `Database.prepare`."""

    async def run_beside(self, node: str, words: Sequence[str]) -> None:
        """Runs a program like one of those commands."""

    async def write_files(self, node: str, files: Mapping[str, str]) -> None: ...

    async def has_program(self, node: str, program: str) -> bool: ...


class Launch(NamedTuple):
    """How a node is started with one release."""

    commands: Mapping[str, Sequence[str]]
    environment: Mapping[str, str]
    files: Mapping[str, str]


@dataclass
class Progress:
    """What the steps have done during one operation of the nemesis."""

    lines: list[str] = field(default_factory=list)
    stopped: dict[str, str] = field(default_factory=dict)
    started: list[str] = field(default_factory=list)
    took_effect: bool = False

    def note_stop(self, node: str, words: str) -> None:
        self.stopped[node] = words
        self.started = [name for name in self.started if name != node]

    def evidence(self, *more: str) -> Evidence:
        detail = "; ".join(filter(None, [*self.lines, *more]))
        return Evidence(self.took_effect, detail, stopped=self.stopped, started=self.started)


class ProcessSteps:
    """The steps that only need a node's processes."""

    def __init__(self, cluster: HeldNodes) -> None:
        self._cluster = cluster
        self.progress = Progress()

    async def take_down(self, node: str, is_graceful: bool, words: str = "") -> None:
        """No other fault starts the node until `start` is called. `words` are for explanations of
        violations."""
        self._cluster.held.add(node)
        if self._cluster.states()[node] == "down":
            return
        ended = await (self._cluster.stop if is_graceful else self._cluster.kill)((node,))
        how = "stopped" if is_graceful and ended.took_effect else "killed"
        self.progress.note_stop(node, words or how)
        self.progress.lines.append(f"{node} was {how}")

    async def start(self, node: str) -> None:
        self._cluster.held.discard(node)
        if node not in self.progress.started:
            self.progress.started.append(node)
        if self._cluster.states()[node] == "down":
            try:
                await self._cluster.start((node,))
            except ClusterError as error:
                raise DidNotStart(str(error)) from None
            self.progress.lines.append(f"{node} was started")


class NodeSteps(ProcessSteps):
    def __init__(self, cluster: HeldNodes, files: NodeFiles) -> None:
        super().__init__(cluster)
        self._files = files
        self._calls = 0
        self.between_releases: set[str] = set()
        """The nodes that have got another release, and do not serve with it yet."""

    @property
    def _database(self) -> RunningDatabase:
        return self._files.running_database

    # Losing the data -------------------------------------------------------------------------------

    async def expel(self, node: str) -> None:
        """A member may exit once it learns that it was removed, even if the request seemed to fail.

        Neither clients nor monitoring know of a removal, so the member keeps getting their requests."""
        self._cluster.deaths.leaving.add(node)
        problem = None
        async with trio.open_nursery() as monitoring:
            for ask in self._database.status_requests(node):
                monitoring.start_soon(self._monitor, node, ask)
            try:
                await self._ask("expel", node)
            except ClusterError as error:
                problem = error
            monitoring.cancel_scope.deadline = trio.current_time() + (0 if problem else REMOVED_S)
        if problem:
            raise problem
        self.progress.took_effect = True
        self.progress.lines.append(f"{node} was removed from the members")

    async def _monitor(self, node: str, ask: Callable[[], Awaitable[object]]) -> None:
        while self._cluster.states()[node] == "up":
            with suppress(ClusterError):
                await ask()
            await trio.sleep(MONITOR_PAUSE_S)

    async def wipe(self, node: str, is_graceful: bool = False) -> None:
        await self.take_down(node, is_graceful)
        self._cluster.deaths.leaving.discard(node)
        self._cluster.deaths.strike([node])
        self._cluster.catching_up.add(node)
        entries = await self._files.empty_data(node)
        self._database.change(node, generation=self._database.node(node).generation + 1)
        self.progress.note_stop(node, "wiped")
        self.progress.took_effect |= entries > 0
        self.progress.lines.append(
            f"the data of {node} were deleted" if entries else f"the data directory of {node} was empty"
        )

    def rejoining(self, node: str) -> list[Step]:
        """The steps by which a wiped node runs again."""
        return [partial(step, node) for step in (self._prepare, self._admit, self.start, self._rejoin)]

    async def _prepare(self, node: str) -> None:
        await self._files.empty_data(node)  # an earlier try may have left files
        await self._files.prepare_again(node)

    async def _admit(self, node: str) -> None:
        if await self._ask("admit", node):
            self.progress.lines.append(f"{node} was added to the members")

    async def _rejoin(self, node: str) -> None:
        if self._database.defines("rejoin"):
            await self._require_running(node)
            await self._ask("rejoin", node)
            self.progress.lines.append(f"{node} has rejoined")

    async def _ask(self, method: str, node: str) -> bool:
        """Returns whether the description has this method. The other nodes take turns at the front, because
        the first of them may be cut off."""
        if not self._database.defines(method):
            return False
        others = [name for name, state in self._cluster.states().items() if name != node and state == "up"]
        if not others:
            raise ClusterError(f"no other node than {node} is running")
        self._calls += 1
        first = self._calls % len(others)
        await self._database.change_members(method, node, [*others[first:], *others[:first]])
        return True

    # Coming back -----------------------------------------------------------------------------------

    async def await_serving(self, node: str) -> None:
        await self._require_running(node)
        if not await self._database.serves(self._database.node(node)):
            raise NotBack(f"{self._database.not_serving([node])} does not serve")
        self._cluster.starting.discard(node)
        self._cluster.deaths.recovered([node])

    async def await_catching_up(self, node: str) -> None:
        await self.await_serving(node)
        if not await self._database.has_caught_up(node):
            raise NotBack(f"{node} has not caught up")
        self._cluster.catching_up.discard(node)
        self.progress.lines.append(f"{node} serves again")

    async def _require_running(self, node: str) -> None:
        """Starts a node again that has exited by itself, but leaves one alone that another fault has
        struck."""
        has_exited = self._cluster.states()[node] == "down" and node in self._cluster.deaths
        if has_exited and node not in self._cluster.held:
            await self.start(node)
        if (state := self._cluster.states()[node]) != "up":
            raise ClusterError(f"{node} is {state}")

    # Releases --------------------------------------------------------------------------------------

    async def check_release(self, node: str, release: str) -> None:
        """Raises `ClusterError` if the node could not start for a reason that is not the system's fault."""
        now, then = (self._launch(node, each) for each in (self._database.node(node).release, release))
        if now == then:
            raise ClusterError(
                f"{node} would run the same commands with the release {release}, so use node.release in them"
            )
        for words in then.commands.values():
            if not await self._files.has_program(node, words[0]):
                raise ClusterError(f"{node} has no program {words[0]} for the release {release}")

    def moving(self, node: str, release: str) -> list[Step]:
        """The steps by which a node gets another release."""
        return [
            partial(self._stop_for, node, release),
            partial(self._exchange, node, release),
            partial(self.start, node),
            partial(self._await_release, node),
        ]

    async def _stop_for(self, node: str, release: str) -> None:
        await self._require_running(node)
        await self.take_down(node, True, self._direction(node, release))

    async def _exchange(self, node: str, release: str) -> None:
        """Only writes the files that differ, because a server may have rewritten the others."""
        old, new = (self._launch(node, each).files for each in (self._database.node(node).release, release))
        await self._files.write_files(node, {path: new[path] for path in new if new[path] != old.get(path)})
        self.progress.lines.append(f"{node} was {self._direction(node, release)} to {release}")
        self.progress.took_effect = True
        self.between_releases.add(node)
        self._database.change(node, release=release)

    def _direction(self, node: str, release: str) -> str:
        releases, before = self._database.releases, self._database.node(node).release
        return "upgraded" if releases.index(release) > releases.index(before) else "downgraded"

    async def _await_release(self, node: str) -> None:
        await self.await_serving(node)
        self.between_releases.discard(node)
        version = await self._database.version(self._database.node(node))
        self.progress.lines.append(f"{node} serves again" + (f" as {version}" if version else ""))

    def _launch(self, node: str, release: str) -> Launch:
        database, own = self._database.database, self._files.own_node(node)
        describe = partial(self._database.describe, node=own, release=release)
        commands = {name: command_as("root", text) for name, text in describe(database.commands).items()}
        return Launch(commands, describe(database.environment), describe(database.files))
