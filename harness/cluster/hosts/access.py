"""Protects a database under test: only the run's hosts, and the clients here, can connect to it.

Many have no password, and run as root. Where a host has no iptables, the run goes on with a note.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes
from stormcellar.harness.cluster.real_nodes import source_towards
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.client_session import ClientThread

ANSWER_S: Final = 10.0
"""For a host to refuse a connection, as no database runs yet."""


class AccessRules:
    """`open_nodes`: a sentence for each reason why everybody can connect to some nodes."""

    def __init__(self, hosts: HostedNodes) -> None:
        self._hosts = hosts
        self.open_nodes: Sequence[str] = ()

    async def prepare(self) -> None:
        if getattr(self._hosts.system, "authenticates", False):
            return
        addresses = {str(interface.ip) for own in self._hosts.interfaces.values() for interface in own}
        rule = {
            "ports": self._hosts.ports(),
            "addresses": sorted(await self._client_addresses() | addresses),
        }
        protected, errors = await at_once(
            self._hosts.sites, lambda node: self._hosts.ask(node, "restrict", rule), ClusterError
        )
        reasons = {node: str(error).removeprefix(f"{node}: ") for node, error in errors.items()}
        answering = await self._hosts.try_clients([*protected], ANSWER_S)
        if silent := [node for node in protected if node not in answering]:
            await self._hosts.broadcast("admit-all", silent)
            reasons |= dict.fromkeys(silent, "connections from here arrive with another address")
        self.open_nodes = [
            f"everybody can connect to {self._hosts.system.name} on "
            f"{', '.join(node for node in self._hosts.sites if reasons.get(node) == reason)}: {reason}"
            for reason in dict.fromkeys(reasons.values())
        ]

    async def _client_addresses(self) -> set[str]:
        """The addresses from which clients connect to the nodes."""
        found = set()
        for site in self._hosts.sites.values():
            thread = ClientThread(site.host.host.enter)
            try:
                found.add(await thread.run(ANSWER_S, source_towards, site.address))
            finally:
                thread.end()
        return found
