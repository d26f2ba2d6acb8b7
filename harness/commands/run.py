"""`harness run`: runs a workload under faults, and reports the verdict."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.harness import catalog
from stormcellar.harness import plan as plans
from stormcellar.harness.analysis.live_anomaly import is_followed
from stormcellar.harness.api.handover import with_definition
from stormcellar.harness.commands.exit_codes import CODES
from stormcellar.harness.commands.output import report_run
from stormcellar.harness.definition import NAMES_ONLY, Definition
from stormcellar.harness.plan import Plan, PlanError
from stormcellar.harness.plan_defaults import complete
from stormcellar.harness.plan_file import read_plan_file
from stormcellar.harness.repetition import repeated
from stormcellar.harness.report import ci
from stormcellar.harness.report.live import Live
from stormcellar.harness.run_dir import RunDir, start_run_dir
from stormcellar.harness.run_plan import prepare, run_plan
from stormcellar.harness.runner.observer import SILENT
from stormcellar.terminal import Console

EXAMPLES: Final = """examples:
  harness run                                  five simulated nodes, four faults
  harness run --seed 7                         the same run, byte for byte
  harness run --level one --faults partition   availability for consistency: exit 1
  harness run --cluster local --time-limit 30s real processes, sockets and disks
  harness run --cluster netns --time-limit 2m  network namespaces, by SSH (root)
  harness run --cluster vagrant                virtual machines (root)
  harness run --cluster ssh --nodes-file hosts any hosts with SSH and sudo
  harness run --compose compose.yaml --nodes db-1,db-2,db-3 --system etcd
  harness run --system etcd                    a real database: harness list systems
  harness run --cluster sim --system shop:Shop your service in Python, simulated
  harness run --faults partition:one-way,kill:majority --fault-interval 5s
  harness run --faults packets:loss=0.3@n1,clock:one=+5000   see harness list
  harness run --nodes 3 --concurrency 30 --rate 1000 --faults none
  harness run --cluster local --junit out.xml  for CI, too: docs/ci.md
  harness run --traces                         what every node did: docs/traces.md
  harness run --plan nightly.toml --seed 7     options in a file: docs/workloads.md
  harness run --plan runs/latest               the last run again

TIME is a number of seconds, or such as 500ms, 30s, 2m or 1h30m.

On cluster sim a seed fixes the whole history. On the others it fixes the
operations and the faults, not how the nodes interleave. ctrl-C undoes all
faults, stops the nodes, and checks the history recorded until then; a second
one ends everything at once.

"""


class _OrOwn(dict[str, Any]):
    """The names of workloads, which also allow MODULE:CLASS."""

    def __contains__(self, name: object) -> bool:
        return ":" in str(name) or super().__contains__(name)


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = "Run a workload on a cluster under faults, and check its history; see runs/."
    parser.epilog = EXAMPLES + CODES
    add_settings(parser)
    parser.add_argument("--json", action="store_true", help="print only the results, as one JSON object")
    parser.add_argument(
        "--check-determinism",
        action="store_true",
        help="on cluster sim, run it again in another process, and compare the histories",
    )
    parser.add_argument("--quiet", action="store_true", help="print only the report, no progress")
    ci.add_flags(parser)


def add_settings(parser: argparse.ArgumentParser) -> None:
    """Adds the options that `given_settings` reads."""
    choices = {"workload": _OrOwn(catalog.WORKLOADS), "cluster": catalog.CLUSTERS}
    for name, setting in plans.SETTINGS.items():
        setting.add_to(parser, name, getattr(Plan(), name), choices.get(name))
    parser.add_argument(
        "--plan",
        type=read_plan_file,
        metavar="FILE",
        help="options in TOML, or a recorded run; those of the command line win",
    )
    parser.add_argument("arguments", nargs="*", help="after --: arguments of the program --bin")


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
    follow = (
        run_dir
        if not (plan.stop_on_violation or plan.is_test) and is_followed(pieces.workload, plan)
        else None
    )
    quiet = args.quiet or args.json
    live = SILENT if quiet else Live(Console(), plan, pieces.requested, follow)
    summary = run_plan(plan, pieces, run_dir, live, notes)
    return report_run(repeated(summary, run_dir) if args.check_determinism else summary, args)


def plan_of(args: argparse.Namespace, words: Sequence[str], definition: Definition = NAMES_ONLY) -> Plan:
    """The plan for the given options and the plan file, with a random seed unless one of them has it."""
    return complete(given_settings(args), ("harness", *words), definition)


def given_settings(args: argparse.Namespace) -> dict[str, Any]:
    """The settings of the command line and of the plan file, by the field of `Plan`."""
    given = dict(args.plan.settings) if args.plan else {}
    options = {name: value for name, value in vars(args).items() if name in plans.SETTINGS}
    for name in options.keys() & {"profile", "share"}:
        options[name] = tuple(options[name])
    for name in options.keys() & {"set", "world"}:
        options[name] = plans.last_of_each([*given.get(name, ()), *options[name]])
    if args.arguments:
        if "bin" not in options:
            raise PlanError(f"unrecognized arguments: {' '.join(args.arguments)} (see harness run --help)")
        options["bin"] += tuple(args.arguments)
    return given | options
