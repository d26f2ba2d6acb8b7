"""`harness shrink`: finds a small run that fails for the same reason as a recorded one."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.formats.jsonl import encode_line
from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.verdict import Status
from stormcellar.duration import parse_seconds
from stormcellar.errors import Failed
from stormcellar.harness import catalog
from stormcellar.harness.atomic_write import write_atomically
from stormcellar.harness.commands.output import print_line
from stormcellar.harness.commands.replay import find_recorded, read_repeatable
from stormcellar.harness.generators.recorded import read_invocations
from stormcellar.harness.plan import SIMULATED, PlanError
from stormcellar.harness.report.messages import Window, account, messages
from stormcellar.harness.run_dir import start_run_dir
from stormcellar.harness.run_plan import run_plan
from stormcellar.harness.shrink.edits import Case
from stormcellar.harness.shrink.pytest_file import pytest_file
from stormcellar.harness.shrink.search import Search, counterexample_of, is_same
from stormcellar.harness.trial import violation

EPILOG: Final = """The exit code is 0 if a small run was found. Its directory has the page, the
schedule and a test for pytest: docs/shrinking.md
"""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = "Find fewer faults, operations, clients and nodes that fail for the same reason."
    parser.epilog = EPILOG
    add = parser.add_argument
    add("run", metavar="RUN|SEED", help="the run's directory, latest, or its seed")
    add("--tries", type=int, default=5, metavar="K", help="runs of each smaller version (default: 5)")
    add("--time-limit", type=parse_seconds, default=120.0, metavar="TIME", help="(default: 2m)")


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    before = find_recorded(args.run)
    verdict = before.read_verdict()
    if verdict is None or verdict.status is not Status.INVALID:
        raise PlanError(f"{before.path} has no violation to shrink")
    plan = replace(read_repeatable(before), traces=False, stop_on_violation=False)
    case = Case(plan, read_invocations(before.history, plan.concurrency))
    cause, found = violation(verdict), counterexample_of(verdict)
    search = Search(cause, args.tries, args.time_limit, _progress)
    smallest = search.smallest(case, found.steps if found else ())
    if smallest is None or not any(_is_written(smallest, cause, args.tries) for _ in range(args.tries)):
        raise Failed(f"{before.path} did not fail again for the same reason: raise --tries or --time-limit")
    return 0


def _progress(case: Case) -> None:
    faults = sum(op.process == NEMESIS for op in case.operations)
    operations = f"{len(case.operations) - faults} operations of {case.plan.concurrency} clients"
    print_line(f"{operations}, {faults} faults and healings, {len(case.plan.nodes)} nodes")


def _is_written(case: Case, cause: str, tries: int) -> bool:
    """Repeats the run in a directory of its own, and writes the account and the test there if it fails."""
    run_dir, notes = start_run_dir(case.plan, "shrunk")
    path, schedule = run_dir.path, b"".join(map(encode_line, case.operations))
    write_atomically(path / "schedule.jsonl", schedule)
    plan = replace(case.plan, traces=True, schedule=str(path / "schedule.jsonl"))
    run_dir.write_plan(plan)
    pieces = catalog.assemble(plan)
    summary = run_plan(plan, pieces, run_dir, notes=notes)
    if not is_same(cause, violation(summary.verdict)):
        return False
    window = Window(0, max(op.time for op in summary.history))
    sent = messages(summary, window, pieces.workload.keys)
    text = account(counterexample_of(summary.verdict), sent)
    repeats = 1 if plan.cluster in SIMULATED else tries
    test = pytest_file(case.plan, schedule.decode(), cause.partition(":")[0], summary.reason, repeats)
    write_atomically(path / "reproduction.txt", f"{text}\n".encode())
    write_atomically(path / "test_reproduction.py", test.encode())
    print_line(f"\n{text}\n\nsee report.html, reproduction.txt and test_reproduction.py in {path}")
    return True
