"""The cluster `kubernetes`: each node is a pod that was running before the run, or its successor.

Clients reach the pods through the relay. Only they may use a Service. Who leads is asked at each pod, because
the labels behind a Service can lag for half a minute.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.attached.cluster import SERVE_LIMIT_S, AttachedCluster
from stormcellar.harness.cluster.attached.detours import WatchedCuts
from stormcellar.harness.cluster.attached.server import SERVER, ServerFaults
from stormcellar.harness.cluster.kubernetes.examination import find_pods
from stormcellar.harness.cluster.kubernetes.helpers import Helpers
from stormcellar.harness.cluster.kubernetes.manager import Kubernetes
from stormcellar.harness.cluster.kubernetes.own_pods import RELAY_IMAGE
from stormcellar.harness.cluster.kubernetes.partitions import PodPartitions
from stormcellar.harness.cluster.kubernetes.pods import Pod, Pods
from stormcellar.harness.cluster.kubernetes.relay import Relay
from stormcellar.harness.cluster.kubernetes.replacement import ROLLOUT_LIMIT_S, PodFaults
from stormcellar.harness.cluster.kubernetes.resolver import HERE, resolving
from stormcellar.harness.cluster.kubernetes.rights import OF_DATABASE, lacking_rights
from stormcellar.harness.cluster.kubernetes.servers import PodServers
from stormcellar.harness.cluster.kubernetes.services import find_proxies, strangers_behind
from stormcellar.harness.cluster.kubernetes.target import Site
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.core.interfaces.cluster import (
    ClientPartition,
    ClusterError,
    Evidence,
    Kill,
    Partition,
    Pause,
    PortPartition,
    Programs,
    Stop,
    listed,
)
from stormcellar.harness.core.interfaces.readers import own_node_first
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.definitions.database.client_session import ClientSession
from stormcellar.harness.definitions.database.database import Database, WrongSetting
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import name_of

READY_S: Final = 20.0
"""The servers have been running for long, so they should serve at once."""
RESTART_LIMIT_S: Final = 330.0
"""The kubelet delays each further restart of a container for twice as long, up to five minutes."""
PRIVILEGED: Final = (Kill, Pause, Programs, Partition, PortPartition, ClientPartition)
HARNESS: Final = "the harness"
"""Stands for a node among the deaths, if the run has lost its way into the cluster."""


class KubernetesCluster(AttachedCluster):
    """Also implements `LacksAbilities` and `HasSlowFaults`, and its parts `ReplacesPods`, `Partition`,
    `PortPartition`, `ClientPartition` and `Programs`.

    Connections to the `url_hosts` go to the Service, if the site has one. Without such hosts, all connections
    of the clients do. If the URL `is_directory`, its hosts only name the servers, as Sentinels do."""

    name = "kubernetes"
    programs: tuple[str, ...] = (SERVER,)
    slow_fault_s = ROLLOUT_LIMIT_S

    def __init__(
        self,
        site: Site,
        database: Database,
        clients: Sequence[str] = (),
        ready_s: float = READY_S,
        url_hosts: Sequence[str] = (),
        is_directory: bool = False,
    ) -> None:
        super().__init__(database, site.names, clients, ready_s)
        self.target = target = site.target
        self._url_hosts = url_hosts
        self._is_directory = is_directory
        self._pods = Pods(target.kubectl, target.pods, site.pods)
        self._manager: Kubernetes | None = None
        self._relay = self._new_relay(self._give_up)
        self._helpers = Helpers(target.kubectl, target.helper_image, self._present_pods, self._give_up)
        self._proxies: list[str] = []
        self._overdue: set[str] = set()
        """The nodes that Kubernetes has not started in time. Nobody waits for them a second time."""
        self._partitions = PodPartitions(self._helpers, self.nodes, self._client_addresses, self.roles)
        self._server = ServerFaults(PodServers(self._helpers, database.port), lambda: self._nodes, self.start)
        self._client_cuts = WatchedCuts(self._partitions)
        self._pod_faults = PodFaults(site, self.start, lambda: self.is_needed_elsewhere())
        self._following = Background()
        self._patches = ExitStack()

    def parts(self) -> Sequence[object]:
        return self._client_cuts, self._partitions, self._server, self._pod_faults

    def why_lacking(self, abilities: Collection[type]) -> str:
        if Stop in abilities:
            return "Kubernetes does not leave a pod stopped; use pod:delete or pod:rollout"
        if not self.target.helper_image and set(abilities).intersection(PRIVILEGED):
            return "it needs a privileged helper on each host; pass --helper-image"
        return ""

    # The beginning and the end of a run ------------------------------------------------------------

    async def _attach(self, run_dir: Path) -> None:
        target, kubectl = self.target, self.target.kubectl
        try:
            first = await find_pods(target, self.nodes)
        except PlanError as error:  # something has changed since the command began
            raise ClusterError(str(error)) from None
        if lacking := await lacking_rights(kubectl, [rule for rule in OF_DATABASE if not rule.is_optional]):
            raise ClusterError(f"you may not {listed(lacking)} in {target.namespace}; see harness doctor")
        await self._check_way(first)
        self._introduce(first[self.nodes.index(self.client_nodes[0])])
        self._pods = Pods(kubectl, target.pods, first)
        helpers = self._helpers if target.helper_image else None
        self._manager = manager = Kubernetes(kubectl, self._pods, helpers, self._deaths.notes)
        self._following.start(partial(self._follow_pods, manager))
        own = {"relay": self._relay.start} | ({"helpers": helpers.start} if helpers else {})
        _, errors = await at_once(own, lambda name: own[name](), ClusterError)
        for failure in errors.values():
            raise failure
        self.running_database.nodes = tuple(map(self.node, self.client_nodes))
        self._patches.enter_context(resolving(self._local_port, self._ports))
        await self._follow(manager, shares_data=True)
        self._pod_faults.attach(self._pods, manager, self._nodes)

    async def _check_way(self, pods: Sequence[Pod]) -> None:
        """Only the clients of a URL can tell which server has responded, so only they may use a proxy."""
        kubectl, service = self.target.kubectl, self.target.service
        if self._uses_service and (strangers := await strangers_behind(kubectl, service, pods)):
            raise ClusterError(
                f"--service {service} leads to {listed(strangers)}, which is none of the nodes; name a "
                "Service of the database's own pods, or use --url for a proxy"
            )
        if self._url_hosts and self.target.helper_image and not self._is_directory:
            self._proxies = await find_proxies(kubectl, [service] if service else self._url_hosts, pods)
            self._partitions.open_ports = (self.database.port,) if self._proxies else ()

    def _client_addresses(self) -> list[str]:
        return [*self._relay.addresses, *self._proxies]

    def _introduce(self, pod: Pod) -> None:
        """We read no Secrets, so the description only gets the values that the pod itself has."""
        container = pod.spec["containers"][0]
        environment = {each["name"]: each["value"] for each in container.get("env", ()) if "value" in each}
        try:
            self.database.read_container(
                environment, [*container.get("command", ()), *container.get("args", ())]
            )
        except WrongSetting as error:
            raise ClusterError(f"{name_of(self.database)}: {error}") from None
        except Exception as error:  # user code
            raise ClusterError(f"{name_of(self.database)}: read_container: {recorded(error)}") from None

    async def _follow_pods(self, manager: Kubernetes) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(manager.read_logs)
            try:
                await self._pods.watch()
            except ClusterError as error:
                self._give_up(str(error))

    def _give_up(self, why: str) -> None:
        """Fails the run, without a verdict on the database."""
        self._deaths.fail(HARNESS, self._deaths.get(HARNESS, why))

    def notes(self) -> list[str]:
        return [*super().notes(), *self._relay.notes()]

    def _present_pods(self) -> dict[str, Pod]:
        return {node: pod for node in self.nodes if (pod := self._pods.of(node))}

    async def settle(self) -> None:
        """A pod that Kubernetes has not started, for lack of a host or of an image, has not crashed."""
        assert self._manager is not None
        await self._nodes.look()
        for node in await self._wait_until_running(self._nodes.in_state(self.nodes, "down")):
            pod = self._pods.of(node)
            containers = pod.containers if pod else ()
            if not any(container.exits for container in containers):
                why = next((each.waiting for each in containers if each.waiting), "see kubectl get events")
                self._deaths.fail(node, f"Kubernetes has not started the pod of {node}: {why}")
        if not self._deaths.unexpected():
            await super().settle()

    async def _survey(self) -> None:
        """A broken relay is replaced first, because both this and the clean-up have to reach the pods."""
        if self._relay.failure:
            self._note_left(await self._relay.aclose())
            self._relay = self._new_relay(on_broken=lambda why: None)
            await self._relay.start()
            self.running_database.nodes = tuple(map(self.node, self.client_nodes))
        await super()._survey()

    def _new_relay(self, on_broken: Callable[[str], None]) -> Relay:
        target = self.target
        return Relay(target.kubectl, target.relay_image or target.helper_image or RELAY_IMAGE, on_broken)

    def _note_left(self, pods: Sequence[str]) -> None:
        self._leftovers += [f"the pod {pod}, which harness heal removes" for pod in pods]

    async def _undo_faults(self) -> None:
        self._note_left(await self._helpers.aclose())

    async def _detach(self) -> None:
        self._patches.close()
        await self._following.stop()
        if self._manager is not None:
            self._manager.close()
        self._note_left(await self._relay.aclose())

    # Nodes and clients -----------------------------------------------------------------------------

    def node(self, name: str) -> Node:
        return self._node_at(name, partial(self._port_of_pod, name))

    @property
    def _ports(self) -> tuple[int, ...]:
        return self.database.port, *self.database.peer_ports

    def _node_at(self, name: str, local_port: Callable[[int], int]) -> Node:
        ports = {port: local_port(port) for port in self._ports}
        return Node(name, HERE, ports[self.database.port], published=tuple(ports.items()))

    def _port_of_pod(self, node: str, port: int) -> int:
        def address() -> tuple[str, int] | None:
            pod = self._pods.of(node)
            return (pod.address, port) if pod and pod.address else None

        return self._relay.port_of((node, port), address)

    def _local_port(self, host: str, port: int) -> int:
        for node, pod in self._present_pods().items():
            if host in pod.addresses:
                return self._port_of_pod(node, port)
        is_of_service = self.target.service and host in self._url_hosts
        return self._relay.port(self.target.service if is_of_service else host, port)

    @property
    def _uses_service(self) -> bool:
        return bool(self.target.service) and not self._url_hosts

    async def open_session(self, node: str) -> Any:
        if not self._uses_service or own_node_first.get():
            return await super().open_session(node)
        session = await self.running_database.connect(
            self._node_at(node, partial(self._relay.port, self.target.service))
        )
        if isinstance(session, ClientSession):
            session.roams = True
        return session

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        """The relay accepts each connection, so only the state of a node shows that it cannot respond."""
        manager, cut_off = self._manager, self._client_cuts.cut_off
        assert manager is not None
        running = [node for node in self.client_nodes if manager.running(node) and node not in cut_off]
        return await self.running_database.roles(
            [node for node in running if self.states()[node] != "paused"]
        )

    async def server_setups(self) -> dict[str, ServerSetup]:
        """Only the images are named, because arguments may hold passwords that we could not mask."""
        setups = {}
        for name in self.nodes:
            has_clients = name in self.client_nodes
            version = await self.running_database.version(self.node(name)) if has_clients else ""
            image = f"image {self._pods.last_of(name).spec['containers'][0]['image']}"
            setups[name] = ServerSetup(f"{version}, {image}" if version else image, {})
        return setups

    # Faults ----------------------------------------------------------------------------------------

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._pod_faults.remove_pods("delete", nodes)

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        """The time in which Kubernetes holds a container back is not the database's."""
        began_s = trio.current_time()
        awaited = [name for name in nodes if name in self.starting]
        awaited += [name for name in await self._nodes.start(nodes) if name not in awaited]
        self.starting.difference_update(awaited)
        self.starting.update(await self._wait_until_running(awaited))
        return await self._serving_again(awaited, began_s, SERVE_LIMIT_S)

    async def _wait_until_running(self, nodes: Sequence[str]) -> list[str]:
        """Returns those that do not run in time, or when the nemesis is needed elsewhere."""
        manager = self._manager
        assert manager is not None

        async def until_up(node: str) -> None:
            """In a crash loop, we may never see all containers run, but they start more often than once."""
            starts_max = len(manager.lives(node)) + len(self._nodes.programs(node))
            await self._pods.until(lambda: manager.is_up(node) or len(manager.lives(node)) > starts_max)

        self._overdue = {node for node in self._overdue if not manager.is_up(node)}
        hopeless = [node for node in nodes if node in self._overdue or HARNESS in self._deaths]
        awaited = [node for node in nodes if node not in hopeless]
        waited = await self._wait_for_all(awaited, until_up, RESTART_LIMIT_S)
        if not waited.gave_way:
            self._overdue.update(waited.late)
        await self._nodes.look()
        return [*waited.late, *[node for node in hopeless if not manager.is_up(node)]]

    def still_starting(self) -> list[str]:
        """A container that the kubelet holds back is down, and still has to be waited for."""
        return [node for node in self.nodes if node in self.starting and self.states()[node] != "paused"]
