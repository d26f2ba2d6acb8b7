"""Partitions between nodes, and between clients and nodes.

Probes check a partition: while all nodes listen, every node sends calls to every other one, so each direction
is tested separately. A cut took effect if no call passed, and the rule for that link dropped some. A healing
took effect if the rules had dropped more than our own calls, and calls pass again. If they had not, the cut
had no effect on the system.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from secrets import token_hex
from typing import Final

from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.core.interfaces.cluster import SILENT_CLIENTS, SILENT_NODES, Evidence, Grudge
from stormcellar.harness.core.world.latency import Link
from stormcellar.harness.hosts.agent.linux.icmp import CALLS

SILENT_S: Final = 0.08
"""A node that does not answer a client's connection for so long is cut off."""
ANSWER_S: Final = 1.0
"""For a node to accept or refuse a connection after the healing."""
UNUSED_PORTS: Final = "name ports at which the nodes connect to each other, or hold the fault for longer"


class Partitions:
    """Implements `Partition`, `PortPartition` and `ClientPartition`."""

    def __init__(self, hosts: HostedNodes) -> None:
        self._hosts = hosts
        self._dropped_calls: dict[Link, int] = {}
        """Packets that each cut link had dropped when its cut was probed."""
        self._grudge: Grudge = {}
        """The grudge of the current partition."""
        self._ports: Sequence[int] = ()
        """The ports to which the current partition is limited, if it is."""
        self._isolated: frozenset[str] = frozenset()
        """The nodes that another fault has cut off from all others."""
        self._isolated_links: frozenset[Link] = frozenset()
        """The links of those nodes in the current rules."""
        self._dropped_before: Mapping[Link, int] = {}
        """Packets that the rules of the current partition had dropped when `isolate` replaced them."""
        self._without_clients: dict[str, str] = {}
        """The nodes that are cut off from the clients, each with its boot."""
        self._dropped_attempts = 0
        """Packets that these nodes had dropped when their cut was probed."""

    # Partition -------------------------------------------------------------------------------------

    async def cut(self, grudge: Grudge) -> Evidence:
        links = {(source, target) for target in grudge for source in grudge[target]}
        self._hosts.named([node for link in links for node in link])
        token = token_hex(8)
        await self._replace_cut(grudge, token)
        passed, dropped = await self._call(token, links)
        silent = [link for link in links if link not in passed and dropped.get(link)]
        self._dropped_calls = {link: max(dropped.get(link, 0), CALLS) for link in links}  # some may be late
        return Evidence(
            bool(links) and len(silent) == len(links),
            f"{len(links)} links cut; {len(silent)} of them dropped all probes; "
            f"probes passed over {len(passed - links)} of the {len(self._links() - links)} others",
        )

    async def cut_ports(self, grudge: Grudge, ports: Sequence[int]) -> Evidence:
        """Probes have no ports, so only the healing shows the effect, by the packets that were dropped."""
        self._hosts.named([node for target in grudge for node in (target, *grudge[target])])
        await self._replace_cut(grudge, token_hex(8), ports)
        self._dropped_calls = {}
        links = sum(map(len, grudge.values()))
        return Evidence(False, f"{links} links cut at the ports {', '.join(map(str, ports))}")

    async def heal(self) -> Evidence:
        token, remedy = token_hex(8), UNUSED_PORTS if self._ports else SILENT_NODES
        dropped = await self._replace_cut({}, token)
        if not dropped:
            return Evidence(False, "nothing was cut")
        passed, _ = await self._call(token, set())
        calls, self._dropped_calls = self._dropped_calls, {}
        others = {link: dropped[link] - calls.get(link, 0) for link in dropped}
        effective = sum(count > 0 for count in others.values())
        passing = [link for link in dropped if link in passed or not self._isolated.isdisjoint(link)]
        return Evidence(
            effective > 0 and len(passing) == len(dropped),
            f"{effective} of {len(dropped)} cut links dropped {sum(others.values())} packets; "
            f"probes pass over {len(passing)} of them again",
            remedy="" if effective else remedy,
        )

    async def isolate(self, nodes: Iterable[str]) -> None:
        """Cuts exactly these nodes off from all others, in addition to a partition."""
        if (isolated := frozenset(nodes)) != self._isolated:
            self._isolated = isolated
            self._dropped_before = await self._replace_cut(self._grudge, token_hex(8), self._ports)

    async def _replace_cut(self, grudge: Grudge, token: str, ports: Sequence[int] = ()) -> dict[Link, int]:
        """Replaces the rules on all nodes, and starts to collect calls; returns the packets that the old
        partition dropped."""
        addresses, old, self._grudge = self._hosts.addresses(), self._grudge, grudge
        self._ports = ports
        only_isolated = {link for link in self._isolated_links if link[0] not in old.get(link[1], ())}
        self._isolated_links = frozenset(link for link in self._links() if self._isolated.intersection(link))
        orders = {
            node: {
                "token": token,
                "address": addresses[node],
                "peers": self._hosts.senders(node, self._unheard(node)),
                "ports": list(ports),
                "at_ports": self._hosts.senders(node, grudge.get(node, ()) if ports else ()),
            }
            for node in self._hosts.sites
        }
        dropped = self._by_link(await self._hosts.each("cut", orders))
        before, self._dropped_before = self._dropped_before, {}
        return {
            (source, target): count + before.get((source, target), 0)
            for (source, target), count in dropped.items()
            if (source, target) not in only_isolated
        }

    def _unheard(self, node: str) -> set[str]:
        cut_off = self._hosts.sites.keys() if node in self._isolated else self._isolated
        at_all_ports = () if self._ports else self._grudge.get(node, ())
        return {*at_all_ports, *cut_off} - {node}

    async def _call(self, token: str, cut: set[Link]) -> tuple[set[Link], dict[Link, int]]:
        """Lets every node call all others; returns the links that calls passed, and the packets that each
        rule dropped."""
        callers = {
            node: {"token": token, "name": node, "peers": self._hosts.peers(node)}
            for node in self._hosts.sites
        }
        await self._hosts.each("call", callers)
        wanted = {
            node: {"wanted": [source for source, target in self._links() - cut if target == node]}
            for node in self._hosts.sites
        }
        answers = await self._hosts.each("heard", wanted)
        passed = {(source, node) for node, answer in answers.items() for source in answer["heard"]}
        return passed, self._by_link(answers)

    def _by_link(self, answers: Mapping[str, Value]) -> dict[Link, int]:
        owners, dropped = self._hosts.owners(), dict[Link, int]()
        for node, answer in answers.items():
            for address in answer["dropped"].keys() & owners.keys():
                link = (owners[address], node)
                dropped[link] = dropped.get(link, 0) + answer["dropped"][address]
        return dropped

    def _links(self) -> set[Link]:
        return {
            (source, target)
            for source in self._hosts.sites
            for target in self._hosts.sites
            if source != target
        }

    # ClientPartition -------------------------------------------------------------------------------

    async def cut_clients(self, nodes: tuple[str, ...]) -> Evidence:
        struck = self._hosts.named(nodes)
        await self._hosts.broadcast("heal-clients", self._hosts.sites.keys() - set(struck))
        rule = {"port": self._hosts.system.port, "nodes": list(self._hosts.owners())}
        further = self._hosts.further_ports
        rules = {
            node: {**rule, "further_ports": further[node]} if node in further else rule for node in struck
        }
        await self._hosts.each("cut-clients", rules)
        self._without_clients = {node: self._hosts.boot_of(node) for node in struck}
        answering = await self._hosts.try_clients(struck, SILENT_S)
        counts = await self._hosts.broadcast("clients-dropped", struck)
        self._dropped_attempts = sum(answer["dropped"] for answer in counts.values())
        silent = [node for node in struck if node not in answering and counts[node]["dropped"]]
        return Evidence(
            bool(struck) and silent == struck,
            f"drop the packets of clients, and do not answer: {', '.join(silent) or 'none'}",
        )

    async def heal_clients(self) -> Evidence:
        answers = await self._hosts.broadcast("heal-clients", self._hosts.sites)
        boots, self._without_clients = self._without_clients, {}
        if not boots:
            return Evidence(False, "no clients were cut off")
        if any(self._hosts.boot_of(node) != boot for node, boot in boots.items()):
            return Evidence(False, "a reboot has removed the rules, and their counts with them")
        dropped = sum(answer["dropped"] for answer in answers.values()) - self._dropped_attempts
        cut = [node for node in boots if node not in self._hosts.outages.silent]
        answering = await self._hosts.try_clients(cut, ANSWER_S)
        return Evidence(
            dropped > 0 and len(answering) == len(cut),
            f"{dropped} packets from and to clients were dropped; "
            f"answering again: {', '.join(answering) or 'none'}",
            remedy="" if dropped > 0 else SILENT_CLIENTS,
        )
