"""`harness drill`: plays the typical incidents as one ordinary run, and reports what each one cost."""

from __future__ import annotations

import argparse
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from stormcellar.escape import one_line
from stormcellar.harness.commands import kubernetes_options
from stormcellar.harness.commands.drill_options import add_to as add_to
from stormcellar.harness.commands.drill_options import given_settings
from stormcellar.harness.commands.drills import consent
from stormcellar.harness.commands.drills.planning import Circumstances, plan_drill
from stormcellar.harness.commands.drills.progress import DrillProgress
from stormcellar.harness.commands.drills.url_option import read_url, with_url, without_url_secrets
from stormcellar.harness.commands.output import print_json, print_line, report_run
from stormcellar.harness.core.interfaces.cluster import Cluster, ClusterError, NeedsConsent
from stormcellar.harness.core.plan.plan import KUBERNETES, Plan, PlanError
from stormcellar.harness.core.records.drill import Drill, write_drill
from stormcellar.harness.core.records.run_dir import start_run_dir
from stormcellar.harness.core.runner.observer import SILENT
from stormcellar.harness.one_run.assembly.kubernetes import with_pods
from stormcellar.harness.one_run.assembly.plan_defaults import spelled_out
from stormcellar.harness.one_run.run_plan import prepare, run_plan
from stormcellar.systems.urls.database import UrlDatabase
from stormcellar.terminal import Console

FOLDER: Final = "drill"


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    url = read_url(args)
    shown = consent.without_consent(without_url_secrets(words, url))
    argv = ("harness", *kubernetes_options.without_place(shown, args))
    with (
        with_pods(given_settings(args), kubernetes_options.given_options(args)) as placed,
        with_url(placed, url) as given,
    ):
        return _drill(args, spelled_out(given), argv)


def _drill(args: argparse.Namespace, given: Mapping[str, Any], argv: tuple[str, ...]) -> int:
    is_quiet = args.quiet or args.json
    disrupts_others = bool(given.get("units") or (args.url and given.get("project") == "running"))
    _check_options(args, given, disrupts_others)

    def announce_survey() -> None:
        if not is_quiet:
            print_line("starting the system once, to see which incidents can be played ...")

    planned = partial(plan_drill, given, args.incidents, argv, announce_survey, not disrupts_others)
    plan, drill = planned()
    if args.confirm is not None or (disrupts_others and not args.dry_run):
        consent.check_confirmation(args.confirm, plan.nodes)
    findings: list[str] = []
    if disrupts_others or args.dry_run or (args.url and plan.cluster == KUBERNETES):
        findings, circumstances = _examine(plan)
        plan, drill = planned(circumstances)
    pieces = prepare(plan)
    if args.dry_run:
        return _dry_run(args, plan, drill, pieces.cluster, findings)
    if disrupts_others:
        lines = [*findings, *_warning(plan, drill, pieces.cluster)]
        names = consent.obtain_consent(args.confirm, plan.nodes, lines)
        if isinstance(pieces.cluster, NeedsConsent):
            pieces.cluster.consent(names)
    database = getattr(pieces.cluster, "database", None)
    if isinstance(database, UrlDatabase) and (disrupts_others or plan.cluster == KUBERNETES) and not is_quiet:
        written = f"{database.writes_to} {database.full_name}"
        print_line(f"writing to {written}, which stays if the drill is killed, or after a second Ctrl-C")
    run_dir, notes = start_run_dir(plan, FOLDER)
    write_drill(run_dir, drill)
    progress = SILENT if is_quiet else DrillProgress(Console(), plan, pieces.requested, drill)
    return report_run(run_plan(plan, pieces, run_dir, progress, notes), args)


def _check_options(args: argparse.Namespace, given: Mapping[str, Any], disrupts_others: bool) -> None:
    if args.confirm is not None and not disrupts_others:
        raise PlanError("--confirm is only for --units, or for --url with a running project; leave it out")
    if args.dry_run and not (disrupts_others or given.get("cluster") == KUBERNETES):
        raise PlanError(
            "--dry-run is only for a cluster that already runs: with --units, on Kubernetes, or with --url "
            "and --compose; leave it out, because any drill still makes its checks before the first fault"
        )
    if args.dry_run and (args.verbose or args.quiet or args.junit or args.github):
        raise PlanError("--dry-run has no progress and no results; leave out the options for those")


def _dry_run(
    args: argparse.Namespace, plan: Plan, drill: Drill, cluster: Cluster, findings: list[str]
) -> int:
    if args.json:
        print_json({"hosts": plan.nodes, "checks": findings, "drill": msgspec.to_builtins(drill)})
    else:
        lines = [*findings, *_warning(plan, drill, cluster), "This was a dry run, so nothing was changed."]
        if not plan.units:
            own = "container" if plan.compose else "pods"
            lines.append(f"It has only started and removed its own {own}.")
        print_line("\n".join(lines))
    return 0


def _examine(plan: Plan) -> tuple[list[str], Circumstances]:
    """A line for each check that has passed, and what the drill has to consider. Raises `ClusterError` if a
    check has failed, so that nobody is asked about a drill that would be refused anyway."""
    from stormcellar.harness.commands.drills.examination import UNITS, examine_existing  # it brings SSH

    rows, circumstances = examine_existing(prepare(plan).cluster, plan)
    if rows[-1].state == "missing":
        reason = "; ".join(filter(None, [rows[-1].detail, rows[-1].remedy]))
        raise ClusterError(f"nothing was changed: {reason}")
    rows = [row for row in rows if row.state == "ok"]
    lines = [f"{row.where} runs {row.detail}." if row.check == UNITS else f"{row.detail}." for row in rows]
    return [*map(one_line, lines)], circumstances


def _warning(plan: Plan, drill: Drill, cluster: Cluster) -> list[str]:
    database = getattr(cluster, "database", None)
    if isinstance(database, UrlDatabase):
        return consent.warning(
            plan, drill, f"{database.writes_to} {database.full_name}, which it removes at the end"
        )
    return consent.warning(plan, drill, "new keys, wherever your client stores them")
