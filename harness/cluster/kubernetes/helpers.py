"""One privileged pod on each host of the database, through which we kill and freeze its processes, and put
rules into its networks. A host to which a pod moves gets a helper, too."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from itertools import count
from typing import Any, Final, TypeVar

import trio

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.kubernetes.agent_link import AgentLink
from stormcellar.harness.cluster.kubernetes.agents.frames import Frame, Kind
from stormcellar.harness.cluster.kubernetes.agents.rules import Rules
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.own_pods import HELPER_NAMESPACE, helper_manifest
from stormcellar.harness.cluster.kubernetes.pods import Pod
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.core.interfaces.cluster import ClusterError

MODULES: Final = ("frames", "rules", "processes", "networks", "helper")
PATIENCE_S: Final = 12.0
"""How long we wait for a helper to respond. Its rules take longer to expire, so we notice a broken helper
before a cut can lapse."""
POLL_S: Final = 0.05
T = TypeVar("T")


class _Helper:
    """`rules` are those that it was last sent, by the UID of each pod."""

    def __init__(self, kubectl: Kubectl, image: str, host: str, on_broken: Callable[[str], None]) -> None:
        self.rules: Mapping[str, Rules] = {}
        self.in_force: list[str] = []
        self.is_ready = False
        self._host = host
        self._on_broken = on_broken
        manifest, place = helper_manifest(kubectl.namespace, image, host), kubectl.within(HELPER_NAMESPACE)
        self.link = AgentLink(place, manifest, MODULES, PATIENCE_S, self._receive, self._break)
        self._channels = count(1)
        self._responses: dict[int, Frame] = {}
        self._changed = trio.Event()
        self._starting = trio.Lock()
        self._failure = ""

    async def start(self) -> None:
        """Only the first call starts it, and the others wait for that."""
        async with self._starting:
            if not (self.is_ready or self._failure):
                self._failure = f"the start of the helper on {self._host} was interrupted"
                try:
                    await self.link.start()
                except ClusterError as error:
                    self._failure = f"there is no helper on {self._host}: {error}"
                else:
                    self.is_ready, self._failure = True, ""
        if self._failure:
            raise ClusterError(self._failure)

    async def call(self, name: str, *arguments: object) -> Any:
        """Calls a method of the agent's `Faults`."""
        if not self.is_ready:  # Otherwise the calls must leave in their order.
            await self.start()
        channel = next(self._channels)
        self.link.send(Frame(Kind.CALL, channel, json.dumps([name, *arguments]).encode()))
        while channel not in self._responses:
            if self._failure:
                raise ClusterError(self._failure)
            await self._changed.wait()
        response = self._responses.pop(channel)
        if response.kind is Kind.ERROR:
            raise ClusterError(f"the helper on {self._host} has failed: {response.payload.decode()}")
        return json.loads(response.payload)

    def _receive(self, frame: Frame) -> None:
        self._responses[frame.channel] = frame
        self._wake()

    def _break(self, reason: str) -> None:
        self._failure = f"the helper on {self._host} is broken, so its faults may have ended early: {reason}"
        self._on_broken(self._failure)
        self._wake()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()


class Helpers:
    """`kubectl` is for the database's namespace, and `pods` returns the present pod of each node that has
    one. `on_broken` gets the reason if a helper breaks. The methods raise `ClusterError`."""

    def __init__(
        self,
        kubectl: Kubectl,
        image: str,
        pods: Callable[[], Mapping[str, Pod]],
        on_broken: Callable[[str], None],
    ) -> None:
        self.pods = pods
        self._kubectl = kubectl
        self._image = image
        self._on_broken = on_broken
        self._helpers: dict[str, _Helper] = {}
        self._frozen: dict[str, Pod] = {}
        """The pods in which anything is frozen, as they were at that time."""
        self._wholly_frozen: set[str] = set()
        self._wanted_rules: Callable[[], Iterable[tuple[Pod, Rules]]] = list
        self._work = Background()

    async def start(self) -> None:
        hosts = {pod.host for pod in self.pods().values() if pod.host}
        await _for_all(hosts, lambda host: self._on(host).start())
        self._work.start(self._follow_pods)

    async def aclose(self) -> list[str]:
        """Undoes all faults, and returns the pods that could not be removed. Safe at any time, and more than
        once."""
        with trio.CancelScope(shield=True):
            await self._work.stop()
            helpers, self._helpers, self._frozen = self._helpers, {}, {}
            left, _ = await at_once(helpers, lambda host: helpers[host].link.aclose(), ClusterError)
        return [pod for pods in left.values() for pod in pods]

    def _on(self, host: str) -> _Helper:
        if host not in self._helpers:
            self._helpers[host] = _Helper(self._kubectl, self._image, host, self._on_broken)
        return self._helpers[host]

    async def _follow_pods(self) -> None:
        """A new helper takes seconds to start, for which the others must not wait."""

        async def report_failure(work: Callable[[], Awaitable[object]]) -> None:
            try:
                await work()
            except ClusterError as error:
                self._on_broken(str(error))
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            while True:
                for host in {pod.host for pod in self.pods().values() if pod.host} - self._helpers.keys():
                    nursery.start_soon(report_failure, self._on(host).start)
                await report_failure(self._send_rules)
                await trio.sleep(POLL_S)

    # Processes -------------------------------------------------------------------------------------

    async def kill(self, nodes: Iterable[str]) -> list[str]:
        """Kills all processes of the pods' containers. Returns the nodes that had any."""
        return [node for node, killed in (await self.kill_server(nodes, None)).items() if killed]

    async def kill_server(self, nodes: Iterable[str], port: int | None) -> dict[str, int]:
        """Only kills the process that listens at `port`, with its descendants. Returns their number."""
        pods = self._placed(nodes)
        for node in pods:
            self._frozen.pop(node, None)
        return await self._call_each(pods, "kill", port)

    async def freeze(self, nodes: Iterable[str], is_frozen: bool) -> None:
        """Freezes all processes of the pods, or resumes whatever is frozen there."""
        if is_frozen:
            counts = await self.freeze_server(nodes, None, spares_server=False)
            self._wholly_frozen.update([node for node, frozen in counts.items() if frozen])
        else:
            thawed = {node: self._frozen.pop(node) for node in nodes if node in self._frozen}
            await self._call_each(thawed, "thaw")

    async def freeze_server(
        self, nodes: Iterable[str], port: int | None, spares_server: bool
    ) -> dict[str, int]:
        """As `kill_server`. If it `spares_server`, it only freezes the descendants."""
        pods = self._placed(nodes)
        self._frozen |= pods
        self._wholly_frozen -= pods.keys()
        return await self._call_each(pods, "freeze", port, spares_server)

    def is_frozen(self, node: str) -> bool:
        """Whether `freeze` still holds any of its containers. The kubelet may have restarted them, because
        they have failed their probes."""
        pod = self.pods().get(node)
        if pod is None or node not in self._frozen or node not in self._wholly_frozen:
            return False
        running = {container.id for container in pod.containers if container.is_running}
        return any(container.id in running for container in self._frozen[node].containers)

    def _placed(self, nodes: Iterable[str]) -> dict[str, Pod]:
        pods = self.pods()
        return {node: pods[node] for node in nodes if node in pods and pods[node].host}

    async def _call_each(self, pods: Mapping[str, Pod], name: str, *arguments: object) -> dict[str, Any]:
        return await _for_all(
            pods, lambda node: self._on(pods[node].host).call(name, pods[node].uid, *arguments)
        )

    # Rules -----------------------------------------------------------------------------------------

    async def keep_rules(self, wanted: Callable[[], Iterable[tuple[Pod, Rules]]]) -> set[str]:
        """Keeps exactly the rules in force that `wanted` returns from now on. Returns the UIDs of the pods
        that have theirs already. The others have no process yet."""
        await _for_all({pod.host for pod, _ in wanted()}, lambda host: self._on(host).start())
        self._wanted_rules = wanted
        await self._send_rules(is_forced=True)
        return {uid for helper in self._helpers.values() for uid in helper.in_force}

    async def dropped(self) -> Counter[str]:
        """The packets of `peers`, `clients` and `others` that all rules have dropped since the start."""
        counts = await _for_all(self._ready_hosts(), lambda host: self._on(host).call("dropped"))
        return sum(map(Counter, counts.values()), Counter[str]())

    async def _send_rules(self, is_forced: bool = False) -> None:
        async def send(host: str) -> None:
            helper = self._on(host)
            rules = {pod.uid: own for pod, own in self._wanted_rules() if pod.host == host}
            if is_forced or rules != helper.rules:
                helper.rules = rules
                helper.in_force = await helper.call("set_rules", rules)

        await _for_all(self._ready_hosts(), send)

    def _ready_hosts(self) -> list[str]:
        return [host for host, helper in self._helpers.items() if helper.is_ready]


async def _for_all(names: Iterable[str], act: Callable[[str], Awaitable[T]]) -> dict[str, T]:
    """Raises the first `ClusterError` after all calls have ended."""
    results, errors = await at_once(names, act, ClusterError)
    for error in errors.values():
        raise error
    return results
