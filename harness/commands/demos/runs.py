"""Demos that consist of runs.

Each part is one run with a directory of its own, below `runs/demo-NAME/PART/`. Its plan names demo and part,
as only the demo defines the operations and faults.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
from rich.console import RenderableType

from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.commands.demos.base import Claim, Conditions, Demo, DemoError, Shown
from stormcellar.harness.commands.demos.table import Row, Rows
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import start_run_dir
from stormcellar.harness.core.runner.schedule import Faults
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.catalog import Pieces
from stormcellar.harness.one_run.run_plan import run_plan
from stormcellar.nemesis.base import Fault
from stormcellar.nemesis.compose import Nemesis


class OnSchedule:
    """Implements `Faults`: one fault at fixed times."""

    def __init__(self, fault: Fault, schedule: Generator) -> None:
        self._nemesis = Nemesis((fault,))
        self._schedule = schedule
        self.requested = self._nemesis.requested
        self.healing = self._nemesis.healing
        self.invoke = self._nemesis.invoke

    def generator(self, interval_s: float, seed: int) -> Generator:
        return self._schedule


class Part(NamedTuple):
    """One run of a demo. `labels`: the figures by which its rows differ from others. `settings`: of its plan,
    in addition to those of all parts."""

    name: str
    labels: Row
    settings: Mapping[str, Any]


@dataclass(frozen=True)
class DemoOfRuns:
    """`nodes`: their number in each run. `measure` returns the rows of a judged run, without the labels.
    `faults`: None for those that the plan requests."""

    name: str
    summary: str
    text: str | None
    nodes: int
    settings: Mapping[str, Any]
    parts: Sequence[Part]
    workload: Callable[[Row, Plan], Workload]
    measure: Callable[[Row, RunSummary], Iterable[Row]]
    show: Callable[[Rows], Iterable[RenderableType]]
    claims: Callable[[Rows], Iterable[Claim]]
    faults: Callable[[Row, Plan], Faults | None] = lambda labels, plan: None
    clusters: Sequence[str] = ("sim",)
    figures: Callable[[Rows], dict[str, Any]] = lambda rows: {"rows": rows}

    @property
    def demo(self) -> Demo:
        return Demo(self.name, self.summary, self.text or "", self.clusters, self.run, self.assemble)

    def run(self, conditions: Conditions) -> Shown:
        return self.shown(conditions, self.rows(conditions, self.parts))

    def shown(self, conditions: Conditions, rows: Rows) -> Shown:
        figures = {"cluster": conditions.cluster, **self.figures(rows)}
        return Shown([*self.show(rows)], msgspec.to_builtins(figures), [*self.claims(rows)])

    def rows(self, conditions: Conditions, parts: Sequence[Part]) -> Rows:
        """Raises `DemoError`."""
        rows = Rows()
        nodes = conditions.nodes(self.nodes)
        for number, part in enumerate(parts, 1):
            conditions.tell(f"{number} of {len(parts)}: {part.name} ...")
            settings = {"nodes": nodes, **self.settings, **part.settings}
            plan = conditions.plan(f"{self.name}/{part.name}", **settings)
            run = record(plan, self.assemble(plan, part.name))
            rows += [{**part.labels, **row} for row in self.measure(part.labels, run)]
        return rows

    def assemble(self, plan: Plan, name: str) -> Pieces:
        """Raises KeyError for another name than those of the parts."""
        _, labels, settings = {part.name: part for part in self.parts}[name]
        # `harness analyze` comes here with a recorded plan, and must not import the system that it names.
        system = {"system": Plan().system, **self.settings, **settings}["system"]
        cluster = catalog.CLUSTERS[plan.cluster].make(msgspec.structs.replace(plan, system=system))
        faults = self.faults(labels, plan) or catalog.faults_for(plan.fault_specs, plan.nodes, cluster)
        return Pieces(self.workload(labels, plan), faults, cluster)


def details_of(run: RunSummary, checker: type[Checker]) -> dict[str, Any]:
    """The `details` of its verdict."""
    return next(part.details for part in run.verdict.parts if part.checker == checker.name)


def holds(verdict: Verdict) -> bool | None:
    """None if it is undecided."""
    return {Status.VALID: True, Status.INVALID: False}.get(verdict.status)


def record(plan: Plan, pieces: Pieces) -> RunSummary:
    """Raises `DemoError` if the run failed or was interrupted."""
    plan.validate()
    _, _, part = plan.demo.partition("/")
    run_dir, notes = start_run_dir(plan, f"demo-{plan.demo}")
    summary = run_plan(plan, pieces, run_dir, notes=notes)
    if summary.interrupted_s is not None:
        raise DemoError(f"interrupted in {part}; the history until then is in {run_dir.path}")
    if summary.failures:
        raise DemoError(f"{part}: {summary.failures[0]}")
    return summary
