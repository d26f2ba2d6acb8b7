"""Kubernetes as a `ServiceManager`. A program is a container, whichever pod stands for its node."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

import trio

from stormcellar.harness.cluster.attached.manager import Exit, Program
from stormcellar.harness.cluster.kubernetes.helpers import Helpers
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl
from stormcellar.harness.cluster.kubernetes.lives import EXIT_LIMIT_S, Life
from stormcellar.harness.cluster.kubernetes.pods import Container, Pod, Pods
from stormcellar.harness.core.interfaces.cluster import ClusterError, NodeState, TooSlow, listed
from stormcellar.harness.core.runner.deaths import BY_SIGNAL

LAST_LINES_S: Final = 5.0
"""The time in which the last lines of a container should follow its exit."""
ORDERLY: Final = (0, -signal.SIGTERM, -signal.SIGINT)
"""An image may name another signal than SIGTERM for its stop. PostgreSQL's official one names SIGINT."""
BY_KUBELET: Final = (*ORDERLY, -signal.SIGKILL, None)
"""The exits of a container that has failed a probe. It gets that signal, and later SIGKILL."""


class Kubernetes:
    """Implements `ServiceManager`. `notes` gets a sentence for each pod that has been replaced. While it
    `expects_restarts`, an operator may stop containers without deleting their pods."""

    noun = "container"

    def __init__(self, kubectl: Kubectl, pods: Pods, helpers: Helpers | None, notes: list[str]) -> None:
        self.expects_restarts = False
        self.expected_deletions: set[str] = set()
        """The UIDs of the pods that a fault has asked to be deleted."""
        self._kubectl = kubectl
        self._pods = pods
        self._helpers = helpers
        self._notes = notes
        self._lives: dict[str, dict[str, list[Life]]] = {}
        """By node and container, in their order."""
        self._last = {node: pods.last_of(node) for node in pods.names}
        self._unread, self._to_read = trio.open_memory_channel[Life](float("inf"))
        for node, pod in self._last.items():
            self._lives[node] = {container.name: [] for container in pod.containers}
            for container in pod.containers:
                self._begin(node, pod, container.name, container.id).is_older = True
        self._past = {end.id for pod in self._last.values() for each in pod.containers for end in each.exits}
        pods.observers.append(self._observe)

    async def read_logs(self) -> None:
        """Runs until it is cancelled."""
        async with trio.open_nursery() as nursery:
            async for life in self._to_read:
                nursery.start_soon(life.read_log, self._kubectl)

    def close(self) -> None:
        for node in self._lives:
            for life in self.lives(node):
                life.log.close()

    # What the API server reports -------------------------------------------------------------------

    def _observe(self, node: str, pod: Pod | None) -> None:
        for life in self.running(node):
            if pod is None or pod.uid != life.pod.uid:
                life.exit = Exit(life.container, trio.current_time(), None, True, self._is_foreign(life))
        if pod is None:
            return
        before, self._last[node] = self._last[node], pod
        if pod.uid != before.uid and before.uid not in self.expected_deletions:
            self._notes.append(f"the pod of {node} was replaced, although no fault had asked for that")
        if pod.uid != before.uid and pod.name != before.name:
            self._notes.append(f"the pod {pod.name} has taken the place of {before.name}, as the node {node}")
        for container in pod.containers:
            if container.name in self._lives[node]:
                self._observe_container(node, pod, container)

    def _observe_container(self, node: str, pod: Pod, container: Container) -> None:
        lives = self._lives[node][container.name]
        codes = {end.id: end.code for end in container.exits if end.id and end.id not in self._past}
        present = container.id if container.is_running else ""
        for id in dict.fromkeys([lives[-1].id, *codes, *filter(None, [present])]):
            life = next((life for life in lives if life.id == id), None)
            life = life or self._begin(node, pod, container.name, id)
            if life.exit is None and id != present:
                status = _status_of(codes.get(id))
                is_ordered = pod.is_deleted or (self.expects_restarts and status in ORDERLY)
                if not (is_ordered or life.is_killed) and _may_have_failed_probe(pod, container, id, status):
                    is_ordered = True
                    self._note_probe(node, container.name)
                life.exit = Exit(
                    container.name, trio.current_time(), status, is_ordered, self._is_foreign(life)
                )

    def _is_foreign(self, life: Life) -> bool:
        """Whether no fault has asked for the end of this life."""
        return not (life.is_killed or self.expects_restarts or life.pod.uid in self.expected_deletions)

    def _note_probe(self, node: str, container: str) -> None:
        note = (
            f"the container {container} of {node} was restarted without a sign of a crash, as it would be "
            "after its liveness probe has failed; see kubectl get events"
        )
        if note not in self._notes:
            self._notes.append(note)

    def _begin(self, node: str, pod: Pod, container: str, id: str) -> Life:
        lives = self._lives[node][container]
        if lives and lives[-1].pod.uid == pod.uid:
            lives[-1].has_successor = True
        lives.append(Life(pod, container, id, trio.current_time()))
        self._unread.send_nowait(lives[-1])
        return lives[-1]

    def lives(self, node: str) -> list[Life]:
        """By container, and then in their order."""
        return [life for lives in self._lives[node].values() for life in lives]

    def running(self, node: str) -> list[Life]:
        return [life for life in self.lives(node) if life.exit is None]

    def is_up(self, node: str) -> bool:
        return len(self.running(node)) == len(self._lives[node]) and not self._last[node].is_deleted

    # `ServiceManager` ------------------------------------------------------------------------------

    async def now_s(self, node: str) -> float:
        return trio.current_time()

    async def inspect(self) -> Mapping[str, Sequence[Program]]:
        await trio.lowlevel.checkpoint()
        return {
            node: [self._program(node, lives[-1]) for lives in by_container.values()]
            for node, by_container in self._lives.items()
        }

    def _program(self, node: str, life: Life) -> Program:
        if life.exit is not None:
            return Program(life.container, "down", life.started_s, life.exit.status, will_restart=True)
        state: NodeState = "paused" if self._helpers and self._helpers.is_frozen(node) else "up"
        return Program(life.container, state, life.started_s)

    async def exits(self, node: str, since_s: float) -> Sequence[Exit]:
        return [life.exit for life in self.lives(node) if life.exit and life.exit.at_s > since_s]

    async def last_lines(self, node: str, program: str, since_s: float, until_s: float | None) -> list[str]:
        """Those of the one life that was the last at `until_s`."""
        lives = self._lives[node][program]
        life = [life for life in lives if until_s is None or life.started_s < until_s][-1]
        if life.exit is not None:
            with trio.move_on_after(LAST_LINES_S):
                await life.is_read.wait()
        return list(life.tail)

    async def save_log(self, node: str, since_s: float, log: Path) -> None:
        with log.open("wb") as file:
            for life in self.lives(node):
                pod = life.pod
                file.write(f"==> {life.container} in the pod {pod.name} ({pod.uid}) on {pod.host}\n".encode())
                life.log.seek(0)
                shutil.copyfileobj(life.log, file)
                if life.problem:
                    file.write(f"==> the rest of this log could not be read: {life.problem}\n".encode())

    async def end(self, nodes: Sequence[str], is_graceful: bool) -> None:
        """Only kills, because Kubernetes stops a pod by deleting it."""
        assert not is_graceful
        running = {node: self.running(node) for node in nodes}
        for lives in running.values():
            for life in lives:
                life.is_killed = True
        killed = await self._needed_helpers().kill(nodes)
        with trio.move_on_after(EXIT_LIMIT_S) as limit:
            await self._pods.until(lambda: all(life.exit for node in killed for life in running[node]))
        if limit.cancelled_caught:
            raise TooSlow(f"Kubernetes has not reported the exit of {listed(killed)} in {EXIT_LIMIT_S:g} s")

    async def start(self, nodes: Sequence[str]) -> Collection[str]:
        """Nobody can hurry the kubelet."""
        return ()

    async def freeze(self, nodes: Sequence[str], is_frozen: bool) -> None:
        if nodes:
            await self._needed_helpers().freeze(nodes, is_frozen)

    def _needed_helpers(self) -> Helpers:
        if self._helpers is None:
            raise ClusterError("only a privileged helper can kill or pause a pod; pass --helper-image")
        return self._helpers


def _may_have_failed_probe(pod: Pod, container: Container, id: str, status: int | None) -> bool:
    """Only an event would say so for certain, but Kubernetes drops events when a pod has many."""
    specs = (*pod.spec["containers"], *pod.spec.get("initContainers", ()))
    spec = next(each for each in specs if each["name"] == container.name)
    lacked_memory = any(end.id == id and end.reason == "OOMKilled" for end in container.exits)
    return (
        bool({"livenessProbe", "startupProbe"} & spec.keys()) and status in BY_KUBELET and not lacked_memory
    )


def _status_of(code: int | None) -> int | None:
    """As in `subprocess`."""
    if code is not None and code - BY_SIGNAL in list(signal.Signals):
        return BY_SIGNAL - code
    return code
