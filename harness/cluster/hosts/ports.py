"""Keeps a run away from other people's servers on its hosts."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.cluster.taken_ports import ON_HOSTS, PortTaken
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.runner.deaths import Deaths
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.harness.hosts.agent.linux.sockets import TakenPort

DIAL_S: Final = 1.0


class HostPorts:
    """The agents watch the ports, and report strangers in their results. Once one has, the run fails with
    `refusal`, and sends nothing to any node, because a client may know the addresses of all."""

    def __init__(self, hosts: HostedNodes, deaths: Deaths) -> None:
        self._hosts = hosts
        self._deaths = deaths
        self.refusal = ""
        self.unconfirmed: set[str] = set()
        """The nodes whose port for clients is free for anybody, because their server does not listen yet."""
        self._turns = defaultdict[str, trio.Lock](trio.Lock)

    async def claim(self) -> None:
        """Raises `PortTaken` unless the ports are free on all hosts. It is called once the agents have ended
        the daemons that an earlier run may have left."""
        ports = self._hosts.ports()
        orders = {
            node: {
                "node": node,
                "address": address,
                "ports": ports,
                "directory": self._hosts.sites[node].home,
            }
            for node, address in self._hosts.addresses().items()
        }
        answers = await self._hosts.each("claim-ports", orders)
        taken = {node: _taken(answer) for node, answer in answers.items() if _taken(answer)}
        if taken := taken or await self._forwarded():
            raise PortTaken.of(taken, ON_HOSTS)

    def note(self, answers: Mapping[str, Value]) -> None:
        """Takes the results of `start`, `look` or `check-ports`, by node."""
        for node, answer in answers.items():
            if answer.get("started"):
                self.unconfirmed.add(node)
            elif answer.get("held") or answer.get("listens"):
                self.unconfirmed.discard(node)
            if taken := _taken(answer):
                why = str(PortTaken.of({node: taken}))
                self._deaths.fail(node, why)
                self.refusal = self.refusal or why
                if isinstance(self._hosts.system, HostedDatabase):
                    self._hosts.system.running.refusal = self.refusal

    def require_own(self) -> None:
        """Raises `PortTaken` if a stranger has been seen."""
        if self.refusal:
            raise PortTaken(self.refusal)

    async def check(self) -> None:
        """Looks for strangers on all hosts."""
        await at_once(self._hosts.agents, self._check)

    async def check_start(self, node: str) -> None:
        """Looks for a stranger if the node is `unconfirmed`. Its clients take turns, so that no fault has to
        wait for all their requests to the agent."""
        if node in self.unconfirmed:
            async with self._turns[node]:
                if node in self.unconfirmed and not self.refusal:
                    await self._check(node)

    async def _check(self, node: str) -> None:
        with suppress(ClusterError):  # the regular watch reports an agent that does not respond
            answer = await self._hosts.ask(
                node, "check-ports", {"node": node, "port": self._hosts.system.port}
            )
            self.note({node: answer})

    @asynccontextmanager
    async def released(self, node: str, is_down: bool) -> AsyncIterator[None]:
        """For commands beside the node, which may run a temporary server at its ports."""
        if is_down:
            await self._hosts.ask(node, "release-ports", {"node": node, "lent": True})
        try:
            yield
        finally:
            if is_down:
                with suppress(ClusterError):
                    await self._hosts.ask(node, "reserve-ports", {"node": node})

    async def _forwarded(self) -> dict[str, list[TakenPort]]:
        """The ports that accept connections although nobody listens, because the host forwards them, as it
        may to a container. The probe sends no data."""
        taken: dict[str, list[TakenPort]] = {}

        async def probe(node: str, port: int) -> None:
            site = self._hosts.sites[node]
            with suppress(OSError):
                dial = partial(site.host.host.dial, site.address, port, DIAL_S)
                (await trio.to_thread.run_sync(dial)).close()
                taken.setdefault(node, []).append(TakenPort(site.address, port))

        async with trio.open_nursery() as nursery:
            for node in self._hosts.sites:
                for port in self._hosts.ports():
                    nursery.start_soon(probe, node, port)
        return {node: taken[node] for node in self._hosts.named(taken)}


def _taken(answer: Value) -> list[TakenPort]:
    return [TakenPort(*fields) for fields in answer.get("taken", ())]
