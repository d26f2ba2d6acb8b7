"""Runs a plan and analyzes the history: for `harness run`, the demos and `stormcellar.run`."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from stormcellar.checkers.notes import Remark
from stormcellar.harness.core.interfaces.cluster import Cluster, Confirming, ReportsSteps
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.observer import CHECKING, SILENT, Observer
from stormcellar.harness.core.runner.run import Pieces, execute
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.memory_need import check_room, with_memory_guard
from stormcellar.harness.one_run.analysis.promises import check_expectation
from stormcellar.harness.one_run.analysis.stopping import with_watcher
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.long_run.division import divide
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.statements.node_steps import encoded

SHARED_START: Final = Remark(
    "shared start", "that run shared its start with other findings, so its times and random values differ"
)


def prepare(plan: Plan, definition: Definition = NAMES_ONLY) -> Pieces:
    """Assembles a run. Raises `PlanError` if its options do not fit together, or if this machine lacks
    programs of a `Database` that is to run on it."""
    pieces = catalog.assemble(plan, definition)
    check_expectation(plan, pieces.workload)
    divide(plan, pieces.workload)
    check_room(plan)
    if plan.promises and catalog.kind_of(plan).owns_nodes and plan.cluster not in ("ssh", "vagrant"):
        from stormcellar.harness.definitions.database import lookup, requirements  # few runs need them

        requirements.check_programs(plan.system, definition.system or lookup.find(plan.system).kind)
    return pieces


def run_plan(
    plan: Plan,
    pieces: Pieces,
    run_dir: RunDir,
    observer: Observer = SILENT,
    notes: Sequence[str] = (),
    shared_dir: RunDir | None = None,
) -> RunSummary:
    """Everything is kept in `run_dir`, which has the plan already. An error in writing the results is one of
    the summary's `failures`. Raises `RecorderError` if the history cannot be created.

    A cluster that serves several runs has its files in `shared_dir`, from where they are copied."""
    if isinstance(pieces.cluster, Confirming):
        pieces.cluster.confirm()
    with StopRequest(observer.restore_terminal) as stop, observer:
        pieces = with_memory_guard(plan, with_watcher(plan, pieces))
        recorded = execute(plan, pieces, shared_dir or run_dir, observer, stop)
        if shared_dir is not None:
            recorded.failures += filter(None, [_copy_records(shared_dir, run_dir)])
        observer.phase(CHECKING)
        notes = [*notes, *pieces.notes]
        summary = analyze(plan, pieces.workload, pieces.requested, recorded, run_dir, notes, observer)
    if shared_dir is not None:
        summary = replace(summary, typed_notes=[*summary.typed_notes, SHARED_START])
    unwritten = save_node_steps(pieces.cluster, run_dir) if summary.status == "invalid" else None
    unwritten = save(summary, recorded.recording) or unwritten
    return replace(summary, failures=[*summary.failures, unwritten]) if unwritten else summary


def _copy_records(source: RunDir, target: RunDir) -> str | None:
    """Leaves out the data of the nodes, which are still running. Returns an error message if that fails."""
    try:
        for folder, into in ((source.path, target.path), (source.nodes, target.nodes)):
            for file in filter(Path.is_file, folder.iterdir()):
                shutil.copy(file, into)
    except OSError as error:
        return f"{target.path} could not be written: {error.strerror or error}"
    return None


def save_node_steps(cluster: Cluster, run_dir: RunDir) -> str | None:
    """Returns an error message if that fails."""
    if not isinstance(cluster, ReportsSteps):
        return None
    recorded = cluster.recorded_steps()
    try:
        if recorded.steps:
            write_atomically(run_dir.messages, encoded(recorded.steps, recorded.start_ns))
    except ArtifactsError as error:
        return str(error)
    return None
