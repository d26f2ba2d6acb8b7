"""`harness run`: runs a workload under faults, and reports the verdict."""

from __future__ import annotations

import argparse
import dataclasses
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.harness.api.handover import with_definition
from stormcellar.harness.commands import maelstrom_options
from stormcellar.harness.commands.exit_codes import CODES
from stormcellar.harness.commands.output import add_report_flags, report_run
from stormcellar.harness.core.plan import plan as plans
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.plan.plan_file import read_plan_file
from stormcellar.harness.core.records.atomic_write import ArtifactsError
from stormcellar.harness.core.records.run_dir import RunDir, start_run_dir
from stormcellar.harness.core.runner.observer import SILENT
from stormcellar.harness.one_run.analysis.live_anomaly import is_followed
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.assembly.plan_defaults import complete, notes_on_defaults, spelled_out
from stormcellar.harness.one_run.kept_failure import notes_on_repetition
from stormcellar.harness.one_run.repetition import repeated
from stormcellar.harness.one_run.report.live import Live
from stormcellar.harness.one_run.run_plan import prepare, run_plan
from stormcellar.terminal import Console

EXAMPLES: Final = """examples:
  harness run                                  five simulated nodes, four faults
  harness run --seed 7                         a run that you can repeat exactly
  harness run --level one --faults partition   find stale reads: exits with 1
  harness run --cluster local --time-limit 30s real processes, sockets and disks
  harness run --cluster netns --time-limit 2m  network namespaces (needs root)
  harness run --cluster vagrant                virtual machines (needs root)
  harness run --cluster ssh --nodes-file hosts any hosts with SSH and sudo
  harness run --compose compose.yaml --nodes db-1,db-2,db-3 --system etcd
  harness run --system etcd                    a real database
  harness run --system registers:Registers     your own, described in registers.py
  harness run --faults partition:one-way,kill:majority --fault-interval 5s
  harness run --situation 'kill:other during pause:one'
  harness run --faults packets:loss=0.3@n1,clock:one=+5000
  harness run --nodes 3 --concurrency 30 --rate 1000 --faults none
  harness run --cluster local --junit out.xml  write a report for CI
  harness run --traces                         record what every node did
  harness run --plan nightly.toml --seed 7     read the options from a file
  harness run --plan runs/latest               repeat the last run

TIME is a number of seconds, or a duration such as 500ms, 30s, 2m or 1h30m.

In the simulator, the seed determines the whole history. On other clusters it
determines the operations and the faults, but not how the nodes interleave.

Press Ctrl-C to undo all faults, stop the nodes, and check the history so far.
Press it again to quit at once.

"""
USAGE: Final = "%(prog)s [options] [-- ARGUMENT ...]"
GROUPS: Final = {
    "what to test": "system set workload level expect cluster nodes replication time_limit_s seed",
    "faults": "faults situation fault_interval_s max_skew_s repair world",
    "clients": "concurrency rate op_timeout_s behaviours value_size preload_keys clients schedule round",
    "checks": "recovery_limit_s min_ok allow_errors forbid_errors analysis_limit_s stop_on_violation traces",
    "containers": "compose services profile project share skip_override",
    "hosts": "nodes_file lab heal_after_s",
    "Maelstrom programs": "bin quiet_time_s availability",
}
"""The headings of `--help` with their settings, the most common first."""


class _OrOwn(dict[str, Any]):
    """The names of workloads, which also allow MODULE:CLASS."""

    def __contains__(self, name: object) -> bool:
        return ":" in str(name) or super().__contains__(name)


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.usage = USAGE
    parser.description = (
        "Run clients against a cluster while injecting faults, then check the recorded\n"
        "history. The history, the logs and an HTML report are written to runs/."
    )
    parser.epilog = EXAMPLES + CODES
    add_settings(parser)
    output = parser.add_argument_group("output")
    output.add_argument("--quiet", action="store_true", help="print only the report, without progress")
    add_report_flags(output)
    output.add_argument(
        "--check-determinism",
        action="store_true",
        help="repeat a simulated run in another process, and compare the two histories",
    )


def add_settings(parser: argparse.ArgumentParser) -> None:
    """Adds the options that `given_settings` reads."""
    choices = {"workload": _OrOwn(catalog.WORKLOADS), "cluster": catalog.CLUSTERS}
    parser.add_argument(
        "--plan",
        type=read_plan_file,
        metavar="FILE",
        help="read options from a TOML file or a recorded run; the command line overrides them",
    )
    places: dict[str, argparse._ActionsContainer] = {}
    for heading, names in GROUPS.items():
        places |= dict.fromkeys(names.split(), parser.add_argument_group(heading))
    places |= {name: parser for name in plans.SETTINGS if name not in places}
    for name, place in places.items():
        plans.SETTINGS[name].add_to(place, name, getattr(Plan(), name), choices.get(name))
    maelstrom_options.add_to(places["bin"])
    places["bin"].add_argument(
        "arguments", nargs="*", metavar="ARGUMENT", help="the arguments of that program"
    )


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    if args.plan and args.plan.is_test:
        path = Path(args.plan.path)
        recorded = RunDir(path if path.is_dir() else path.parent)
        return with_definition(recorded, partial(_run, args, words, recorded.read_plan()))
    return _run(args, words, None, NAMES_ONLY)


def _run(args: argparse.Namespace, words: Sequence[str], of_test: Plan | None, definition: Definition) -> int:
    """`of_test` is the recorded plan, if a test has made it."""
    try:
        plan = plan_of(args, words, definition)
        if of_test is not None:
            plan = replace(plan, test=of_test.test, call=of_test.call)
        pieces = prepare(plan, definition)
        if args.check_determinism and plan.cluster not in plans.SIMULATED:
            raise PlanError(f"--check-determinism is only for --cluster sim, and this is {plan.cluster}")
    except PlanError as error:
        raise (args.plan.blamed(error, vars(args)) if args.plan else error) from None
    run_dir, notes = start_run_dir(plan, plan.workload.rpartition(":")[2].lower())
    notes += notes_on_defaults(plan, given_settings(args), definition)
    follow = (
        run_dir
        if not (plan.stop_on_violation or plan.is_test) and is_followed(pieces.workload, plan)
        else None
    )
    quiet = args.quiet or args.json
    live = SILENT if quiet else Live(Console(), plan, pieces.requested, follow)
    summary = run_plan(plan, pieces, run_dir, live, notes)
    if args.plan:
        on_repetition = notes_on_repetition(Path(args.plan.path), run_dir, summary.verdict)
        summary = dataclasses.replace(summary, notes=[*summary.notes, *on_repetition])
    if summary.status == "invalid" and summary.servers is not None and _is_of_real_servers(plan):
        summary = _with_finding(summary, run_dir, definition)
    return report_run(repeated(summary, run_dir) if args.check_determinism else summary, args)


def _is_of_real_servers(plan: Plan) -> bool:
    return plan.cluster not in plans.SIMULATED and not plan.is_test


def _with_finding(summary: RunSummary, run_dir: RunDir, definition: Definition) -> RunSummary:
    """Writes the folder of a finding. The verdict stands even if that fails."""
    from stormcellar.harness.servers.reproducer.folder import folder_of_run  # a slow import

    try:
        note = f"a bug report and its script are in {folder_of_run(run_dir, summary.verdict, definition)}"
    except ArtifactsError as error:
        note = str(error)
    return dataclasses.replace(summary, notes=[*summary.notes, note])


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
