"""The fault `pod`: deletions, evictions and rollouts. They need no privileges and no undoing, because the
controller replaces each pod whether or not we are still running."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

import trio

from stormcellar.harness.cluster.attached.nodes import AttachedNodes
from stormcellar.harness.cluster.kubernetes.kubectl import Kubectl, KubectlError
from stormcellar.harness.cluster.kubernetes.lives import Life
from stormcellar.harness.cluster.kubernetes.manager import Kubernetes
from stormcellar.harness.cluster.kubernetes.pods import Pod, Pods
from stormcellar.harness.cluster.kubernetes.target import Site
from stormcellar.harness.core.interfaces.cluster import ROLLOUT, ClusterError, Evidence, TooSlow, listed

WORDS: Final = {"delete": "deleted", "force": "deleted by force", "evict": "evicted"}
BUDGET_LIMIT_S: Final = 60.0
"""For this long, we repeat an eviction that a budget or a rate limit forbids, as `kubectl drain` would."""
BUDGET_RETRY_S: Final = 2.0
STOP_LIMIT_S: Final = 240.0
"""The time in which a pod's containers should exit. An operator's grace period may be far longer."""
ROLLOUT_LIMIT_S: Final = 600.0
POLL_S: Final = 0.1


async def evict(kubectl: Kubectl, pod: Pod, is_dry_run: bool = False) -> None:
    """Raises `ClusterError`."""
    options = {"preconditions": {"uid": pod.uid}, "dryRun": ["All"] if is_dry_run else []}
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
    path = kubectl.path(f"pods/{pod.name}/eviction")
    await kubectl.send("create", path, {**eviction, "deleteOptions": options})


async def delete(kubectl: Kubectl, pod: Pod, is_forced: bool) -> None:
    """The UID keeps it from striking a successor with the same name. Raises `ClusterError`."""
    options = {"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": pod.uid}}
    body = {**options, "gracePeriodSeconds": 0} if is_forced else options
    await kubectl.send("delete", kubectl.path(f"pods/{pod.name}"), body)


class PodFaults:
    """Implements `ReplacesPods`, once `attach` has been called. The two functions are the cluster's."""

    def __init__(
        self,
        site: Site,
        start: Callable[[tuple[str, ...]], Awaitable[Evidence]],
        is_needed_elsewhere: Callable[[], bool],
    ) -> None:
        self.refusals: Mapping[str, str] = site.refusals
        self._target = site.target
        self._start = start
        self._is_needed_elsewhere = is_needed_elsewhere
        self._removed: list[str] = []
        self._rolling: dict[str, list[Life]] = {}
        """For each node that a rollout has not brought back yet, the life that it has to end."""

    def attach(self, pods: Pods, manager: Kubernetes, nodes: AttachedNodes) -> None:
        self._pods, self._manager, self._nodes = pods, manager, nodes

    async def remove_pods(self, kind: str, nodes: tuple[str, ...]) -> Evidence:
        """Returns when their containers have exited, or their pods are gone."""
        asked: dict[str, Pod] = {}
        spared = []
        lives = {node: self._manager.running(node) for node in nodes}
        for node in nodes:
            pod = self._pods.of(node)
            if pod is None or pod.is_deleted or not lives[node]:
                spared.append(f"{node} was not running")
            elif why := await self._remove(kind, pod):
                spared.append(f"{node} was spared, because {why}")
            else:
                asked[node] = pod
                self._nodes.note_struck(node)
        with trio.move_on_after(STOP_LIMIT_S):
            await self._pods.until(lambda: all(life.exit for node in asked for life in lives[node]))
        self._manager.expects_restarts = self._manager.expects_restarts and bool(self._rolling)
        await self._nodes.look()
        done = [node for node in asked if any(life.exit for life in lives[node])]
        spared += [f"{node} still runs after {STOP_LIMIT_S:g} s" for node in asked if node not in done]
        self._removed += done
        detail = "; ".join([f"{WORDS[kind]}: {listed(done)}", *spared])
        stopped = dict.fromkeys(done, WORDS[kind])
        return Evidence(bool(done), detail, begun=bool(asked), stopped=stopped, restarting=done)

    async def _remove(self, kind: str, pod: Pod) -> str:
        """Returns the reason if Kubernetes has refused."""
        self._manager.expected_deletions.add(pod.uid)
        deadline_s = trio.current_time() + BUDGET_LIMIT_S
        while True:
            try:
                if kind in self._target.commands:
                    await self._run_command(kind, pod.name)
                elif kind == "evict":
                    await evict(self._target.kubectl, pod)
                else:
                    await delete(self._target.kubectl, pod, is_forced=kind == "force")
                return ""
            except KubectlError as error:
                if error.reason in ("NotFound", "Conflict"):
                    return "its pod had just been replaced"
                if kind != "evict" or error.reason != "TooManyRequests":
                    raise
                said = error.said
            if trio.current_time() > deadline_s:
                self._manager.expected_deletions.discard(pod.uid)
                return f"its eviction was refused for {BUDGET_LIMIT_S:g} s: {said}"
            await trio.sleep(BUDGET_RETRY_S)

    async def roll_out(self) -> Evidence:
        """Returns when the first container of each node has restarted, and all pods are ready. If the nemesis
        is needed elsewhere before that, the healing waits for the rest."""
        pods = self._pods
        self._rolling = {node: self._manager.running(node)[:1] for node in pods.names}
        self._manager.expected_deletions.update([pods.last_of(node).uid for node in pods.names])
        try:
            await self._begin_rollout(pods.last_of(pods.names[0]))
        except ClusterError:
            self._rolling, self._manager.expects_restarts = {}, False
            raise
        return await self._await_rollout()

    async def _await_rollout(self) -> Evidence:
        pods, manager, lives = self._pods, self._manager, self._rolling

        def is_back(node: str) -> bool:
            has_stopped = all(life.exit for life in lives[node])
            return has_stopped and manager.is_up(node) and pods.last_of(node).is_ready

        with trio.move_on_after(ROLLOUT_LIMIT_S) as limit:
            while not (all(map(is_back, lives)) or self._is_needed_elsewhere()):  # noqa: ASYNC110 -- no event
                await trio.sleep(POLL_S)
        await self._nodes.look()
        back, late = [*filter(is_back, lives)], [node for node in lives if not is_back(node)]
        self._rolling = {node: lives[node] for node in late if not limit.cancelled_caught}
        manager.expects_restarts = manager.expects_restarts and bool(self._rolling)
        if limit.cancelled_caught:
            raise TooSlow(
                f"the rollout has not finished after {ROLLOUT_LIMIT_S:g} s, because {listed(late)} had not "
                "restarted and become ready; see kubectl get pods"
            )
        detail = f"restarted in turn: {listed(back)}" + (f"; not yet: {listed(late)}" if late else "")
        stopped = dict.fromkeys(back, "stopped by a rollout")
        turns = {node: self._turn(node, life) for node in back for life in lives[node]}
        return Evidence(bool(back), detail, stopped=stopped, started=back, turns=turns)

    def _turn(self, node: str, old: Life) -> tuple[float, float]:
        """How many seconds ago this life was seen to end, and the next one to begin."""
        assert old.exit is not None
        now_s, stopped_s = trio.current_time(), old.exit.at_s
        lives = [life for life in self._manager.lives(node) if life.container == old.container]
        started_s = lives[lives.index(old) + 1].started_s
        return round(now_s - stopped_s, 3), round(now_s - started_s, 3)

    async def _begin_rollout(self, pod: Pod) -> None:
        if ROLLOUT in self._target.commands:
            await self._run_command(ROLLOUT)
        else:
            assert pod.owner is not None
            await self._target.kubectl.run("rollout", "restart", f"statefulset/{pod.owner.name}")

    async def _run_command(self, kind: str, pod: str = "") -> None:
        self._manager.expects_restarts = True
        words = self._target.command(kind, pod)
        try:
            done = await trio.run_process(words, capture_stdout=True, capture_stderr=True, check=False)
        except OSError as error:
            raise ClusterError(f"--pod-command for {kind}: {words[0]}: {error.strerror}") from None
        if done.returncode:
            lines = (done.stderr or done.stdout).decode(errors="replace").strip().splitlines()
            said = lines[-1] if lines else "no output"
            raise ClusterError(f"--pod-command for {kind} has exited with {done.returncode}: {said}")

    async def await_pods(self, nodes: Sequence[str]) -> Evidence:
        rollout = await self._await_rollout() if self._rolling else None
        removed = [node for node in dict.fromkeys(self._removed) if node in nodes]
        self._removed = [node for node in self._removed if node not in nodes]
        if not removed:
            return rollout or Evidence(False, "no pod had to be waited for")
        return Evidence(False, (await self._start(tuple(removed))).detail, started=removed)
