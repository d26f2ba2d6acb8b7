"""One run of the pytest plugin, and its result.

It is like one of `harness run`, with the same files, except that availability is not judged: it is unknown
when a user's service should answer.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from io import StringIO
from pathlib import Path
from typing import Any

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.analysis.summary import FAILED, RunSummary
from stormcellar.harness.calls import Caller
from stormcellar.harness.catalog import Pieces, abilities, faults_for, host_needs
from stormcellar.harness.client_functions import Functions
from stormcellar.harness.cluster.base import Session
from stormcellar.harness.cluster.containers.cluster import ContainerCluster
from stormcellar.harness.cluster.local.cluster import LocalCluster
from stormcellar.harness.cluster.real_nodes import RealNodes
from stormcellar.harness.fault_ledger import FaultEntry
from stormcellar.harness.plan import SERVICE, Plan
from stormcellar.harness.report.checked_file import render_check
from stormcellar.harness.report.fault_table import ledger_table
from stormcellar.harness.run_dir import RunDir, create_run_dir
from stormcellar.harness.run_plan import run_plan
from stormcellar.harness.simulator.programs.cluster import ProgramCluster
from stormcellar.harness.systems.function_session import Function, FunctionSession
from stormcellar.harness.systems.late_calls import LateCalls
from stormcellar.harness.systems.node import Node
from stormcellar.harness.systems.traits import Adapts
from stormcellar.harness.workload import Workload
from stormcellar.terminal import Console


class _Service(RealNodes):
    """The clients are the `functions` of a test, by operation, or else those of the database."""

    name = SERVICE
    functions: Mapping[str, Function] = {}

    def begin_run(self, functions: Mapping[str, Function]) -> None:
        self.functions = functions
        self._mistakes: list[str] = []
        """They make the run useless, such as a function that cannot be called."""
        self._late = defaultdict[str, LateCalls](LateCalls)

    def unexpected_deaths(self) -> list[str]:
        return [*super().unexpected_deaths(), *self._mistakes[:1]]

    def _session(self, node: Node) -> FunctionSession:
        return FunctionSession(node, self.functions, self._mistakes.append, self._late[node.name])


class ServiceCluster(_Service, LocalCluster):
    """The nodes that a test starts."""

    async def connect(self, node: str) -> Caller | Session:
        return self._session(self.place(node).node) if self.functions else await super().connect(node)


class ServiceContainers(_Service, ContainerCluster):
    """The same for containers."""

    async def open_session(self, node: str) -> Any:
        return self._session(self.node(node)) if self.functions else await super().open_session(node)


class SimulatedService(ProgramCluster):
    """The same in the simulator, for programs in Python."""

    name = SERVICE


ChaosCluster = ServiceCluster | ServiceContainers | SimulatedService
"""The return value of `chaos_cluster`."""


@dataclass(frozen=True, slots=True)
class ChaosRun:
    """The result of a run. `failures` are the reasons why it is no valid test, such as a node that exited by
    itself or a broken client function. `path` is the run directory, with the history and the nodes' logs.
    `text` has the verdict, its reasons and the faults."""

    verdict: Verdict
    history: list[Op]
    ledger: list[FaultEntry]
    failures: tuple[str, ...]
    notes: tuple[str, ...]
    seed: int
    path: Path
    text: str

    @property
    def status(self) -> str:
        """`valid`, `invalid`, `unknown`, `vacuous` (a fault had no effect, or a kind of operation never
        succeeded), or `failed`."""
        return FAILED if self.failures else self.verdict.status.value

    @property
    def valid(self) -> bool:
        return self.status == Status.VALID.value

    @property
    def report(self) -> Path:
        """The HTML report."""
        return RunDir(self.path).report

    def counts(self, f: str) -> dict[str, int]:
        """How many operations with this `f` were `ok`, `fail` and `info`."""
        kinds = [op.type for op in self.history if op.f == f]
        return {kind: kinds.count(kind) for kind in ("ok", "fail", "info")}

    @property
    def summary(self) -> str:
        """The basis of the verdict: the operations that succeeded, and the faults that took effect."""
        ended = Counter(op.type for op in self.history if op.process != NEMESIS)
        rests_on = [f"{ended['ok']:,} of {ended['invoke']:,} operations succeeded"]
        injected = Counter(entry.asked or entry.fault for entry in self.ledger)
        effective = Counter(entry.asked or entry.fault for entry in self.ledger if entry.observed)
        rests_on += [f"{name} took effect {effective[name]} of {injected[name]} times" for name in injected]
        return "; ".join(rests_on)

    def __repr__(self) -> str:
        why = "; ".join(self.failures or (self.verdict.summary, *self.notes))
        return f"<chaos run: {self.status}: {why}>"


def run_chaos(cluster: ChaosCluster, workload: Workload, plan: Plan, root: Path, width: int) -> ChaosRun:
    """The run directory is below `root` (absolute), and `text` is for a terminal of `width` columns. Raises
    `PlanError` before anything is started, and KeyboardInterrupt after an interrupted run, which is analyzed
    and kept as well."""
    plan.validate()
    functions = workload.functions if isinstance(workload, Functions) else {}
    if isinstance(cluster, SimulatedService):
        cluster.functions = functions
        cluster.begin(plan.seed)
    else:
        cluster.begin_run(functions)
    nemesis = faults_for(plan.fault_specs, plan.nodes, cluster)
    if isinstance(cluster, ServiceContainers):
        cluster.needs = host_needs(plan.fault_specs)
    else:
        cluster.abilities = abilities(plan.fault_specs)
    if isinstance(cluster.database, Adapts):
        cluster.database.adapt(plan)
    run_dir = create_run_dir(root, plan.workload, datetime.now(UTC))
    run_dir.write_plan(plan)
    summary = run_plan(plan, Pieces(workload, nemesis, cluster), run_dir)
    if summary.interrupted_s is not None:
        raise KeyboardInterrupt
    return ChaosRun(
        summary.verdict,
        list(summary.history),
        list(summary.entries),
        tuple(summary.failures),
        tuple(summary.notes),
        plan.seed,
        run_dir.path,
        _text(summary, width),
    )


def _text(run: RunSummary, width: int) -> str:
    console = Console(file=StringIO(), width=width, color_system=None)
    for sentence in run.failures:
        console.print(f"failed   {sentence}", markup=False, highlight=False, soft_wrap=True)
    for part in run.verdict.parts:
        render_check(console, part.checker, part)
    if run.entries:
        console.print("", ledger_table(run.entries, width), sep="\n")
    notes = (*run.notes, f"seed {run.plan.seed}", f"kept in {run.run_dir}; see report.html")
    for line in ("", *notes):
        console.print(line, markup=False, highlight=False, soft_wrap=True)
    assert isinstance(console.file, StringIO)
    return console.file.getvalue()
