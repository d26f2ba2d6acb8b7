"""Shrinks a recorded run, and records the smallest run in a directory of its own."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.formats.jsonl import encode_line
from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.recovery import Recovery
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.analysis.summary import RunSummary
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.generators.recorded import read_invocations
from stormcellar.harness.one_run.run_plan import run_plan
from stormcellar.harness.one_run.trial import cause_of
from stormcellar.harness.planning.plan import SIMULATED, Plan, PlanError
from stormcellar.harness.planning.plan_file import SCHEDULE
from stormcellar.harness.records.atomic_write import write_atomically
from stormcellar.harness.records.run_dir import RunDir
from stormcellar.harness.report.messages import Window, account, messages
from stormcellar.harness.shrink.edits import Case
from stormcellar.harness.shrink.pytest_file import pytest_file
from stormcellar.harness.shrink.search import Shrinker, counterexample_of, processor_time_s
from stormcellar.harness.simulator.programs.warm_starts import warm_starts

TEST_FILE: Final = "test_reproduction.py"
PAGE_FILE: Final = "reproduction.txt"
STATEMENTS_FILE: Final = "statements.txt"
QUIET_RATE: Final = 10.0
"""The most operations a second after a schedule. A heavier load costs time, and might itself cause the
failure."""


class Shrinking(NamedTuple):
    """`tries` and `limit_s` are those of `Shrinker`. `new_directory` makes the directory for a plan."""

    definition: Definition
    tries: int
    limit_s: float
    new_directory: Callable[[Plan], RunDir]
    on_smaller: Callable[[Case], None] = lambda _: None


@warm_starts()
def shrink(run: RunDir, how: Shrinking) -> RunSummary | None:
    """Returns the smallest run that fails for the same reason, or None if the run did not fail again. Raises
    `PlanError` if it has no violation."""
    verdict = run.read_verdict()
    if verdict is None or (cause := verdict.cause) is None:
        raise PlanError(f"{run.path} has no violation to shrink")
    plan = replace(run.read_plan(), traces=False, stop_on_violation=False, schedule="")
    if cause.checker != Recovery.name:  # the quiet phase would only cost time
        plan = replace(plan, recovery_limit_s=0.0)
    elif plan.is_test:
        plan = replace(plan, rate=min(plan.rate, QUIET_RATE))
    operations = read_invocations(run.history, plan.concurrency)
    if not catalog.asked_for(plan, how.definition)[0].repeats_final:
        operations = [op for op in operations if not op.final]
    found = counterexample_of(verdict)
    clock = processor_time_s if plan.cluster in SIMULATED else time.monotonic  # so that load changes nothing
    search = Shrinker(cause, how.tries, how.limit_s, how.on_smaller, clock, how.definition)
    case = search.smallest(Case(plan, operations), found.steps if found else ())
    recorded = (_record(case, cause, how) for _ in range(how.tries) if case is not None)
    return next(filter(None, recorded), None)


def size_of(case: Case) -> str:
    """For example, `3 operations of 2 clients, 0 faults and healings, 1 node`."""

    def count(number: int, noun: str) -> str:
        return f"{number} {noun}{'s' * (number != 1)}"

    faults = sum(op.process == NEMESIS for op in case.operations)
    operations, clients = (
        count(len(case.operations) - faults, "operation"),
        count(case.plan.concurrency, "client"),
    )
    steps = "1 fault" if faults == 1 else f"{faults} faults and healings"
    return f"{operations} of {clients}, {steps}, {count(len(case.plan.nodes), 'node')}"


def _record(case: Case, cause: Cause, how: Shrinking) -> RunSummary | None:
    """Repeats the run with traces. If it fails, its directory gets the page, and a test if the plan alone can
    repeat it."""
    run_dir = how.new_directory(case.plan)
    path, schedule = run_dir.path, b"".join(map(encode_line, case.operations))
    write_atomically(path / SCHEDULE, schedule)
    plan = replace(case.plan, traces=True, schedule=str(path / SCHEDULE))
    if plan.is_test:
        plan = replace(plan, argv=run_dir.replay_argv(plan))
    run_dir.write_plan(plan)
    pieces = catalog.assemble(plan, how.definition)
    summary = run_plan(plan, pieces, run_dir)
    if not cause.covers(cause_of(summary)):
        shutil.rmtree(path, ignore_errors=True)
        return None
    sent = messages(summary, Window(0, max(op.time for op in summary.history)), pieces.workload.keys)
    found = counterexample_of(summary.verdict)
    text = account(found, sent) if found else f"{summary.reason}\n{account(None, sent)}"
    write_atomically(path / PAGE_FILE, f"{text}\n".encode())
    if any(message.part for message in sent):
        write_atomically(path / STATEMENTS_FILE, f"{account(None, sent)}\n".encode())
    if not plan.is_test:
        repeats = 1 if plan.cluster in SIMULATED else how.tries
        test = pytest_file(case.plan, schedule.decode(), cause.checker, summary.reason, repeats)
        write_atomically(path / TEST_FILE, test.encode())
    return summary
