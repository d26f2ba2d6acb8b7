"""The faults `Kill`, `Stop` and `Pause` on nodes that are child processes."""

from __future__ import annotations

import signal
from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Final

import trio

from stormcellar.harness.cluster.local.child_process import NodePrograms
from stormcellar.harness.cluster.real_nodes import RealNodes, effect
from stormcellar.harness.cluster.taken_ports import PortTaken
from stormcellar.harness.core.interfaces.cluster import (
    THIS_MACHINE,
    ClusterError,
    Evidence,
    NodeState,
    TooSlow,
    check_nodes,
    listed,
)
from stormcellar.harness.core.runner.deaths import Deaths
from stormcellar.harness.hosts.agent.linux.proc import ticks_of

READY_LIMIT_S: Final = 20.0
"""The usual time from the start of a node until it must be ready."""
GRACE_S: Final = 1.0
"""The time in which nodes may exit after SIGTERM at the end of a run, before they are killed."""
STOP_LIMIT_S: Final = 10.0
"""The time within which a node must end after a graceful stop."""


class ProcessCluster(RealNodes, ABC):
    """`_processes` are those that serve, by node."""

    def __init__(
        self, nodes: tuple[str, ...], spares: tuple[str, ...] = (), ready_s: float = READY_LIMIT_S
    ) -> None:
        """`ready_s`: the time limit for starts, as in `late_nodes`."""
        self.nodes = nodes
        self.spares = spares
        self._ready_s = ready_s
        self._processes: dict[str, NodePrograms] = {}
        self._paused: set[str] = set()
        self._deaths = Deaths()

    def states(self) -> dict[str, NodeState]:
        self._notice_deaths()
        return {name: self._state(name) for name in self.nodes}

    def unexpected_deaths(self) -> list[str]:
        self._notice_deaths()
        return super().unexpected_deaths()

    def stayed_down(self) -> dict[str, str]:
        self._notice_deaths()
        return super().stayed_down()

    def node_ticks(self) -> dict[str, int]:
        pids = [program.pid for node in self._processes.values() for program in node.programs]
        return {THIS_MACHINE: ticks_of(pids)}

    @abstractmethod
    def _launch(self, node: str) -> NodePrograms:
        """Starts a process. Raises `ClusterError`."""

    @abstractmethod
    async def _until_ready(self, process: NodePrograms) -> None:
        """Waits until it serves. Raises `ClusterError`."""

    def _lacking(self, node: str) -> str:
        """Says what a node does not do that is not ready."""
        return "does not serve"

    async def _start(self, nodes: Iterable[str]) -> list[str]:
        """Starts those of the nodes that are down, and waits for them and for those that are still starting.
        Returns both. Raises `ClusterError`."""
        self._notice_deaths()
        names = self._checked(nodes)
        launched = {name: self._processes.pop(name) for name in self.still_starting() if name in names}
        self.starting.difference_update(launched)
        down = [name for name in names if name not in self._processes]
        failures: list[str] = []

        async def bring_up(name: str) -> None:
            try:
                if name not in launched:
                    launched[name] = self._launch(name)
                await self._until_ready(launched[name])
                self._processes[name] = launched[name]
            except PortTaken:
                pass  # it is raised below, and is no exit for which the node could be blamed
            except ClusterError as error:
                has_exited = name in launched and launched[name].status() is not None
                exit = launched[name].exit() if has_exited else None
                failures.append(self._deaths.add(name, str(error), exit))

        try:
            slow, gave_way = await self._wait_for_start(down, bring_up, self._ready_s)
            if gave_way:
                self._processes |= {name: launched[name] for name in slow}
                self.starting.update(slow)
                slow = []
            for name in slow:
                late = f"node {name} {self._lacking(name)} after {self._ready_s:g} s"
                why = f"{late}: {launched[name].log_tail()}"
                failures.append(self._deaths.add(name, why))
                await launched[name].show_stacks()
        finally:
            with trio.CancelScope(shield=True):
                for process in [process for name, process in launched.items() if name not in self._processes]:
                    process.send(signal.SIGKILL)
                    await process.ended()
                    process.close()
                    self._note_down(process.node)
        if refusal := self._refusal():
            raise PortTaken(refusal)
        if failures:
            self._deaths.recovered(set(down).intersection(self._processes) - self.starting)
            more = f"; {len(failures) - 1} more did not start either" if len(failures) > 1 else ""
            raise (TooSlow if len(slow) == len(failures) else ClusterError)(failures[0] + more)
        return down

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        struck = self._running(nodes)
        self._deaths.strike(process.node for process in struck)
        for process in struck:
            process.send(signal.SIGKILL)
        killed = [process.node for process in struck if await process.ended() == -signal.SIGKILL]
        self._notice_deaths()
        return effect("reaped after SIGKILL", killed, [process.node for process in struck], nodes)

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        """Kills a node that does not end within `STOP_LIMIT_S`; the fault then had no effect."""
        struck = self._running(nodes)
        self._deaths.strike(process.node for process in struck)
        log_sizes = {program: program.log_size() for process in struck for program in process.programs}
        ended = await self._terminate(struck, STOP_LIMIT_S)
        for program, size in log_sizes.items():
            self._deaths.note_stop(program.node, program.exit(size))
        return effect("ended after SIGTERM", [*ended], [process.node for process in struck], nodes, ended)

    async def pause(self, nodes: tuple[str, ...]) -> Evidence:
        struck = self._running(nodes)
        for process in struck:
            process.send(signal.SIGSTOP)
            self._paused.add(process.node)
        stopped = [process.node for process in struck if await process.stopped(True)]
        return effect("stopped", stopped, [process.node for process in struck], nodes)

    async def resume(self, nodes: tuple[str, ...]) -> Evidence:
        """A paused node does not look stopped while its tracer lets it finish a call."""
        struck = [each for each in self._running(nodes) if each.node in self._paused or each.is_stopped()]
        for process in struck:
            process.send(signal.SIGCONT)
        for process in struck:
            if not await process.stopped(False):
                raise ClusterError(f"node {process.node} is still stopped after SIGCONT")
            self._paused.discard(process.node)
        names = [process.node for process in struck]
        return Evidence(took_effect=bool(names), detail=f"resumed: {listed(names)}")

    async def _stop_all(self) -> None:
        self._notice_deaths()
        await self._terminate(list(self._processes.values()), GRACE_S)

    async def _terminate(self, processes: list[NodePrograms], limit_s: float) -> dict[str, str]:
        """Ends the processes gracefully, and kills them after `limit_s`. Returns those that were not killed,
        with their exit status."""
        for process in processes:
            process.send(signal.SIGTERM)
            process.send(signal.SIGCONT)  # a stopped one could not exit otherwise
        deadline = trio.current_time() + limit_s
        ended = {}
        for process in processes:
            status = await process.ended(deadline - trio.current_time())
            if status is not None:
                ended[process.node] = f"exit status {status}"
        for process in processes:
            process.send(signal.SIGKILL)
            await process.ended()
            if process.node in self._processes:  # `states` may have noticed its end
                self._forget(process.node)
        return ended

    def _checked(self, names: Iterable[str]) -> list[str]:
        """Raises `ClusterError` for a name that is no node's."""
        names = list(names)
        check_nodes(names, (*self.nodes, *self.spares))
        return names

    def _running(self, names: Iterable[str]) -> list[NodePrograms]:
        self._notice_deaths()
        return [self._processes[name] for name in self._checked(names) if name in self._processes]

    def _state(self, name: str) -> NodeState:
        if name not in self._processes:
            return "down"
        return "paused" if name in self._paused else "up"

    def _notice_deaths(self) -> None:
        for name, process in list(self._processes.items()):
            if process.status() is not None:
                if not process.exit_expected:
                    self._deaths.add(name, process.exit_reason(), process.exit())
                self._forget(name)

    def _forget(self, name: str) -> None:
        """Removes a process that has exited."""
        self._processes.pop(name).close()
        self.starting.discard(name)
        self._paused.discard(name)
        self._note_down(name)

    def _note_down(self, node: str) -> None:
        """Called when a node has exited, or did not start."""
