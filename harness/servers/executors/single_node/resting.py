"""Plays resting scripts on a single node, without a scheduler and without any fixed wait.

Its files are those of an ordinary run, and the ordinary analysis judges them. Whatever it cannot finish is
left to a cluster, which has the patience and the means for it.
"""

from __future__ import annotations

import math
import os
import shutil
import time
from collections.abc import Awaitable, Callable, Hashable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from dataclasses import replace as with_fields
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec
import trio
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script, Scripts
from stormcellar.harness.cluster.local.saved_folder import SavedFolder
from stormcellar.harness.cluster.local.single_node import parent_folders
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.delays import CodeWatch
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.node_data import ask_for_data, pack_here
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.run import until_abandoned
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.analysis import node_crashes
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.one_run.server_case import ExecutorName, ServerCase
from stormcellar.harness.one_run.trial import trial_of
from stormcellar.harness.servers.executors.single_node.driver import NodeDriver, new_node
from stormcellar.harness.servers.executors.single_node.network import isolate
from stormcellar.harness.servers.executors.single_node.resting_run import RestingRun, can_inject
from stormcellar.harness.servers.executors.single_node.tour import events_of, with_events

T = TypeVar("T")


def can_rest(plan: Plan) -> bool:
    """Whether the single node has all that this plan asks for."""
    if len(plan.nodes) > 1 or plan.workload != DUMPS or plan.writers or plan.value_size or plan.preload_keys:
        return False
    return can_inject(plan)


def has_crashed(summary: RunSummary | None) -> bool:
    """It is also true if the user accepts that crash."""
    return summary is not None and any(part.checker == node_crashes.NAME for part in summary.verdict.parts)


@dataclass
class _PreparedNode:
    """A node, with its `files` from before its first start. Its `setup` is known after its first run."""

    driver: NodeDriver
    files: SavedFolder
    setup: ServerSetup | None = None


class RestingNodes:
    """A prepared node for each choice of settings. They live in a thread of their own, because that may leave
    the network, in which the ordinary runs of the same job must stay. The methods raise `Overdue` and
    `ClusterError`. `has_hung` says whether the node of the last run stopped serving without exiting, and
    `begun` has the events that this run has begun."""

    def __init__(self, definition: Definition) -> None:
        self.has_hung = False
        self.begun: Sequence[Program] = ()
        self._definition = definition
        self._stack = ExitStack()
        self._thread = self._stack.enter_context(ThreadPoolExecutor(1))
        self._prepared: dict[Hashable, _PreparedNode] = {}

    def close(self) -> None:
        self._stack.close()

    def play(
        self,
        plan: Plan,
        folder: Path,
        scripts: Scripts | None = None,
        heals: bool = False,
        end_s: float = math.inf,
    ) -> PlayedRound:
        """Makes a run on fresh data, with these scripts or else with random ones. A run that the node could
        not finish has the status "failed". If a tour has ended early, its plan only has the events that it
        has begun."""
        began_s, run_dir = time.monotonic(), RunDir(folder)
        shutil.rmtree(folder, ignore_errors=True)
        run_dir.nodes.mkdir(parents=True)
        if scripts is not None:
            (folder / SCHEDULE).write_bytes(msgspec.json.encode(scripts) + b"\n")
            plan = replace(plan, schedule=str(folder / SCHEDULE), namespaces=len(scripts.scripts))
        recorded = self._with_run(
            plan, scripts, partial(RestingRun.play, run_dir=run_dir, heals=heals), end_s
        )
        plan = with_events(plan, self.begun or events_of(plan.program)[:1]) if not heals else plan
        run_dir.write_plan(plan)
        workload, requested = catalog.asked_for(plan, self._definition)
        summary = analyze(plan, workload, requested, recorded, run_dir)
        if recorded.typed_notes and not has_crashed(summary):
            raise ClusterError("only a cluster starts a node again after an expected exit")
        if has_crashed(summary):  # that explains why the run has not been finished
            summary = with_fields(summary, failures=[])
        trial = trial_of(plan, workload, lambda: summary)
        if trial.is_failure and (
            scripts is None or scripts.limit_s is None
        ):  # an experiment's files are not kept
            ask_for_data(folder)
            pack_here(
                folder,
                plan.nodes[0],
                *os.path.split(self._prepared[self._key(plan, scripts)].driver.node.node.data),
            )
        return PlayedRound(
            plan,
            trial,
            summary,
            ServerCase((plan,), executor=ExecutorName.SCRIPTS),
            time.monotonic() - began_s,
        )

    def scripts_of(self, plan: Plan) -> Sequence[Script]:
        """The random scripts that a run of this plan sends before its event."""
        return self._with_run(plan, None, RestingRun.generate)

    def _with_run(
        self,
        plan: Plan,
        scripts: Scripts | None,
        use: Callable[[RestingRun], Awaitable[T]],
        end_s: float = math.inf,
    ) -> T:
        self.has_hung, self.begun = False, ()

        async def until_overdue() -> list[T]:
            results = []
            async with trio.open_nursery() as nursery:
                nursery.start_soon(until_abandoned, nursery.cancel_scope)
                prepared = await self._fresh_node(plan, scripts)
                run = RestingRun(prepared.driver, plan, scripts, prepared.setup, end_s)
                self.begun = run.begun
                results.append(await use(run))
                prepared.setup, self.has_hung = run.setup, run.has_hung
                nursery.cancel_scope.cancel()
            return results

        try:
            results = self._thread.submit(trio.run, until_overdue).result()
        except ExceptionGroup as group:
            if group.split((ClusterError, OSError))[1] is not None:
                raise
            raise ClusterError(str(group.exceptions[0])) from None
        abandonment.check()
        if not results:
            raise Overdue
        return results[0]

    def _watch(self, scripts: Scripts | None) -> CodeWatch | None:
        """Experiments only repeat commands, so their many starts need not pay for the coverage of code."""
        return self._definition.code_watch if scripts is None else None

    def _key(self, plan: Plan, scripts: Scripts | None) -> Hashable:
        return plan.set, self._watch(scripts) is None

    async def _fresh_node(self, plan: Plan, scripts: Scripts | None) -> _PreparedNode:
        if (key := self._key(plan, scripts)) not in self._prepared:
            if not self._prepared:
                isolate(plan)
            node = new_node(self._definition, plan, parent_folders()[0], self._stack, self._watch(scripts))
            await node.prepare()
            driver = NodeDriver(node)
            self._prepared[key] = _PreparedNode(driver, driver.save())
        prepared = self._prepared[key]
        prepared.driver.restore(prepared.files)
        return prepared
