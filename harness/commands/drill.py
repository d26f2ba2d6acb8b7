"""`harness drill`: plays the typical incidents as one ordinary run, and reports what each one cost."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import Final

from stormcellar.harness.commands.drill_options import add_to as add_to
from stormcellar.harness.commands.drill_options import given_settings
from stormcellar.harness.commands.drills.planning import plan_drill
from stormcellar.harness.commands.drills.progress import DrillProgress
from stormcellar.harness.commands.output import print_line, report_run
from stormcellar.harness.core.records.drill import write_drill
from stormcellar.harness.core.records.run_dir import start_run_dir
from stormcellar.harness.core.runner.observer import SILENT
from stormcellar.harness.one_run.assembly.plan_defaults import spelled_out
from stormcellar.harness.one_run.run_plan import prepare, run_plan
from stormcellar.terminal import Console

FOLDER: Final = "drill"


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    given = spelled_out(given_settings(args))
    is_quiet = args.quiet or args.json

    def announce_survey() -> None:
        if not is_quiet:
            print_line("starting the system once, to see which incidents can be played ...")

    plan, drill = plan_drill(given, args.incidents, ("harness", *words), announce_survey)
    pieces = prepare(plan)
    run_dir, notes = start_run_dir(plan, FOLDER)
    write_drill(run_dir, drill)
    progress = SILENT if is_quiet else DrillProgress(Console(), plan, pieces.requested, drill)
    return report_run(run_plan(plan, pieces, run_dir, progress, notes), args)
