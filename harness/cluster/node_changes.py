"""Carries out the faults `wipe`, `replace` and `upgrade` as a careful operator would.

Only one change is under way at a time, and it ends when its node has caught up. Otherwise the harness itself
could destroy the last replica of some data, and then blame the system for the loss.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from stormcellar.checkers.operations import counted
from stormcellar.harness.cluster.node_steps import (
    DidNotStart,
    HeldNodes,
    NodeFiles,
    NodeSteps,
    NotBack,
    Progress,
    Step,
)
from stormcellar.harness.core.interfaces.cluster import KEEP_DATA, ClusterError, Evidence, Unfinished, listed
from stormcellar.harness.definitions.database.running_database import RunningDatabase, unable_to_rejoin
from stormcellar.harness.definitions.service.command_line import CommandLine

STEP_S: Final = 5.0
"""The time for which an injection repeats a step. The healing continues from there."""
LAST_STEP_S: Final = 40.0
"""The same at the end of the run, when no other fault is in the way."""
OPERATION_S: Final = 70.0
"""No step begins after this time, because an operation of the nemesis has 90 s."""
PAUSE_S: Final = 0.3
START_TRIES: Final = 3
REQUEST_S: Final = 3.0
"""The time for which the injection of an upgrade waits for a request to the mixed cluster."""
NO_REQUESTS: Final = "raise --time-limit or --fault-interval, so that clients still send requests then"


class Task(NamedTuple):
    node: str
    step: Step


@dataclass
class Change:
    """The remaining tasks of a fault. The first `injected` ones are those of its injection."""

    fault: str
    tasks: list[Task]
    injected: int


class NodeChanges:
    """Implements `NodeOperator`."""

    def __init__(self, cluster: HeldNodes, files: NodeFiles) -> None:
        self._cluster = cluster
        self._files = files
        self._steps = NodeSteps(cluster, files)
        self._change: Change | None = None
        self._mixed_requests: int | None = None
        """The number of requests that have met the present upgrade. It is None without an upgrade, and for a
        single node, which is never mixed."""

    @property
    def _database(self) -> RunningDatabase:
        return self._files.running_database

    def why_not(self, fault: str) -> str:
        try:
            database = self._database.database
        except ClusterError as error:
            return str(error)
        if database.traits.rules is not None:
            return "the bundled store has one release, and the faults membership:wipe and membership:replace"
        if isinstance(database, CommandLine):
            return "it is for a described Database; a fault of your own can stop, wipe and start any node"
        if fault == "upgrade":
            return "" if len(self._database.releases) > 1 else "the description has fewer than two releases"
        if len(self._cluster.nodes) < 2:
            return "a single node has nobody from whom it could get its data back"
        if fault == "replace" and not self._database.defines("expel"):
            return "the description has no method expel"
        return ""

    def unable_to_rejoin(self) -> dict[str, str]:
        return unable_to_rejoin(self._database.database, self._cluster.nodes)

    def note_success(self) -> None:
        if self._mixed_requests is None:
            return
        states, moving = self._cluster.states(), self._steps.between_releases
        serving = [node for node in states if states[node] == "up" and node not in moving]
        if len({self._database.node(node).release for node in serving}) > 1:
            self._mixed_requests += 1

    async def begin(self, fault: str, kind: str, nodes: Sequence[str]) -> Evidence:
        progress = self._steps.progress = Progress()
        if self._change is not None and self._change.fault == fault:
            await self._advance(self._change, STEP_S)
        progress.took_effect = False
        if obstacle := self._obstacle(nodes):
            return replace(progress.evidence(obstacle), begun=False)
        if fault != "upgrade" and len(nodes) > 1:
            skipped = progress.evidence(f"skipped, because it affects one node, and not {listed(nodes)}")
            return replace(skipped, begun=False, remedy="choose a target with one node, such as `other`")
        if fault != "upgrade" and (why := self.unable_to_rejoin().get(nodes[0])):
            skipped = progress.evidence(f"skipped, because {nodes[0]} cannot rejoin, as {why}")
            return replace(skipped, begun=False, remedy="choose another target")
        change = await self._upgrade(kind, nodes) if fault == "upgrade" else self._data_loss(fault, nodes[0])
        if change is None:
            return replace(progress.evidence("all nodes run the newest release"), begun=False)
        self._change = change
        if fault == "upgrade" and len(self._cluster.nodes) > 1:
            self._mixed_requests = self._mixed_requests or 0
        problem = await self._advance(change, STEP_S, left=len(change.tasks) - change.injected)
        if fault == "upgrade" and not problem:
            await self._await_request()
        evidence = self._with_requests(
            fault, progress.evidence(f"not done yet: {problem}" if problem else "")
        )
        is_in_vain = fault == "wipe" and not problem and not evidence.took_effect
        return replace(evidence, remedy=KEEP_DATA) if is_in_vain else evidence

    async def finish(self, fault: str, limit_s: float | None) -> Evidence:
        progress = self._steps.progress = Progress()
        change = self._change
        if change is None or change.fault != fault:
            return self._finished(fault)
        if limit_s is None and fault == "upgrade":
            lost = {node for node in self._cluster.deaths.excused if self._cluster.states()[node] == "down"}
            change.tasks = [task for task in change.tasks if task.node not in lost]
        problem = await self._advance(change, limit_s or LAST_STEP_S, gives_way=limit_s is not None)
        if problem is None:
            return self._finished(fault)
        if limit_s is None:
            self._give_up(change, problem)
        evidence = self._with_requests(fault, progress.evidence(str(problem)))
        raise Unfinished(evidence.detail, evidence)

    def _finished(self, fault: str) -> Evidence:
        evidence = self._with_requests(fault, self._steps.progress.evidence())
        if fault == "upgrade":
            self._mixed_requests = None
        return evidence

    def _with_requests(self, fault: str, evidence: Evidence) -> Evidence:
        """An upgrade only counts if a request has met the mixed cluster."""
        if fault != "upgrade" or (count := self._mixed_requests) is None:
            return evidence
        met = f"{counted(count, 'request')} succeeded while the releases were mixed"
        detail = "; ".join(filter(None, [evidence.detail, met]))
        return replace(evidence, took_effect=count > 0, detail=detail, remedy="" if count else NO_REQUESTS)

    async def _await_request(self) -> None:
        with trio.move_on_after(REQUEST_S):
            while self._mixed_requests == 0 and not self._cluster.is_needed_elsewhere():  # noqa: ASYNC110
                await trio.sleep(PAUSE_S / 10)

    def _obstacle(self, nodes: Sequence[str]) -> str:
        if self._change is not None:
            return f"skipped, because the {self._change.fault} fault is still at {self._change.tasks[0].node}"
        if away := self._cluster.held | self._cluster.catching_up:
            return f"skipped, because another fault has not finished with {listed(sorted(away))}"
        return "" if nodes else "skipped, because its target has no nodes"

    def _data_loss(self, fault: str, node: str) -> Change:
        steps = self._steps
        loss: list[Step] = [partial(steps.wipe, node)]
        if fault == "replace":
            loss = [partial(steps.expel, node), partial(steps.wipe, node, is_graceful=True)]
        repair: list[Step] = [*steps.rejoining(node), partial(steps.await_catching_up, node)]
        return Change(fault, [Task(node, step) for step in (*loss, *repair)], len(loss))

    async def _upgrade(self, kind: str, nodes: Sequence[str]) -> Change | None:
        """The injection moves `nodes`, and the healing the others. If there is no release to go back to, the
        injection goes forward instead, and the healing rolls that back. Raises `ClusterError`."""
        releases = self._database.releases
        now = releases.index(self._database.node(nodes[0]).release)
        others = [node for node in self._cluster.nodes if node not in nodes]
        if kind == "back" and now == 0:
            first, then, rest = releases[1], releases[0], nodes
        elif kind == "back":
            first, then, rest = releases[now - 1], releases[now - 1], others
        elif now + 1 < len(releases):
            first, then, rest = releases[now + 1], releases[now + 1], others
        else:
            return None
        for node in self._cluster.nodes:
            await self._steps.check_release(node, first)
        injected = [Task(node, step) for node in nodes for step in self._steps.moving(node, first)]
        healing = [Task(node, step) for node in rest for step in self._steps.moving(node, then)]
        return Change("upgrade", [*injected, *healing], len(injected))

    async def _advance(
        self, change: Change, step_s: float, left: int = 0, gives_way: bool = True
    ) -> ClusterError | None:
        """Carries out all but the last `left` tasks. Returns the reason if it has to stop before."""
        end = trio.current_time() + OPERATION_S

        def must_stop() -> bool:
            return trio.current_time() > end or (gives_way and self._cluster.is_needed_elsewhere())

        while len(change.tasks) > left:
            if problem := await repeat(change.tasks[0].step, step_s, must_stop):
                return problem
            done = change.tasks.pop(0)
            if len(change.tasks) > left and change.tasks[0].node != done.node and must_stop():
                return ClusterError(f"there was no time for {change.tasks[0].node}")
        if not change.tasks:
            self._change = None
        return None

    def _give_up(self, change: Change, problem: ClusterError) -> None:
        """A node that does not come back is a violation. If a method of the description keeps failing, either
        the description or the system may be wrong, so the run is not completed."""
        node, deaths = change.tasks[0].node, self._cluster.deaths
        if isinstance(problem, NotBack):
            deaths.strike([node])
            deaths.add(node, f"{problem} after the {change.fault} fault, although all others were healed")
        elif not isinstance(problem, DidNotStart):
            deaths.fail(node, f"the {change.fault} fault could not be completed at {node}: {problem}")
        change.tasks, self._change = [], None


async def repeat(step: Step, limit_s: float, must_stop: Callable[[], bool]) -> ClusterError | None:
    """Tries the step until it works, and returns its last error if it never does."""
    deadline, failed_starts = trio.current_time() + limit_s, 0
    while True:
        try:
            await step()
        except ClusterError as error:
            failed_starts += isinstance(error, DidNotStart)
            if failed_starts == START_TRIES or trio.current_time() > deadline or must_stop():
                return error
            await trio.sleep(1.0 if isinstance(error, DidNotStart) else PAUSE_S)
        else:
            return None
