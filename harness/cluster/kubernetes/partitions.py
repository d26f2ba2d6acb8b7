"""Partitions between pods, and between pods and our clients.

A minority also loses everything outside the database, above all the API server. Otherwise a primary would
keep its lease there, nobody would take over, and a system that loses writes would pass. It only keeps our
clients and its kubelet's probes, as a pod does whose host has been cut off.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import trio

from stormcellar.harness.cluster.kubernetes.agents.rules import Rules
from stormcellar.harness.cluster.kubernetes.helpers import Helpers
from stormcellar.harness.cluster.kubernetes.pods import Pod
from stormcellar.harness.core.interfaces.cluster import (
    SILENT_CLIENTS,
    SILENT_NODES,
    ClusterError,
    Evidence,
    Grudge,
    check_nodes,
    listed,
)
from stormcellar.harness.core.interfaces.moves import ROLES

POLL_S: Final = 0.1
PROBE_S: Final = 2.0
"""For the first packet that a cut drops."""
OF_PARTITION: Final = ("peers", "others")
PROBES: Final = ("startupProbe", "livenessProbe", "readinessProbe")


def minority(nodes: Sequence[str], lost: Mapping[str, Collection[str]], leaders: Collection[str]) -> set[str]:
    """The nodes that have `lost` more than half of all. Of two equal halves, it is the one with a leader,
    because nothing would happen if the other half lost the API server."""
    halves = [node for node in nodes if 2 * len(lost.get(node, ())) == len(nodes)]
    halves.sort(key=lambda node: node not in leaders)
    half = {node for node in halves if {*lost[node]} == {*lost[halves[0]]}}
    return half | {node for node, peers in lost.items() if 2 * len(peers) > len(nodes)}


def probe_ports(spec: Mapping[str, Any]) -> list[int]:
    """The ports of a pod to which its kubelet connects."""
    found = set()
    for container in (*spec["containers"], *spec.get("initContainers", ())):
        by_name = {port.get("name"): port["containerPort"] for port in container.get("ports", ())}
        handlers = [*[container.get(probe) for probe in PROBES], *container.get("lifecycle", {}).values()]
        for handler in handlers:
            for way in ("httpGet", "tcpSocket", "grpc"):
                if isinstance(handler, dict) and way in handler:
                    found.add(by_name.get(handler[way]["port"], handler[way]["port"]))
    return sorted([port for port in found if isinstance(port, int)])


class PodPartitions:
    """Implements `Partition`, `PortPartition` and `ClientPartition`. `clients` returns the addresses from
    which our requests reach the nodes: those of the relay, and of any proxy. `roles` is the cluster's.

    Behind one proxy there may be another, whose addresses nobody knows. So the cluster then sets
    `open_ports`, at which a minority still hears everybody but its peers."""

    def __init__(
        self,
        helpers: Helpers,
        nodes: Sequence[str],
        clients: Callable[[], Sequence[str]],
        roles: Callable[[], Awaitable[Mapping[str, tuple[str, ...]]]],
    ) -> None:
        self.open_ports: tuple[int, ...] = ()
        self._helpers = helpers
        self._nodes = nodes
        self._clients = clients
        self._roles = roles
        self._grudge: Grudge = {}
        self._ports: tuple[int, ...] = ()
        self._deaf: set[str] = set()
        self._mute: set[str] = set()
        self._without_clients: tuple[str, ...] = ()
        self._seen: dict[str, tuple[str, Pod]] = {}
        """The pods of the present cuts with their nodes, by UID. One that was deleted by force may still be
        running, so it keeps its rules."""
        self._dropped_before = Counter[str]()

    async def cut(self, grudge: Grudge) -> Evidence:
        return await self.cut_ports(grudge, ())

    async def cut_ports(self, grudge: Grudge, ports: Sequence[int]) -> Evidence:
        """The ports may also be those of a coordinator outside the database, such as the API server."""
        nodes = self._nodes
        check_nodes([name for target, unheard in grudge.items() for name in (target, *unheard)], nodes)
        await self._begin_counting(OF_PARTITION)
        unreached = {source: [target for target in grudge if source in grudge[target]] for source in nodes}
        leaders = await self._leaders() if len(nodes) % 2 == 0 else ()
        self._grudge, self._ports = grudge, tuple(ports)
        self._deaf, self._mute = minority(nodes, grudge, leaders), minority(nodes, unreached, leaders)
        detail = f"{sum(map(len, grudge.values()))} directions cut"
        if ports:
            detail += f" at the ports {listed(map(str, ports))}"
        elif outside := sorted(self._deaf | self._mute):
            detail += f"; also cut off from the API server: {listed(outside)}"
        return await self._strike(OF_PARTITION, detail)

    async def heal(self) -> Evidence:
        if not self._grudge:
            return Evidence(False, "nothing was cut")
        self._grudge, self._deaf, self._mute = {}, set(), set()
        await self._apply()
        counts = await self._dropped(OF_PARTITION)
        detail = f"it dropped {counts['peers']} packets between the pods, and {counts['others']} others"
        return Evidence(counts.total() > 0, detail, remedy="" if counts.total() else SILENT_NODES)

    async def cut_clients(self, nodes: tuple[str, ...]) -> Evidence:
        check_nodes(nodes, self._nodes)
        await self._begin_counting(["clients"])
        self._without_clients = nodes
        return await self._strike(["clients"], f"cut off from clients: {listed(nodes)}")

    async def heal_clients(self) -> Evidence:
        if not self._without_clients:
            return Evidence(False, "no clients were cut off")
        self._without_clients = ()
        await self._apply()
        count = (await self._dropped(["clients"])).total()
        return Evidence(count > 0, f"it dropped {count} packets", remedy="" if count else SILENT_CLIENTS)

    async def _leaders(self) -> tuple[str, ...]:
        with suppress(ClusterError):
            return (await self._roles()).get(ROLES[0], ())
        return ()

    async def _strike(self, kinds: Sequence[str], detail: str) -> Evidence:
        await self._apply()
        count = 0
        with trio.move_on_after(PROBE_S):
            while not count:
                await trio.sleep(POLL_S)
                count = (await self._dropped(kinds)).total()
        return Evidence(count > 0, f"{detail}; it met {count} packets so far")

    async def _begin_counting(self, kinds: Sequence[str]) -> None:
        counts = await self._helpers.dropped()
        for kind in kinds:
            self._dropped_before[kind] = counts[kind]

    async def _dropped(self, kinds: Sequence[str]) -> Counter[str]:
        counts = await self._helpers.dropped()
        return Counter({kind: counts[kind] - self._dropped_before[kind] for kind in kinds})

    async def _apply(self) -> None:
        await self._helpers.keep_rules(self._all_rules)

    def _all_rules(self) -> list[tuple[Pod, Rules]]:
        pods = self._helpers.pods()
        self._seen |= {pod.uid: (node, pod) for node, pod in pods.items() if pod.host}
        struck = {*self._grudge, *self._mute, *self._without_clients}
        present = {pod.uid for pod in pods.values()}
        self._seen = {uid: seen for uid, seen in self._seen.items() if seen[0] in struck or uid in present}
        return [(pod, self._rules(node, pod, pods)) for node, pod in self._seen.values() if node in struck]

    def _rules(self, node: str, pod: Pod, pods: Mapping[str, Pod]) -> Rules:
        """The packets of peers are dropped where they arrive, so that the sender backs off as it would in a
        real partition."""
        unheard = self._grudge.get(node, ())
        peers = [address for peer in pods.values() for address in peer.addresses]
        return Rules(
            addresses=pod.addresses,
            unheard=[address for name in pods if name in unheard for address in pods[name].addresses],
            lost_clients=tuple(self._clients()) if node in self._without_clients else (),
            is_deaf=node in self._deaf,
            is_mute=node in self._mute,
            spared=[*peers, *self._clients()],
            probe_ports=probe_ports(pod.spec),
            ports=self._ports,
            open_ports=self.open_ports,
        )
