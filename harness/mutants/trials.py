"""Searches for failed runs of a changed system, in a process of its own: how long they take, and the smallest
run that fails."""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

import msgspec

from stormcellar.checkers.history import NEMESIS
from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.api.handover import within_test
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.fuzz.campaign import Campaign
from stormcellar.harness.fuzz.search import RandomRuns
from stormcellar.harness.generators.recorded import invocations
from stormcellar.harness.mutants.changes import Mutant
from stormcellar.harness.one_run.processor_time import processor_time_s
from stormcellar.harness.one_run.trial import Trial, play, summarized
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget, Suspect
from stormcellar.harness.shrink import time_passes
from stormcellar.harness.shrink.edits import Case
from stormcellar.harness.shrink.smallest import Reason, counterexample_of, fails_by_chance
from stormcellar.harness.simulator.programs.warm_starts import warm_starts

TRIES: Final = 5


class Effort(NamedTuple):
    """The most `runs` of each search, the number of `searches`, and the processor time for finding a smaller
    run."""

    runs: int = 300
    searches: int = 3
    shrink_s: float = 30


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


class _Request(msgspec.Struct, frozen=True):
    """What the process of a mutant is asked for: searches, or else a single run of `plan`."""

    test: str
    given: dict[str, Any]
    effort: Effort
    plan: Plan | None = None


class _Trusting:
    """An `Examiner` that takes each failure as it is, so that only the time until it is measured."""

    def announce(self, suspect: Suspect) -> None: ...
    def shrink(self, suspect: Suspect, tries: Tries) -> None: ...
    def confirm(self, suspect: Suspect) -> Suspect:
        return suspect


def search(given: Mapping[str, Any], runs: int, definition: Definition = NAMES_ONLY) -> Cost:
    """Runs the seeds from the given one on until one fails, at most `runs`."""
    began_s = processor_time_s()
    with TemporaryDirectory(prefix="stormcellar-") as folder:
        random = RandomRuns(Campaign(Path(folder), given, definition), Budget(runs), alone=runs)
        made = Search([random], random.player(), _Trusting())
        made.run()
    count, took_s = len(random.trials), processor_time_s() - began_s
    if not made.findings:
        return Cost(count, took_s, None)
    failure = made.findings[0].record
    return Cost(count, took_s, failure.trial, failure.plan)


@warm_starts()
def search_all(given: dict[str, Any], effort: Effort, definition: Definition = NAMES_ONLY) -> Found:
    """Searches, each after the failure of the one before."""
    searches: list[Cost] = []
    seed = given["seed"]
    for _ in range(effort.searches):
        searches.append(search({**given, "seed": seed}, effort.runs, definition))
        if searches[-1].failure is None:
            break
        seed = searches[-1].failure.seed + 1
    return Found(tuple(searches), _smallest(searches[0], effort.shrink_s, definition))


def _smallest(first: Cost, limit_s: float, definition: Definition) -> Small | None:
    if first.failure is None or first.plan is None:
        return None
    plan, pieces = first.plan, catalog.assemble(first.plan, definition)
    summary = summarized(plan, pieces)
    counterexample = counterexample_of(summary.verdict)
    operations = invocations(summary.history, plan.concurrency)
    whole = Case(plan, [op for op in operations if pieces.workload.repeats_final or not op.final])
    fails = fails_by_chance(plan, Reason.of(first.failure), definition, TRIES, limit_s)
    case = time_passes.smallest(whole, counterexample.steps if counterexample else (), fails, limit_s)
    if case is None:
        return None
    begins = frozenset[str]().union(*(fault.begins for fault in pieces.requested))
    nemesis = [op.f for op in case.operations if op.process == NEMESIS]
    return Small(len(case.operations) - len(nemesis), tuple([f for f in nemesis if f in begins]))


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
