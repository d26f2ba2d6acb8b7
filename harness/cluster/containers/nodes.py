"""The nodes of a run as containers: the engine as a `ServiceManager`."""

from __future__ import annotations

import signal
import tempfile
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from stormcellar.harness.cluster.attached.manager import Exit, Program
from stormcellar.harness.cluster.containers.container import Container, seconds
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.cluster.containers.stopping import POLL_S, new_deadline_s, stop_gracefully
from stormcellar.harness.cluster.containers.undo_log import Changes
from stormcellar.harness.core.interfaces.cluster import ClusterError, NodeState
from stormcellar.harness.core.runner.deaths import BY_SIGNAL
from stormcellar.harness.hosts.agent.last_words import PANIC_BYTES, end_of
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


STOP_S: Final = 10
"""The time after which a container of a private copy is killed if it has not exited in a graceful stop."""
STATES: Final[Mapping[str, NodeState]] = {"running": "up", "paused": "paused"}


class ContainerNodes:
    """`ids` are the containers of each node, of which clients use the first. `project` has these and the
    other containers of the project, which are the user's own unless it `is_private`.

    `on_change` is awaited, with `changing` held, when containers may have new addresses or namespaces.
    `before_start` is called before the engine needs their published ports. `log_changes` is awaited before we
    end or pause any, and `may_start_any` says whether `start` is also for those that we have not ended.
    `on_slow_stop` is awaited if one of the user's containers is slow to stop."""

    noun = "container"

    def __init__(
        self,
        engine: Engine,
        ids: Mapping[str, tuple[str, ...]],
        project: Iterable[Container],
        is_private: bool = False,
    ) -> None:
        self.names = tuple(ids)
        self.containers = {container.id: container for container in project}
        """By id, as last seen."""
        self.changing = trio.Lock()
        self.on_change: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self.on_slow_stop: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self.before_start: Callable[[], None] = lambda: None
        self.log_changes: Callable[[Changes], Awaitable[None]] | None = None
        self.may_start_any: Callable[[], bool] = lambda: False
        self._changes = Changes()
        self.ended: set[str] = set()
        """The nodes that we have stopped or killed, which no restart policy starts again."""
        self._engine = engine
        self._ids = ids
        self._is_private = is_private
        self._ahead_s = 0.0

    def set_clock(self, engine_s: float, at_s: float) -> None:
        """The engine's clock, which may be another machine's, has shown this time a little before `at_s` on
        our monotonic one."""
        self._ahead_s = engine_s - at_s

    def members(self, name: str) -> list[Container]:
        return [self.containers[id] for id in self._ids[name]]

    def network_of(self, container: Container) -> Container:
        """The container that has its addresses and ports: another one under `network_mode: service:db`."""
        owner = self.containers.get(container.network_owner, container)
        return container if owner.id == container.id else self.network_of(owner)

    async def now_s(self, node: str) -> float:
        """It may lag a little, but not behind anything that we have seen."""
        seen = [seconds(at) for one in self.members(node) for at in (one.started, one.finished)]
        return max(time.monotonic() + self._ahead_s, *seen)

    async def inspect(self) -> Mapping[str, Sequence[Program]]:
        async with self.changing:
            await self._refresh()
        return {name: [self._program(one) for one in self.members(name)] for name in self.names}

    def _program(self, one: Container) -> Program:
        return Program(
            one.id,
            STATES.get(one.status, "down"),
            seconds(one.started),
            _status(one.exit_status),
            will_restart=self._will_restart(one),
            is_removed=one.status == "removed",
            has_policy=one.restarts,
        )

    def _will_restart(self, one: Container) -> bool:
        """Docker calls a container `restarting` from its exit on, whereas Podman has no such state."""
        is_stopped = one.is_stopped if self._engine.is_podman else one.status == "exited"
        return one.restarts and not (is_stopped or self._changes.has_ended(one))

    async def _log(self, changes: Changes) -> None:
        if self.log_changes is not None and changes != self._changes:
            await self.log_changes(changes)
        self._changes = changes

    async def _refresh(self) -> None:
        before = self.containers
        found = {container.id: container for container in await self._engine.inspect(before)}
        self.containers = {
            id: found.get(id) or old._replace(status="removed", pid=0) for id, old in before.items()
        }
        if any((new.started, new.pid) != (before[id].started, before[id].pid) for id, new in found.items()):
            await self.on_change()

    async def exits(self, node: str, since_s: float) -> Sequence[Exit]:
        found = await self._engine.exits(self._ids[node], since_s, await self.now_s(node) + POLL_S)
        return [Exit(id, at_s, _status(status)) for id, at_s, status in found]

    async def last_lines(self, node: str, program: str, since_s: float, until_s: float | None) -> list[str]:
        with tempfile.NamedTemporaryFile() as log:
            await self._engine.append_logs(program, Path(log.name), since_s, until_s)
            return end_of(Path(log.name), 0, PANIC_BYTES)

    async def save_log(self, node: str, since_s: float, log: Path) -> None:
        await trio.Path(log).write_bytes(b"")
        for id in self._ids[node]:
            await self._engine.append_logs(id, log, since_s)

    async def end(self, nodes: Sequence[str], is_graceful: bool) -> None:
        if lost := [name for name in nodes if any(one.is_transient for one in self.members(name))]:
            raise ClusterError(f"the engine would remove {lost[0]} when it stops: start it without --rm")
        self.ended.update(nodes)
        await self.freeze(nodes, False)
        members = [one for name in nodes for one in self.members(name) if one.pid or self._will_restart(one)]
        await self._log_ended(members)
        async with self.changing:
            if is_graceful:
                await self._stop(members)
            else:
                await self._kill(members)
            await self._refresh()
            while any(self.containers[one.id].pid == one.pid != 0 for one in members):
                await trio.sleep(POLL_S)
                await self._refresh()
        await self._log_ended([self.containers[one.id] for one in members])  # a policy may have restarted one

    async def _log_ended(self, containers: Sequence[Container]) -> None:
        await self._log(replace(self._changes, ended={**self._changes.ended, **_lives(containers)}))

    async def _kill(self, containers: Sequence[Container]) -> None:
        try:
            await self._command("kill --signal KILL", containers)
        except ClusterError:  # a container has just crashed, and its policy would restart it
            await self._command("stop -t 0", containers)

    async def _stop(self, containers: Sequence[Container]) -> None:
        if self._is_private:
            await self._command(f"stop -t {STOP_S}", containers)
            return
        await self._log(replace(self._changes, stop_deadline_s=new_deadline_s()))
        await stop_gracefully(self._engine, containers, self.on_slow_stop)
        await self._log(replace(self._changes, stop_deadline_s=0.0))

    async def _stop_guests(self, guests: Sequence[Container]) -> None:
        await self._log_ended(guests)
        await self._stop(guests)

    async def stop_for_good(self, node: str, programs: Collection[str]) -> None:
        """The undo log only names their earlier lives."""
        async with self.changing:
            await self._stop([self.containers[id] for id in programs])

    async def start(self, nodes: Sequence[str]) -> Collection[str]:
        down = [container for name in nodes for container in self.members(name) if not container.pid]
        if not self.may_start_any():
            down = [one for one in down if self._changes.has_ended(one) or self._will_restart(one)]
        if not down:
            self.ended.difference_update(nodes)
            return ()
        async with self.changing:
            await self.on_change()  # a new container may get an old address
            self.before_start()
            try:
                started = await start_containers(
                    self._engine, down, self.containers.values(), self._stop_guests
                )
            except ClusterError:
                await self.on_change()
                raise
        self.ended.difference_update(nodes)
        return [id for id in started if self.containers[id].status in (*STATES, "restarting")]

    async def freeze(self, nodes: Sequence[str], is_frozen: bool) -> None:
        members, paused = [one for name in nodes for one in self.members(name)], self._changes.paused
        if is_frozen:
            running = [one for one in members if one.status == "running"]
            await self._log(replace(self._changes, paused={**paused, **_lives(running)}))
            await self._command("pause", running)
        else:
            ours = [one for one in members if one.status == "paused" and self._changes.has_paused(one)]
            await self._command("unpause", ours)
            others = {id: started for id, started in paused.items() if id not in _lives(members)}
            await self._log(replace(self._changes, paused=others))

    async def _command(self, words: str, containers: Sequence[Container]) -> None:
        if containers:
            await self._engine.run(*words.split(), *[container.id for container in containers])


def _lives(containers: Iterable[Container]) -> dict[str, str]:
    return {container.id: container.started for container in containers}


def _status(status: int) -> int:
    """Translates an engine's exit status into that of `subprocess`."""
    return BY_SIGNAL - status if BY_SIGNAL < status < BY_SIGNAL + signal.NSIG else status


async def start_containers(
    engine: Engine,
    down: Sequence[Container],
    project: Iterable[Container],
    stop: Callable[[Sequence[Container]], Awaitable[None]],
) -> list[str]:
    """Starts containers, and returns the ids of all that were started.

    A container gets a new network namespace, while those of the `project` that share its network would stay
    behind in the old one. So we `stop` these guests and start them again, unless the engine would remove them
    then. We also restart a container that waits for its restart policy, because Docker's delay grows to a
    minute."""

    async def run(command: str, containers: Sequence[Container]) -> None:
        if containers:
            await engine.run(*command.split(), *[container.id for container in containers])

    owners = {container.id for container in down if container.network_owner == container.id}
    guests = [one for one in project if one.pid and one.network_owner in owners and not one.is_transient]
    await run("start", [one for one in down if one.id in owners and one.status != "restarting"])
    await run("restart -t 0", [one for one in down if one.status == "restarting"])
    if guests:
        await run("unpause", [one for one in guests if one.status == "paused"])
        await stop(guests)
        await run("start", guests)
    await run("start", [one for one in down if one.id not in owners and one.status != "restarting"])
    return [container.id for container in (*down, *guests)]
