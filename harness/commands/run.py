"""`harness run`: runs a workload under faults, and reports the verdict."""

from __future__ import annotations

import argparse
import dataclasses
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.api.handover import with_definition
from stormcellar.harness.commands import kubernetes_options, maelstrom_options
from stormcellar.harness.commands.output import print_line, report_run
from stormcellar.harness.commands.round_progress import RoundProgress
from stormcellar.harness.commands.run_options import add_settings as add_settings
from stormcellar.harness.commands.run_options import add_to as add_to
from stormcellar.harness.core.plan import plan as plans
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.records.atomic_write import ArtifactsError
from stormcellar.harness.core.records.run_dir import RunDir, start_run_dir
from stormcellar.harness.core.runner.observer import SILENT
from stormcellar.harness.one_run.analysis.live_anomaly import is_followed
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.assembly.kubernetes import is_asked_for, with_pods
from stormcellar.harness.one_run.assembly.plan_defaults import complete, notes_on_defaults, spelled_out
from stormcellar.harness.one_run.kept_failure import notes_on_repetition
from stormcellar.harness.one_run.long_run.division import Division, divide
from stormcellar.harness.one_run.long_run.play import run_in_rounds
from stormcellar.harness.one_run.repetition import repeated
from stormcellar.harness.one_run.report.holds import holds_in_words, last_holds
from stormcellar.harness.one_run.report.live import Live
from stormcellar.harness.one_run.run_plan import prepare, run_plan
from stormcellar.old_names import keep_attributes
from stormcellar.terminal import Console

keep_attributes(__name__)


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    if is_asked_for(given_settings(args), kubernetes_options.given_options(args)):
        return _run_on_pods(args, words)
    if args.url is not None:
        raise PlanError("--url is only for --cluster kubernetes, or for harness drill")
    if args.plan and args.plan.is_test:
        path = Path(args.plan.path)
        recorded = RunDir(path if path.is_dir() else path.parent)
        return with_definition(recorded, partial(_run, args, words, recorded.read_plan()))
    return _run(args, words, None, NAMES_ONLY)


def _run_on_pods(args: argparse.Namespace, words: Sequence[str]) -> int:
    from stormcellar.harness.commands.drills import url_option  # few runs need it

    url, options = url_option.read_url(args), kubernetes_options.given_options(args)
    shown = kubernetes_options.without_place(url_option.without_url_secrets(words, url), args)
    if args.plan and args.plan.is_test:
        raise PlanError(f"--plan: a test has made {args.plan.path}, so repeat it with pytest")
    with (
        with_pods(given_settings(args), options, chooses_faults=True) as on_pods,
        url_option.with_url(on_pods, url) as given,
    ):
        return _run(args, shown, None, NAMES_ONLY, given)


def _run(
    args: argparse.Namespace,
    words: Sequence[str],
    of_test: Plan | None,
    definition: Definition,
    given: Mapping[str, Any] | None = None,
) -> int:
    """`of_test` is the recorded plan, if a test has made it. `given` replaces the settings of `args`."""
    try:
        plan = complete(given or given_settings(args), ("harness", *words), definition)
        if of_test is not None:
            plan = replace(plan, test=of_test.test, call=of_test.call)
        pieces = prepare(plan, definition)
        if args.check_determinism and plan.cluster not in plans.SIMULATED:
            raise PlanError(f"--check-determinism is only for --cluster sim, and this is {plan.cluster}")
    except PlanError as error:
        raise (args.plan.blamed(error, vars(args)) if args.plan else error) from None
    run_dir, notes = start_run_dir(plan, plan.workload.rpartition(":")[2].lower())
    notes += notes_on_defaults(plan, given_settings(args), definition)
    quiet, division = args.quiet or args.json, divide(plan, pieces.workload)
    if isinstance(division, Division):
        summary = run_in_rounds(division, pieces, definition, run_dir, RoundProgress(run_dir, quiet), notes)
    else:
        if division.note:
            notes.append(division.note)
            if not quiet:
                print_line(division.note)
        is_watched = not (plan.stop_on_violation or plan.is_test) and is_followed(pieces.workload, plan)
        live = SILENT if quiet else Live(Console(), plan, pieces.requested, run_dir if is_watched else None)
        summary = run_plan(plan, pieces, run_dir, live, notes)
    if args.plan:
        on_repetition = notes_on_repetition(Path(args.plan.path), run_dir, summary.verdict)
        summary = dataclasses.replace(summary, notes=[*summary.notes, *on_repetition])
    if summary.status == "invalid" and summary.servers is not None and _is_of_real_servers(plan):
        summary = _with_finding(summary, run_dir, definition)
    elif summary.status == "invalid" and summary.decisive_round is not None:
        summary = _with_finding_of_round(
            summary, RunDir(run_dir.path / summary.decisive_round.folder), definition
        )
    return report_run(repeated(summary, run_dir) if args.check_determinism else summary, args)


def _is_of_real_servers(plan: Plan) -> bool:
    """Whether a finding's script could repeat the run, which it must not do to somebody's pods."""
    return plan.cluster not in (*plans.SIMULATED, plans.KUBERNETES) and not plan.is_test


def _with_finding(summary: RunSummary, run_dir: RunDir, definition: Definition) -> RunSummary:
    note = _write_finding(run_dir, summary.verdict, definition)
    holds = holds_in_words(last_holds(summary.verdict, summary.history))
    return dataclasses.replace(summary, notes=[*summary.notes, *holds, note])


def _with_finding_of_round(summary: RunSummary, failed: RunDir, definition: Definition) -> RunSummary:
    if not failed.servers.is_file() or (verdict := failed.read_verdict()) is None:
        return summary
    return dataclasses.replace(summary, notes=[*summary.notes, _write_finding(failed, verdict, definition)])


def _write_finding(run_dir: RunDir, verdict: Verdict, definition: Definition) -> str:
    """Writes the folder of a finding, and returns a note. The verdict stands even if that fails."""
    from stormcellar.harness.servers.reproducer.folder import folder_of_run  # a slow import

    try:
        return f"a bug report and its script are in {folder_of_run(run_dir, verdict, definition)}"
    except ArtifactsError as error:
        return str(error)


def plan_of(args: argparse.Namespace, words: Sequence[str], definition: Definition = NAMES_ONLY) -> Plan:
    """The plan for the given options and the plan file, with a random seed unless one of them has it."""
    return complete(given_settings(args), ("harness", *words), definition)


def given_settings(args: argparse.Namespace) -> dict[str, Any]:
    """The settings of the command line and of the plan file, by the field of `Plan`."""
    given = dict(args.plan.settings) if args.plan else {}
    options = {name: value for name, value in vars(args).items() if name in plans.SETTINGS}
    options |= maelstrom_options.translated(args, given.keys() | options.keys())
    for name in options.keys() & {"profile", "share"}:
        options[name] = tuple(options[name])
    for name in options.keys() & {"set", "world"}:
        options[name] = plans.last_of_each([*given.get(name, ()), *options[name]])
    if "situation" in options and given.get("situation"):  # the file's faults are those of its own situation
        given.pop("faults", None)
    if args.arguments:
        if "bin" not in options:
            raise PlanError(f"unrecognized arguments: {' '.join(args.arguments)} (see harness run --help)")
        options["bin"] += tuple(args.arguments)
    return spelled_out(given | options)
