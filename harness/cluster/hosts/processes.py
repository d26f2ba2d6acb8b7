"""Nodes as daemons on their hosts: started, killed, stopped, paused, and watched. The evidence comes from
/proc.
"""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from typing import Final, NamedTuple

import trio

from stormcellar.harness.cluster.hosts.disks import Disks
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.cluster.hosts.ports import HostPorts
from stormcellar.harness.cluster.real_nodes import RealNodes, effect, effect_on_children, ending, exit_reason
from stormcellar.harness.core.interfaces.cluster import (
    THIS_MACHINE,
    ClusterError,
    Evidence,
    NodeState,
    TooSlow,
    listed,
)
from stormcellar.harness.core.runner.deaths import Deaths, ProcessExit

START_LIMIT_S: Final = 60.0
"""For a node to accept connections; a whole fault has 90 s."""
SERVE_LIMIT_S: Final = 3.0
"""For a node to serve afterwards. This may fail, as it may be cut off from all others."""
STOP_LIMIT_S: Final = 10.0
"""For a node to end after SIGTERM."""
CANCEL_LIMIT_S: Final = 5.0
"""For ending the daemons of a start that was cancelled."""
SILENT: Final = "accepts no connections"
WATCH_S: Final = 1.0
STARTING_WATCH_S: Final = 0.1


class Failure(NamedTuple):
    """Why a node does not run. `exit` is None unless one of its daemons has exited."""

    why: str
    exit: ProcessExit | None = None


class Processes(RealNodes):
    """Implements `Kill`, `Stop`, `Pause` and `Programs`. It tells the `disks` about each start and each exit,
    because a node needs its disk before it starts, and may exit because that disk is full."""

    rest = 5.0  # a host may be slow

    def __init__(self, hosts: HostedNodes, disks: Disks, deaths: Deaths) -> None:
        self._hosts = hosts
        self._disks = disks
        self._states: dict[str, NodeState] = dict.fromkeys(hosts.nodes, "down")
        self._deaths = deaths
        """Includes nodes that became unreachable."""
        self.ports = HostPorts(hosts, deaths)
        self._processors: dict[str, tuple[int, int]] = {}
        self._environments: dict[str, dict[str, str]] = {}
        self.log_sizes: dict[str, dict[str, int]] = {}
        """The last known sizes, by node and path."""
        self._ticks: dict[str, int] = {}
        self._metered: set[str] = set()
        """The nodes whose `_ticks` nobody has asked for yet. A host has to list all its processes for
        them."""
        self._struck_programs: dict[str, set[str]] = {}
        self._tidying = trio.Lock()
        """Held while the remaining daemons of a dead node are ended, so that it is not started before."""

    def states(self) -> dict[str, NodeState]:
        return {node: self._states[node] for node in self._hosts.nodes}

    def state(self, node: str) -> NodeState:
        """Unlike `states`, it also knows the spares."""
        return self._states[node]

    def note_down(self, nodes: Iterable[str]) -> None:
        """Called for nodes whose hosts the cluster has just taken or given back."""
        self._states |= dict.fromkeys(nodes, "down")

    def environment(self, node: str) -> dict[str, str]:
        """The variables that the node's daemons get besides their own."""
        return dict(self._environments.get(node, {}))

    def add_environment(self, node: str, variables: Mapping[str, str]) -> None:
        """The node's daemons get them from their next start on."""
        self._environments.setdefault(node, {}).update(variables)

    def processors(self) -> dict[str, tuple[int, int]]:
        return self._processors

    def node_ticks(self) -> dict[str, int]:
        self._metered.clear()
        here = sum(ticks for node, ticks in self._ticks.items() if node in self._hosts.shared_kernel)
        return {**self._ticks, THIS_MACHINE: here}

    # Kill and Stop ---------------------------------------------------------------------------------

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        answers = await self.end("kill", nodes)
        struck = [node for node in answers if answers[node]["struck"]]
        killed = [
            node
            for node in struck
            if answers[node]["ended"] == answers[node]["struck"]
            and -signal.SIGKILL in answers[node]["status"].values()
        ]
        return effect("reaped after SIGKILL", killed, struck, nodes)

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        """Nodes that do not end within `STOP_LIMIT_S` are killed, and then the fault had no effect."""
        answers = await self.end("stop", nodes)
        struck = {node: answers[node]["struck"] for node in answers if answers[node]["struck"]}
        daemons = {node: answers[node]["daemons"] for node in struck}
        with trio.move_on_after(STOP_LIMIT_S):
            while waiting := [node for node in struck if not _all_ended(daemons[node])]:
                await trio.sleep(self.poll_s)
                looked = await self._hosts.broadcast("look", waiting)
                daemons.update({node: looked[node]["nodes"][node] for node in waiting})
        await self._hosts.broadcast("kill", struck)  # also ends children that outlived a daemon
        for node in struck:
            for seen in [daemons[node][name] for name in struck[node]]:
                if seen["state"] == "ended":
                    self._deaths.note_stop(node, _exit(seen))
        stopped = [node for node in struck if _all_ended(daemons[node])]
        endings = {
            node: " and ".join([ending(daemons[node][name]["status"]) for name in struck[node]])
            for node in stopped
        }
        return effect(f"within {STOP_LIMIT_S:g} s after SIGTERM", stopped, [*struck], nodes, endings)

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        down = self.to_start(nodes)
        began = trio.current_time()
        await self.bring_up(down, START_LIMIT_S)
        evidence = await self._serving_again(down, began, SERVE_LIMIT_S)
        for node in down if not evidence.took_effect else ():
            await self.look(node)
        return evidence

    def to_start(self, nodes: Iterable[str]) -> list[str]:
        """Those of the nodes that are down, or still starting, and that no fault holds."""
        starting, free = (
            self.still_starting(),
            [node for node in self._hosts.named(nodes) if node not in self.held],
        )
        return [node for node in free if self._states[node] == "down" or node in starting]

    async def end(self, operation: str, nodes: Iterable[str], **args: object) -> dict[str, Value]:
        """Ends the nodes that run, and returns their agents' results. The end of a daemon is expected from
        now on, but an earlier one is reported."""
        running = [node for node in self._hosts.named(nodes) if self._states[node] != "down"]
        for node in running:
            self._states[node] = "down"
            self.starting.discard(node)
        answers = await self._hosts.broadcast(operation, running, **args)
        for node in running:
            if ended := _ended(node, answers[node]["gone"]):
                self._disks.died(node, *ended)
        self._deaths.strike(running)
        return answers

    # Pause -----------------------------------------------------------------------------------------

    async def pause(self, nodes: tuple[str, ...]) -> Evidence:
        struck = [node for node in self._hosts.named(nodes) if self._states[node] != "down"]
        for node in struck:
            self._states[node] = "paused"
        answers = await self._hosts.broadcast("pause", struck)
        stopped = [node for node in struck if answers[node]["frozen"] and not answers[node]["going"]]
        return effect("stopped, as /proc shows", stopped, struck, nodes)

    async def resume(self, nodes: tuple[str, ...]) -> Evidence:
        struck = [node for node in self._hosts.named(nodes) if self._states[node] == "paused"]
        answers = await self._hosts.broadcast("resume", struck)
        for node in struck:
            if answers[node]["frozen"]:
                raise ClusterError(f"node {node} is still stopped after SIGCONT")
            self._states[node] = "up"
        going = [node for node in struck if answers[node]["going"]]
        return Evidence(bool(going), f"resumed: {listed(going)}")

    # Programs --------------------------------------------------------------------------------------

    async def signal_program(self, nodes: tuple[str, ...], program: str, kills: bool) -> Evidence:
        struck = [node for node in self._hosts.named(nodes) if self._states[node] == "up"]
        for node in struck:
            self._struck_programs.setdefault(node, set()).add(program)
        name = "KILL" if kills else "STOP"
        answers = await self._hosts.broadcast("signal-daemon", struck, name=program, signal=name)
        done = [node for node in struck if answers[node]["struck"]]
        return effect(f"{program} has got SIG{name}", done, struck, nodes)

    async def pause_children(self, nodes: tuple[str, ...], program: str) -> Evidence:
        struck = [node for node in self._hosts.named(nodes) if self._states[node] == "up"]
        for node in struck:
            self._struck_programs.setdefault(node, set()).add(program)
        answers = await self._hosts.broadcast("pause-children", struck, name=program)
        return effect_on_children(program, {node: answers[node]["paused"] for node in struck}, nodes)

    async def restore_programs(self, nodes: tuple[str, ...]) -> Evidence:
        """A paused node is resumed as a whole later, and one that is down starts as a whole."""
        struck = {node: self._struck_programs.pop(node) for node in nodes if node in self._struck_programs}
        running, began = [node for node in struck if self._states[node] != "down"], trio.current_time()
        for node in running:
            for program in struck[node] if self._states[node] == "up" else ():
                await self._hosts.ask(
                    node, "signal-daemon", {"node": node, "name": program, "signal": "CONT"}
                )
        self._deaths.strike(running)
        async with self._tidying:
            await self._launch(running)
        return Evidence(False, (await self._serving_again(running, began, SERVE_LIMIT_S)).detail)

    # For other parts -------------------------------------------------------------------------------

    async def bring_up(self, nodes: Sequence[str], limit_s: float) -> None:
        """Starts the daemons of these nodes, and waits until they accept connections at ports of their own.
        Those that do not are ended, and then it raises `ClusterError`. Nodes that are still starting are only
        waited for."""
        self._disks.note_start(nodes)
        started: set[str] = set()
        down = [node for node in nodes if node not in self.still_starting()]
        for node in self.starting.intersection(nodes):
            self._states[node] = "down"
            self.starting.remove(node)
        try:
            await self._disks.attach(down)
            async with self._tidying:
                await self._launch(down)
            failures = await self._failures(nodes, limit_s)
            self.ports.require_own()
            started = {node for node in nodes if node not in failures}
            for node in started:
                self._states[node] = "up"
            if failures:
                self._deaths.recovered(started - self.starting)
                first, *_ = [self._disks.died(node, *failure) for node, failure in failures.items()]
                more = f"; {len(failures) - 1} more did not start either" if len(failures) > 1 else ""
                raise (TooSlow if SILENT in first else ClusterError)(first + more)
        finally:
            if left := [node for node in nodes if node not in started]:
                with trio.move_on_after(CANCEL_LIMIT_S, shield=True):
                    await self._abandon(left)
        await self._disks.keep_slow(nodes)

    async def start_without_waiting(self, nodes: Sequence[str]) -> None:
        """Starts the daemons of these nodes, which are down. They are `starting` until the next `start`."""
        await self._disks.attach(nodes)
        await self._launch(nodes)
        self._states |= dict.fromkeys(nodes, "up")
        self.starting.update(nodes)

    async def _launch(self, nodes: Iterable[str]) -> None:
        self.ports.require_own()
        self.ports.note(await self._hosts.each("start", {node: self._orders(node) for node in nodes}))
        self.ports.require_own()

    async def _is_ready(self, node: str) -> bool:
        return not self.ports.refusal and await self._hosts.system.serves(self._hosts.sites[node])

    def _refusal(self) -> str:
        return self.ports.refusal

    async def watch(self, look_after: Callable[[str], Awaitable[None]]) -> None:
        """Keeps calling `look_after` for each host, to notice nodes that exit by themselves, and lost agents.
        Never returns."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_starts)
            nursery.start_soon(self._watch_hosts, look_after)

    async def _watch_starts(self) -> None:
        """Keeps looking at the ports of the nodes that nobody waits for any more."""
        while True:
            began = trio.current_time()
            for node in sorted(self.starting):
                await self.ports.check_start(node)
            await trio.sleep(max(STARTING_WATCH_S, self.rest * (trio.current_time() - began)))

    async def _watch_hosts(self, look_after: Callable[[str], Awaitable[None]]) -> None:
        took_s = 0.0
        while True:
            await trio.sleep(max(WATCH_S, self.rest * took_s))
            began = trio.current_time()
            async with trio.open_nursery() as nursery:
                for node in self._hosts.agents:
                    nursery.start_soon(look_after, node)
            took_s = trio.current_time() - began

    async def look(self, node: str) -> None:
        """If a daemon has ended, ends the node's others, too: a node runs as a whole or not at all."""
        try:
            seen = await self._hosts.ask(node, "look", {"ticks": node not in self._metered})
            self.ports.note({node: seen})
            if "ticks" in seen:
                self._ticks[node] = seen["ticks"]
                self._metered.add(node)
            self.log_sizes.setdefault(node, {}).update(seen["logs"])
            self._disks.note_outgrown(seen["outgrown"])
            if node not in self._hosts.shared_kernel:
                self._processors[node] = tuple(seen["processors"])
            ended = _ended(node, seen["nodes"].get(node, {}))
            async with self._tidying if ended else nullcontext():
                if ended and self._states[node] != "down":
                    self._states[node] = "down"
                    self.starting.discard(node)
                    if not seen.get("taken"):  # or else it could not listen, which is not its fault
                        self._disks.died(node, *ended)
                    await self._hosts.ask(node, "end", {"node": node})
        except ClusterError as error:
            self._deaths.setdefault(node, str(error))

    def _orders(self, node: str) -> Value:
        """The arguments of the operation `start`."""
        site = self._hosts.sites[node]
        daemons = [
            {
                "name": daemon.name,
                "argv": list(daemon.argv),
                "env": {**daemon.env, **self.environment(node)},
                "log": daemon.log,
            }
            for daemon in self._hosts.system.daemons(site)
        ]
        return {"node": node, "directory": site.home, "daemons": daemons}

    async def _failures(self, nodes: Sequence[str], limit_s: float) -> dict[str, Failure]:
        """Waits until all of these nodes accept connections; returns why others do not. If the nemesis is
        needed elsewhere, the late ones are `starting` instead."""
        failures = dict.fromkeys(nodes, Failure(""))

        async def wait_for(node: str) -> None:
            address, port = self._hosts.sites[node].address, self._hosts.system.port
            silent = f"node {node} {SILENT} at {address} port {port} after {limit_s:g} s"
            failures[node] = Failure(silent)
            while True:
                began = trio.current_time()
                try:
                    seen = await self._hosts.ask(node, "look", {"listens": [address, port]})
                except ClusterError as error:
                    failures[node] = Failure(self._deaths.setdefault(node, str(error)))  # not its own fault
                    return
                self._disks.note_outgrown(seen["outgrown"])
                self.ports.note({node: seen})
                if self.ports.refusal:
                    return
                if ended := _ended(node, seen["nodes"][node]):
                    failures[node] = ended
                    return
                if seen["listens"]:
                    del failures[node]
                    return
                output = [daemon["said"] for daemon in seen["nodes"][node].values()]
                failures[node] = Failure(f"{silent}: {'; '.join(output)}")
                await trio.sleep(max(self.poll_s, self.rest * (trio.current_time() - began)))

        late, gave_way = await self._wait_for_start(nodes, wait_for, limit_s)
        if gave_way:
            self.starting.update(late)
        return {node: failure for node, failure in failures.items() if node not in self.starting}

    async def _abandon(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            try:
                await self._hosts.ask(node, "kill", {"node": node})
            except ClusterError as error:
                self._deaths.setdefault(node, str(error))


def _ended(node: str, daemons: Mapping[str, Value]) -> Failure | None:
    """Describes the end of the first daemon that has ended, if any has."""
    for name, seen in daemons.items():
        if seen["state"] == "ended":
            why = f"node {node}: {name} {exit_reason(seen['status'], seen['said'])}"
            return Failure(why, _exit(seen))
    return None


def _exit(seen: Value) -> ProcessExit:
    return ProcessExit(seen["status"], seen["panic"], seen["lines"])


def _all_ended(daemons: Mapping[str, Value]) -> bool:
    return all(seen["state"] == "ended" for seen in daemons.values())
