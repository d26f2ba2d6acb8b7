"""`harness analyze`: analyzes a recorded run again."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from hashlib import sha256

import msgspec

from stormcellar.checkers.formats.jsonl import upgraded
from stormcellar.checkers.history import INTERIM, Op
from stormcellar.harness.api.handover import with_definition
from stormcellar.harness.commands.output import add_report_flags, report_run
from stormcellar.harness.core.interfaces.stored_data import DataReport
from stormcellar.harness.core.plan import plan as plans
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.records.rounds import has_rounds
from stormcellar.harness.core.records.run_dir import ROOT, RunDir, find_run_dir, read_lines
from stormcellar.harness.core.runner.processors import Shortage
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.core.runner.stalls import Stall
from stormcellar.harness.definitions.journey.checker import with_recorded_finding
from stormcellar.harness.one_run.analysis import performance
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.memory_need import read_if_it_fits
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.long_run.reanalysis import reanalyze
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.server_case import read_rounds
from stormcellar.harness.servers.executors.single_node.analysis import analyze_single_node


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Check a recorded run again and rewrite its report. This also works if the run was killed."
    )
    parser.add_argument("run", metavar="RUN", help="the run's directory, or latest")
    plans.SETTINGS["expect"].add_to(parser, "expect", plans.Plan().expect)
    add_report_flags(parser)


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    """Replaces the results and the report; a run that was killed has none yet."""
    run_dir = find_run_dir(ROOT, args.run)
    plan = run_dir.read_plan()
    if plan.is_test and not plan.test:
        raise PlanError(
            f"{run_dir.path} is the run of a test, which defines the checkers: repeat it with "
            f"{plans.replay_command(plan)}, or check the history: harness check {run_dir.history} --model X"
        )
    again = partial(_analyze, args, run_dir, plan)
    return with_definition(run_dir, again) if plan.objects else again(NAMES_ONLY)


def _analyze(args: argparse.Namespace, run_dir: RunDir, plan: plans.Plan, definition: Definition) -> int:
    plan = msgspec.structs.replace(plan, expect=getattr(args, "expect", plan.expect))
    if has_rounds(run_dir):
        summary = reanalyze(run_dir, plan, partial(_analyze_round, plan.expect))
    elif read_rounds(run_dir.path).is_for_single_node:
        summary = analyze_single_node(run_dir, plan)
    else:
        summary = _analyze_run(run_dir, plan, definition)
    unwritten = save(summary)
    if unwritten:
        summary = replace(summary, notes=[*summary.notes, unwritten])
    return report_run(summary, args)


def _analyze_round(expect: str, folder: RunDir) -> RunSummary:
    summary = _analyze_run(folder, msgspec.structs.replace(folder.read_plan(), expect=expect), NAMES_ONLY)
    unwritten = save(summary)
    return replace(summary, notes=[*summary.notes, unwritten]) if unwritten else summary


def _analyze_run(run_dir: RunDir, plan: plans.Plan, definition: Definition) -> RunSummary:
    if plan.demo:
        from stormcellar.harness.commands.demos import catalog as demos  # they bring the store with them

        workload, requested = demos.asked_for(plan)
    else:
        workload, requested = catalog.asked_for(plan, definition)
    notes: list[str] = []
    history = read_if_it_fits(run_dir.history, notes.append)
    span_s = performance.duration_s(history)
    recorded = run_dir.read_results(RecordedRun)
    if recorded is None:
        # A situation is played to its end, however short the time limit is.
        was_playing = bool(plan.situation) and all(op.final in (False, INTERIM) for op in history)
        recorded = RecordedRun(interrupted_s=span_s if was_playing or span_s < plan.time_limit_s else None)
    recorded.history = with_recorded_finding(history, run_dir.read_verdict(), notes)
    recorded.typed_notes = run_dir.read_notes()
    recorded.digest = sha256(run_dir.history.read_bytes()).hexdigest()
    recorded.quiet = list(map(upgraded, read_lines(run_dir.quiet, Op)))
    recorded.stored_data = read_lines(run_dir.stored_data, DataReport)  # type: ignore[arg-type]
    recorded.stalls = read_lines(run_dir.stalls, Stall)
    recorded.shortages = read_lines(run_dir.shortages, Shortage)
    return analyze(plan, workload, requested, recorded, run_dir, notes)
