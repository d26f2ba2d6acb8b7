"""`harness shrink`: finds a small run that fails for the same reason as a recorded one."""

from __future__ import annotations

import argparse
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from stormcellar.duration import parse_seconds
from stormcellar.errors import Failed
from stormcellar.harness.api.handover import with_definition
from stormcellar.harness.commands.output import print_line
from stormcellar.harness.commands.replay import find_recorded
from stormcellar.harness.core.plan.plan import Plan, PlanError, replay_command
from stormcellar.harness.core.records.run_dir import RunDir, start_run_dir
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.server_case import read_rounds
from stormcellar.harness.search.shrink.smallest import (
    PAGE_FILE,
    TEST_FILE,
    Shrinking,
    shrink,
    size_of,
    with_fewest_moves,
)

EPILOG: Final = """The exit code is 0 if a small run was found. Its directory contains a report,
the schedule and a regression test for pytest. See docs/reference/shrinking.md.
"""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Remove faults, operations, clients and nodes from a failed run, as long as it\n"
        "still fails for the same reason."
    )
    parser.epilog = EPILOG
    add = parser.add_argument
    add("run", metavar="RUN|SEED", help="the run's directory, latest, or its seed")
    add(
        "--tries",
        type=int,
        default=5,
        metavar="K",
        help="how many chances each smaller run gets to fail (default: 5)",
    )
    add(
        "--time-limit",
        type=parse_seconds,
        default=120.0,
        metavar="TIME",
        help="how long to search (default: 2m)",
    )


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    before = find_recorded(args.run)
    if read_rounds(before.path).strikes:
        raise PlanError(f"a finding of the sweep is small already; repeat it: harness replay {before.path}")
    return with_definition(before, partial(_shrink, args, before))


def _shrink(args: argparse.Namespace, before: RunDir, definition: Definition) -> int:
    how = Shrinking(
        definition,
        args.tries,
        args.time_limit,
        _new_directory,
        lambda case: print_line(size_of(case)),
        plays_original=True,
    )
    began_s = time.monotonic()
    if fewest := with_fewest_moves(before, how):
        print_line(f"it fails with: {replay_command(fewest.read_plan())}")
        how = how._replace(limit_s=max(0.0, how.limit_s - (time.monotonic() - began_s)))
    summary = shrink(fewest or before, how)
    if summary is None and fewest:
        print_line(
            f"no run with fewer operations has failed in the time left; see report.html in {fewest.path}"
        )
        return 0
    if summary is None:
        raise Failed(f"{before.path} did not fail again for the same reason: raise --tries or --time-limit")
    path = summary.run_dir
    print_line(f"\n{(path / PAGE_FILE).read_text(encoding='utf-8')}")
    if summary.plan.is_test:
        print_line(f"see report.html and {PAGE_FILE} in {path}; a test repeats it with plan={str(path)!r}")
    else:
        print_line(f"see report.html, {PAGE_FILE} and {TEST_FILE} in {path}")
    return 0


def _new_directory(plan: Plan) -> RunDir:
    return start_run_dir(plan, "shrunk")[0]
