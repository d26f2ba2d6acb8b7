"""What the API server says about a pod, and which pod stands for which node.

A node of a run is a place in the database's cluster. It is named after the pod that had this place at the
start. A successor takes the place over, even if it has another name, another address or another host.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

import trio

from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.core.interfaces.cluster import ClusterError

RETRY_S: Final = 1.0
BLIND_LIMIT_S: Final = 60.0
"""The run fails if the API server has not listed the pods for this long."""


class Ended(NamedTuple):
    """The exit of the container with this `id`. `code` is as a shell prints it, and `reason` is a word such
    as `OOMKilled`."""

    id: str
    code: int
    reason: str


class Container(NamedTuple):
    """Each start has a new `id`, which is empty before the first. `exits` are the last two at most, because
    the kubelet forgets earlier ones. `waiting` is a word such as `CrashLoopBackOff`."""

    name: str
    id: str = ""
    is_running: bool = False
    exits: tuple[Ended, ...] = ()
    waiting: str = ""


class Owner(NamedTuple):
    """The controller that replaces a pod."""

    kind: str
    name: str
    uid: str


class Pod(NamedTuple):
    """`host` is the node of Kubernetes on which it runs. It is empty until the pod has been scheduled, and
    the `addresses` until it has a network. `spec` is as the API server has it."""

    name: str
    uid: str
    host: str
    addresses: tuple[str, ...]
    host_addresses: tuple[str, ...]
    containers: tuple[Container, ...]
    is_ready: bool
    is_deleted: bool
    has_finished: bool
    owner: Owner | None
    labels: Mapping[str, str]
    spec: Mapping[str, Any]

    @property
    def address(self) -> str:
        return self.addresses[0] if self.addresses else ""

    @property
    def shares_host(self) -> bool:
        """Whether a fault of its network or of its processes could strike its host, too."""
        return bool(self.spec.get("hostNetwork") or self.spec.get("hostPID"))


def parse_pod(found: Mapping[str, Any]) -> Pod:
    """Init containers are left out, unless they are sidecars, which run beside the others."""
    metadata, spec, status = found["metadata"], found["spec"], found.get("status", {})
    sidecars = [each for each in spec.get("initContainers", ()) if each.get("restartPolicy") == "Always"]
    statuses = [*status.get("containerStatuses", ()), *status.get("initContainerStatuses", ())]
    by_name = {each["name"]: _parse_container(each) for each in statuses}
    names = [each["name"] for each in (*spec["containers"], *sidecars)]
    owners = [each for each in metadata.get("ownerReferences", ()) if each.get("controller")]
    conditions = {each["type"]: each["status"] for each in status.get("conditions", ())}
    return Pod(
        name=metadata["name"],
        uid=metadata["uid"],
        host=spec.get("nodeName", ""),
        addresses=tuple([each["ip"] for each in status.get("podIPs", ())]),
        host_addresses=tuple([each["ip"] for each in status.get("hostIPs", ())]),
        containers=tuple([by_name.get(name, Container(name)) for name in names]),
        is_ready=conditions.get("Ready") == "True",
        is_deleted="deletionTimestamp" in metadata,
        has_finished=status.get("phase") in ("Succeeded", "Failed"),
        owner=Owner(owners[0]["kind"], owners[0]["name"], owners[0]["uid"]) if owners else None,
        labels=metadata.get("labels", {}),
        spec=spec,
    )


def _parse_container(status: Mapping[str, Any]) -> Container:
    state = status.get("state", {})
    ends = [each["terminated"] for each in (status.get("lastState", {}), state) if "terminated" in each]
    exits = [Ended(end.get("containerID", ""), end["exitCode"], end.get("reason", "")) for end in ends]
    waiting = state.get("waiting", {}).get("reason", "")
    return Container(status["name"], status.get("containerID", ""), "running" in state, tuple(exits), waiting)


async def list_pods(kubectl: Kubectl, selector: str) -> list[Pod]:
    """In the order of their names. Raises `ClusterError`."""
    found = await kubectl.get(kubectl.path(f"pods?{urlencode({'labelSelector': selector})}"))
    return sorted(map(parse_pod, found["items"]), key=lambda pod: pod.name)


class Pods:
    """Follows the pods that stand for the nodes. With a `selector`, any new pod that matches can become a
    successor. Without one, it must have the same name or the same controller as its predecessor.

    Each of the `observers` is called with a node and its pod, whenever that has changed."""

    def __init__(self, kubectl: Kubectl, selector: str, first: Sequence[Pod]) -> None:
        self.names = tuple([pod.name for pod in first])
        self.observers: list[Callable[[str, Pod | None], None]] = []
        self._kubectl = kubectl
        have_fixed_names = all(pod.owner and pod.owner.kind == "StatefulSet" for pod in first)
        self._selector = "" if have_fixed_names else selector
        """A pod's successor may lack a label, such as that of its role. So we find the pods of a StatefulSet
        by their names instead."""
        self._last = {pod.name: pod for pod in first}
        """By node, the last pod that has stood for it."""
        self._existing = {pod.uid: pod for pod in first}
        self._strangers: set[str] | None = None
        """The names of the pods that were no nodes at the start, and so can never be successors."""
        self._changed = trio.Event()

    def of(self, node: str) -> Pod | None:
        """None between a pod's removal and the creation of its successor. Any thread may call it."""
        return self._existing.get(self._last[node].uid)

    def last_of(self, node: str) -> Pod:
        """It may have been removed."""
        return self._last[node]

    async def changed(self) -> None:
        """Waits for the next change of any node's pod."""
        await self._changed.wait()

    async def until(self, is_reached: Callable[[], object]) -> None:
        while not is_reached():
            await self.changed()

    async def watch(self) -> None:
        """Runs until it is cancelled. The API server ends each watch after a while, so we then list the pods
        again. Raises `ClusterError` if that has failed for `BLIND_LIMIT_S`."""
        query = {"labelSelector": self._selector}
        seen_s = trio.current_time()
        while True:
            try:
                found = await self._kubectl.get(self._kubectl.path(f"pods?{urlencode(query)}"))
            except ClusterError as error:
                if trio.current_time() > seen_s + BLIND_LIMIT_S:
                    raise ClusterError(f"the pods can no longer be watched: {error}") from None
            else:
                self.note_all([*map(parse_pod, found["items"])])
                since = {**query, "watch": "1", "resourceVersion": found["metadata"]["resourceVersion"]}
                path = self._kubectl.path(f"pods?{urlencode(since)}")
                with suppress(ClusterError):
                    await self._kubectl.watch(path, self._note_event)
                seen_s = trio.current_time()
            await trio.sleep(RETRY_S)

    def _note_event(self, line: str) -> None:
        event = json.loads(line)
        if event["type"] in ("ADDED", "MODIFIED", "DELETED"):
            pod = parse_pod(event["object"])
            self.note_all([*(self._existing | {pod.uid: pod}).values()])
            if event["type"] == "DELETED":
                self.note_all([each for each in self._existing.values() if each.uid != pod.uid])

    def note_all(self, pods: Sequence[Pod]) -> None:
        """Takes note of all pods that exist now."""
        before = {node: self.of(node) for node in self.names}
        self._existing = {pod.uid: pod for pod in pods}
        if self._strangers is None:
            self._strangers = {pod.name for pod in pods} - set(self.names)
        for node in self.names:
            self._last[node] = self._occupant(node) or self._last[node]
            if self.of(node) != before[node]:
                for observe in self.observers:
                    observe(node, self.of(node))
                self._changed.set()
                self._changed = trio.Event()

    def _occupant(self, node: str) -> Pod | None:
        """A pod keeps its place until it is gone or has finished, even if its successor already runs."""
        last, present = self._last[node], self.of(node)
        if present is not None and not present.has_finished:
            return present
        taken = {pod.uid for pod in self._last.values()}
        others = {pod.name for name, pod in self._last.items() if name != node} | (self._strangers or set())
        free = [pod for pod in self._existing.values() if pod.uid not in taken and pod.name not in others]
        successors = [pod for pod in free if self._can_succeed(pod, last)]
        return min(successors, key=lambda pod: pod.name != last.name, default=present)

    def _can_succeed(self, pod: Pod, last: Pod) -> bool:
        """A Job of an operator, such as a backup, often has the labels of the database."""
        if pod.has_finished or pod.is_deleted or pod.owner is None or last.owner is None:
            return False
        if pod.name == last.name or last.owner.kind == "StatefulSet":
            return pod.name == last.name
        return pod.owner.kind == last.owner.kind if self._selector else pod.owner == last.owner
