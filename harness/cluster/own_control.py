"""Carries out what a fault of the user's own asks of its `NodeControl`, and brings the nodes back
afterwards."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from stormcellar.harness.cluster.node_changes import repeat
from stormcellar.harness.cluster.node_steps import (
    HeldNodes,
    NodeFiles,
    NodeSteps,
    ProcessSteps,
    Progress,
    Step,
)
from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.interfaces.cluster import (
    ClusterError,
    Evidence,
    Unfinished,
    check_nodes,
    listed,
)
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.definitions.database.node_control import Action, NodeControl

STEP_S: Final = 15.0


class OwnControl:
    """Without `files`, nodes cannot be wiped, and no program can run beside them."""

    def __init__(self, cluster: HeldNodes, files: NodeFiles | None = None) -> None:
        self._cluster, self._files = cluster, files
        self._steps = ProcessSteps(cluster) if files is None else NodeSteps(cluster, files)
        self._way_back = defaultdict[OwnFault, dict[str, list[Step]]](dict)
        """The remaining steps of each node that a fault has taken down."""
        self._wiped = defaultdict[OwnFault, set[str]](set)

    async def around(
        self, own: OwnFault, is_healing: bool, call: Callable[[NodeControl | None], Awaitable[Evidence]]
    ) -> Evidence:
        """Makes the `call` of the fault's method, and adds what has happened to the nodes to its evidence."""
        if not own.controls_nodes:
            return await call(None)
        progress = self._steps.progress = Progress()
        problems = []
        try:
            evidence = await self._serve(own, call)
        except ClusterError as error:
            evidence = Evidence(False, "")
            problems.append(str(error))
        if is_healing:
            problems += await self._heal(own)
        progress.took_effect = evidence.took_effect
        whole = progress.evidence(evidence.detail, *problems)
        whole = replace(whole, failed_assertion=evidence.failed_assertion)
        if problems:
            raise Unfinished(whole.detail, whole)
        return replace(whole, begun=evidence.begun or bool(progress.lines or self._way_back[own]))

    async def _heal(self, own: OwnFault) -> list[str]:
        """Starts the nodes that are still down, and waits for the wiped ones. Returns what has failed."""
        problems = []
        for node in list(self._way_back[own]):
            try:
                await self._bring_back(own, node)
            except ClusterError as error:
                problems.append(str(error))
        for node in sorted(self._wiped[own]) if not problems else ():
            assert isinstance(self._steps, NodeSteps)
            step = partial(self._steps.await_catching_up, node)
            if problem := await repeat(step, STEP_S, self._cluster.is_needed_elsewhere):
                return [str(problem)]
            self._wiped[own].remove(node)
        return problems

    async def _serve(self, own: OwnFault, call: Callable[[NodeControl], Awaitable[Evidence]]) -> Evidence:
        """The method runs in a thread, which may outlive its time limit. It then has no control any more."""
        token, turn, scopes = trio.lowlevel.current_trio_token(), trio.Lock(), list[trio.CancelScope]()
        is_open = True

        async def perform(action: Action, node: str) -> None:
            async with turn:
                scopes.append(trio.CancelScope())
                if is_open:
                    with scopes[-1]:
                        return await self._perform(own, action, node)
            raise ClusterError(f"node_control only works while the method of {own.name} is being called")

        def from_thread(action: Action, node: str) -> None:
            trio.from_thread.run(perform, action, node, trio_token=token)

        try:
            return await call(NodeControl(from_thread))
        finally:
            is_open = False
            for scope in scopes:
                scope.cancel()
            with trio.CancelScope(shield=True):
                async with turn:
                    pass

    async def _perform(self, own: OwnFault, action: Action, node: str) -> None:
        check_nodes([node], self._cluster.nodes)
        steps, way_back = self._steps, self._way_back[own]
        if node in self._cluster.held and node not in way_back:
            raise Refused(f"another fault is keeping {node} down")
        if isinstance(action, tuple):
            await self._run(node, action)
        elif action == "start":
            way_back.setdefault(node, [partial(steps.start, node)])
            await self._bring_back(own, node)
        elif action != "wipe":
            remaining = way_back.setdefault(node, [])
            if node not in self._cluster.held:
                remaining.insert(0, partial(steps.start, node))
            await steps.take_down(node, is_graceful=action == "stop")
        elif behind := self._cluster.catching_up - self._wiped[own]:
            raise Refused(f"{listed(sorted(behind))} has not caught up since another fault wiped it")
        elif isinstance(steps, NodeSteps):
            self._wiped[own].add(node)
            way_back[node] = [partial(steps.start, node)]
            await steps.wipe(node)
            way_back[node] = steps.rejoining(node)
        else:
            raise Refused(f"the data of {node} are in a container's volumes, which the harness never deletes")

    async def _run(self, node: str, words: tuple[str, ...]) -> None:
        if self._files is None:
            raise Refused(f"{node} is a container, in which a fault may not run programs")
        # Even a program that fails may have changed something.
        self._steps.progress.lines.append(f"ran {' '.join(words[:1])} at {node}")
        try:
            await self._files.run_beside(node, words)
        except ClusterError as error:
            raise Refused(str(error)) from None

    async def _bring_back(self, own: OwnFault, node: str) -> None:
        remaining = self._way_back[own][node]
        while remaining:
            if problem := await repeat(remaining[0], STEP_S, self._cluster.is_needed_elsewhere):
                raise problem
            remaining.pop(0)
        del self._way_back[own][node]
