"""Searches for failed runs of a changed system, in a process of its own: how long they take, and the smallest
run that fails."""

from __future__ import annotations

import math
import os
import pickle
import subprocess
import sys
import traceback
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, Literal, NamedTuple

import msgspec

from stormcellar.checkers.history import NEMESIS
from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.api.handover import within_test
from stormcellar.harness.commands.mutants.changes import Mutant
from stormcellar.harness.core.generators.recorded import invocations
from stormcellar.harness.core.interleaving.turns import schedule_text
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import create_run_dir
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.processor_time import processor_time_s
from stormcellar.harness.one_run.report.messages import reproduction
from stormcellar.harness.one_run.run_plan import run_plan
from stormcellar.harness.one_run.trial import Trial, play, summarized
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.search import RandomRuns
from stormcellar.harness.search.fuzz.step_tries import step_tries
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget, Phase
from stormcellar.harness.search.shrink import time_passes
from stormcellar.harness.search.shrink.edits import Case
from stormcellar.harness.search.shrink.smallest import (
    PAGE_FILE,
    Reason,
    counterexample_of,
    fails_by_chance,
    without_repairs,
)
from stormcellar.harness.search.suspects import FailedRun
from stormcellar.harness.simulator.programs.warm_starts import warm_starts

TRIES: Final = 5

Way = Literal["random", "aimed"]
WAYS: Final[tuple[Way, ...]] = ("random", "aimed")


class Effort(NamedTuple):
    """The most `runs` of each search, the number of `searches`, and the processor time for finding a smaller
    run. `keep_in` is the folder in which that run is recorded. Each search goes through the `ways`, and
    gives each at most `processor_s`. With `seeds`, each of these begins a search instead."""

    runs: int = 300
    searches: int = 3
    shrink_s: float = 30
    keep_in: str = ""
    ways: tuple[Way, ...] = WAYS
    processor_s: float = math.inf
    seeds: tuple[int, ...] = ()


class Small(msgspec.Struct, frozen=True):
    """The smallest run that was found: its number of clients' operations, and its faults."""

    operations: int
    faults: tuple[str, ...]


class Cost(msgspec.Struct, frozen=True):
    """The `runs` and `cpu_s` of one search until its `failure`, which has this `plan`. None: there was
    none."""

    runs: int
    cpu_s: float
    failure: Trial | None
    plan: Plan | None = None


class Found(msgspec.Struct, frozen=True):
    """`small`: for the first failure; None: it did not fail again."""

    searches: tuple[Cost, ...]
    small: Small | None = None
    run_dir: str = ""


class _Request(msgspec.Struct, frozen=True):
    """What the process of a mutant is asked for: searches, or else a single run of `plan`."""

    test: str
    given: dict[str, Any]
    effort: Effort
    plan: Plan | None = None


class _Trusting:
    """An `Examiner` that takes each failure as it is, so that only the time until it is measured."""

    def announce(self, suspect: FailedRun) -> None: ...
    def shrink(self, suspect: FailedRun, tries: Tries) -> None: ...
    def confirm(self, suspect: FailedRun, shared: Tries | None) -> FailedRun:
        return suspect


def search(
    given: Mapping[str, Any],
    runs: int,
    definition: Definition = NAMES_ONLY,
    ways: tuple[Way, ...] = WAYS,
    processor_s: float = math.inf,
) -> Cost:
    """Runs the seeds from the given one on until one fails, at most `runs`. The aimed tries follow, for what
    these have missed."""
    began_s, budget = processor_time_s(), Budget(runs, processor_s=processor_s)
    with TemporaryDirectory(prefix="stormcellar-") as folder:
        random = RandomRuns(Campaign(Path(folder), given, definition), budget, alone=runs)
        aimed = step_tries(random.space, budget)
        phases: dict[Way, Phase[Any] | None] = {"random": random, "aimed": aimed}
        made = Search(list(filter(None, map(phases.get, ways))), random.player(), _Trusting())
        made.run()
    count, took_s = len(random.trials) + (aimed.count if aimed else 0), processor_time_s() - began_s
    if not made.findings:
        return Cost(count, took_s, None)
    failure = made.findings[0].record
    return Cost(count, took_s, failure.trial, failure.plan)


@warm_starts()
def search_all(given: dict[str, Any], effort: Effort, definition: Definition = NAMES_ONLY) -> Found:
    """Searches from each of the effort's seeds, or else each time after the failure of the search before."""
    if effort.seeds:
        limits = effort.runs, definition, effort.ways, effort.processor_s
        return Found(tuple([search({**given, "seed": seed}, *limits) for seed in effort.seeds]))
    searches: list[Cost] = []
    seed = given["seed"]
    for _ in range(effort.searches):
        searches.append(
            search({**given, "seed": seed}, effort.runs, definition, effort.ways, effort.processor_s)
        )
        if searches[-1].failure is None:
            break
        seed = searches[-1].failure.seed + 1
    first = searches[0]
    small, case = _smallest(first, effort.shrink_s, definition) or (None, None)
    if first.plan is None or not effort.keep_in:
        return Found(tuple(searches), small)
    return Found(tuple(searches), small, _recorded(case or Case(first.plan, ()), effort.keep_in, definition))


def _recorded(case: Case, folder: str, definition: Definition) -> str:
    """Returns the run's directory. It has to be made now, because the changed system exists nowhere else."""
    run_dir = create_run_dir(Path(folder), "mutants", datetime.now(UTC))
    plan = msgspec.structs.replace(case.plan, traces=True)
    if case.operations:
        write_atomically(run_dir.path / SCHEDULE, schedule_text(case.operations, case.turns))
        plan = msgspec.structs.replace(plan, schedule=str(run_dir.path / SCHEDULE))
    run_dir.write_plan(plan)
    pieces = catalog.assemble(plan, definition)
    try:
        page = reproduction(run_plan(plan, pieces, run_dir), pieces.workload.keys)
    except Exception:  # that of a changed node is the failure itself
        page = traceback.format_exc()
    write_atomically(run_dir.path / PAGE_FILE, f"{page}\n".encode())
    return str(run_dir.path)


def _smallest(first: Cost, limit_s: float, definition: Definition) -> tuple[Small, Case] | None:
    if first.failure is None or first.plan is None:
        return None
    plan, pieces = first.plan, catalog.assemble(first.plan, definition)
    summary = summarized(plan, pieces)
    counterexample = counterexample_of(summary.verdict)
    operations = without_repairs(invocations(summary.history, plan.concurrency), summary.verdict)
    whole = Case(plan, [op for op in operations if pieces.workload.repeats_final or not op.final])
    fails = fails_by_chance(plan, Reason.of(first.failure), definition, TRIES, limit_s)
    case = time_passes.smallest(whole, counterexample.steps if counterexample else (), fails, limit_s)
    if case is None:
        return None
    begins = frozenset[str]().union(*(fault.begins for fault in pieces.requested))
    nemesis = [op.f for op in case.operations if op.process == NEMESIS]
    return Small(len(case.operations) - len(nemesis), tuple([f for f in nemesis if f in begins])), case


def in_process(mutant: Mutant, given: Mapping[str, Any], effort: Effort) -> Found:
    """`search_all` with the mutant in place of its original. Raises `Failed`."""
    return _asked(mutant, _Request(mutant.test, dict(given), effort))


def without_change(mutant: Mutant, plan: Plan) -> Trial | None:
    """The failure of this plan in the original system, if it has one. Raises `Failed`."""
    original = msgspec.structs.replace(mutant, source=(mutant.folder / mutant.file).read_bytes())
    return _asked(original, _Request(mutant.test, {}, Effort(), plan)).searches[0].failure


def _asked(mutant: Mutant, request: _Request) -> Found:
    """A test runs within the copy, so that its command lines name the changed files."""
    with TemporaryDirectory(prefix="stormcellar-mutant-") as folder:
        root, asked = Path(folder, "root"), Path(folder, "request.pickle")
        mutant.write(root)
        asked.write_bytes(pickle.dumps((request.test, request.given, tuple(request.effort), request.plan)))
        inside = [Path(entry).relative_to(mutant.folder) for entry in sys.path if _is_source(entry, mutant)]
        copies = [str(root / entry) for entry in (Path(), *inside)]
        path = [*copies, os.getcwd(), os.environ.get("PYTHONPATH", "")]
        ended = subprocess.run(
            [sys.executable, "-P", "-m", __name__, str(asked)],
            env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, path))},
            cwd=root if mutant.test else None,
            capture_output=True,
        )
        if ended.returncode:
            raise Failed(f"{mutant.name}: {ended.stderr.decode(errors='replace').strip()}")
        return msgspec.json.decode(ended.stdout.splitlines()[-1], type=Found)


def _is_source(entry: str, mutant: Mutant) -> bool:
    """Whether this folder of Python's path holds the changed file, as `src` does in an editable install."""
    return Path(entry).is_relative_to(mutant.folder) and (mutant.folder / mutant.file).is_relative_to(entry)


def _answer(request: _Request, definition: Definition, of_test: Mapping[str, Any]) -> Found:
    if request.plan is None:
        return search_all({**of_test, **request.given}, request.effort, definition)
    with warm_starts():
        trial = play(request.plan, catalog.assemble(request.plan, definition))
    return Found((Cost(1, 0.0, trial if trial.is_failure else None),))


def _main(file: str) -> None:
    test, given, effort, plan = pickle.loads(Path(file).read_bytes())
    answer = partial(_answer, _Request(test, given, Effort(*effort), plan))
    try:
        found = within_test(Path.cwd(), test, 1, True, answer) if test else answer(NAMES_ONLY, {})
    except (InvalidInput, Failed) as error:
        sys.exit(str(error))
    print(msgspec.json.encode(found).decode())


if __name__ == "__main__":
    _main(sys.argv[1])
