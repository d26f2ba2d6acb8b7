"""`harness shrink`: finds a small run that fails for the same reason as a recorded one."""

from __future__ import annotations

import argparse
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final

from stormcellar.duration import parse_seconds
from stormcellar.errors import Failed
from stormcellar.harness.api.handover import with_definition
from stormcellar.harness.commands.output import print_line
from stormcellar.harness.commands.replay import find_recorded
from stormcellar.harness.core.plan.plan import Plan, replay_command
from stormcellar.harness.core.records.run_dir import ROOT, RunDir, create_run_dir, point_latest, start_run_dir
from stormcellar.harness.core.runner.signals import StopRequest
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
from stormcellar.harness.servers.jobs.shrinking import CaseShrinker
from stormcellar.harness.servers.reproducer.description import copy_description, described_in
from stormcellar.harness.servers.reproducer.location import REGRESSION_TEST
from stormcellar.harness.servers.reproducer.regression_test import of_run, write_kept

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
        help="how long to search; in the simulator, this is processor time (default: 2m)",
    )


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    before = find_recorded(args.run)
    with described_in(before.path):
        return with_definition(before, partial(_shrink, args, before))


def _shrink(args: argparse.Namespace, before: RunDir, definition: Definition) -> int:
    case = read_rounds(before.path)
    if case.is_for_single_node:
        has_shrunk = _shrink_case(args, before, definition)
    else:
        has_shrunk = _shrink_run(args, before, definition)
        if not (has_shrunk or case.is_plain):
            print_line("the round does not fail by itself, so it gets the same time with its earlier rounds")
            has_shrunk = _shrink_case(args, before, definition)
    if not has_shrunk:
        raise Failed(f"{before.path} did not fail again for the same reason: raise --tries or --time-limit")
    return 0


def _shrink_case(args: argparse.Namespace, before: RunDir, definition: Definition) -> bool:
    """An executor replaces its whole directory, so that lies within a private one."""
    private = create_run_dir(ROOT, "shrunk", datetime.now(UTC))
    private.nodes.rmdir()
    smallest = RunDir(private.path / "smallest")
    shrinker = CaseShrinker(before.path, args.time_limit, definition, smallest.path, args.tries)
    with StopRequest(abandons=True):
        if not shrinker.repeats():
            return False
        print_line(f"it fails with {shrinker.shrink()}")
    copy_description(smallest.read_plan(), smallest.path)
    write_kept(smallest.path / REGRESSION_TEST, of_run(smallest))
    point_latest(ROOT, smallest)
    print_line(f"see report.html and {REGRESSION_TEST} in {smallest.path}")
    return True


def _shrink_run(args: argparse.Namespace, before: RunDir, definition: Definition) -> bool:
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
        return True
    if summary is None:
        return False
    path = summary.run_dir
    print_line(f"\n{(path / PAGE_FILE).read_text(encoding='utf-8')}")
    if summary.plan.is_test:
        print_line(f"see report.html and {PAGE_FILE} in {path}; a test repeats it with plan={str(path)!r}")
    else:
        print_line(f"see report.html, {PAGE_FILE} and {TEST_FILE} in {path}")
    return True


def _new_directory(plan: Plan) -> RunDir:
    return start_run_dir(plan, "shrunk")[0]
