"""The fault agents on the user's hosts, which are replaced when a host reboots.

A watchdog or a fence may reset a host because of our fault. That ends its agent and all its faults, so we
wait for the host, and start a new agent there. Requests to that host wait meanwhile. An agent that is lost
for any other reason still fails the run, because its faults have then ended at a time that we do not know.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

import trio

from stormcellar.harness.cluster.agent_bundle import inspect_host
from stormcellar.harness.cluster.hosts.agent_client import AgentClient
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.cluster.hosts.lifecycle import for_each
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.base import System
from stormcellar.harness.hosts.ssh.errors import RemoteError

REBOOT_LIMIT_S: Final = 300.0
RETRY_S: Final = 1.0


class AdoptedHosts(HostedNodes):
    """`boot_s` has the time at which the monotonic clock of each host began. The hosts undo all faults if
    they hear nothing from the harness for `silence_s`."""

    def __init__(self, name: str, nodes: Sequence[str], system: System, silence_s: float) -> None:
        super().__init__(name, nodes, system)
        self.units: Mapping[str, Sequence[str]] = {}
        self.boot_s: dict[str, float] = {}
        self._silence_s = silence_s
        self._waits: dict[str, trio.Event] = {}
        """For each node's agent, an event that is set once it has been replaced, or will not be."""
        self._watching = Background()

    async def adopt(self, units: Mapping[str, Sequence[str]]) -> None:
        """From now on, faults of these units are allowed, and each host undoes them by itself if the run is
        gone. Raises `ClusterError`, and needs `release` even then."""
        self.units = units
        await for_each(self.nodes, self._start_agent)
        self._waits = {node: trio.Event() for node in self.nodes}
        self._watching.start(self._watch)

    async def stop_waiting(self) -> None:
        """From now on, a request to a host that is away fails."""
        await self._watching.stop()
        for wait in self._waits.values():
            wait.set()

    async def release(self) -> None:
        """Undoes all faults, and ends the agents. Raises `ClusterError` if a fault may be left."""
        await self.stop_waiting()
        await for_each(list(self.agents), lambda node: self.agents.pop(node).aclose())

    def may_be_rebooting(self, node: str) -> bool:
        agent = self.agents.get(node)
        is_lost = agent is not None and (agent.is_reconnecting or agent.gone.is_set())
        return is_lost and not self._waits[node].is_set()

    async def ask(self, node: str, operation: str, args: Value) -> Value:
        while True:
            agent, wait = self.agents.get(node), self._waits.get(node)
            try:
                return await super().ask(node, operation, args)
            except ClusterError:
                if agent is None or wait is None or not agent.gone.is_set():
                    raise
                await wait.wait()
                if self.agents.get(node) is agent:
                    raise

    async def _start_agent(self, node: str) -> None:
        agent = AgentClient(node, self.sites[node].host, self._silence_s)
        with trio.CancelScope(shield=True):  # a cancelled start would leave an agent for `silence_s`
            await agent.start()
            try:
                adopted = await agent.do("adopt-units", {"units": self.units[node]})
            except ClusterError:
                await _dismiss(agent)
                raise
        self.agents[node], self.boot_s[node] = agent, adopted["boot_s"]

    async def _watch(self) -> None:
        async with trio.open_nursery() as nursery:
            for node in self.nodes:
                nursery.start_soon(self._outlast_reboots, node)

    async def _outlast_reboots(self, node: str) -> None:
        while not self._waits[node].is_set():
            agent, wait = self.agents[node], self._waits[node]
            await agent.gone.wait()
            with trio.move_on_after(REBOOT_LIMIT_S):
                await self._replace_after_reboot(node, agent.hello.boot)
            wait.set()
            if self.agents[node] is not agent:
                self._waits[node] = trio.Event()
                await _dismiss(agent)

    async def _replace_after_reboot(self, node: str, boot: str) -> None:
        """Also returns if the host turns out to be running as before."""
        connection = self.sites[node].host
        while True:
            with suppress(ClusterError, RemoteError):  # it is still down, or has not finished booting
                state = await connection.run(["systemctl", "is-system-running"], sudo=True, check=False)
                if (await inspect_host(connection)).machine.boot != boot:
                    await self._start_agent(node)
                    return
                if state.text.strip() in ("running", "degraded"):
                    return
            await trio.sleep(RETRY_S)


async def _dismiss(agent: AgentClient) -> None:
    """Ends an agent that has no faults."""
    with suppress(ClusterError):
        await agent.aclose()
