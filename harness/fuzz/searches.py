"""Searches for failed runs of a changed system, in a process of its own: how long they take, and the smallest
run that fails."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

import msgspec

from stormcellar.checkers.history import NEMESIS
from stormcellar.errors import Failed
from stormcellar.harness.fuzz.draw import drawn
from stormcellar.harness.fuzz.mutants import Mutant
from stormcellar.harness.fuzz.single_run import run_seed
from stormcellar.harness.generators.recorded import invocations
from stormcellar.harness.one_run.trial import Trial, summarized
from stormcellar.harness.planning.plan_file import read_plan_file
from stormcellar.harness.shrink import search as shrink
from stormcellar.harness.shrink.edits import Case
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


class Search(msgspec.Struct, frozen=True):
    """`runs` and `cpu_s` until `failure`; None: there was none."""

    runs: int
    cpu_s: float
    failure: Trial | None


class Found(msgspec.Struct, frozen=True):
    """`small`: for the first failure; None: it did not fail again."""

    searches: tuple[Search, ...]
    small: Small | None = None


def search(given: Mapping[str, Any], runs: int) -> Search:
    """Runs the seeds from the given one on until one fails, at most `runs`."""
    began_s = shrink.processor_time_s()
    for number in range(runs):
        result = run_seed(given, given["seed"] + number)
        if result.is_failure:
            return Search(number + 1, shrink.processor_time_s() - began_s, result)
    return Search(runs, shrink.processor_time_s() - began_s, None)


@warm_starts()
def search_all(given: dict[str, Any], effort: Effort) -> Found:
    """Searches, each after the failure of the one before."""
    searches: list[Search] = []
    seed = given["seed"]
    for _ in range(effort.searches):
        searches.append(search({**given, "seed": seed}, effort.runs))
        if searches[-1].failure is None:
            break
        seed = searches[-1].failure.seed + 1
    first = searches[0].failure
    return Found(tuple(searches), None if first is None else _smallest(given, first, effort.shrink_s))


def _smallest(given: Mapping[str, Any], failure: Trial, limit_s: float) -> Small | None:
    plan, pieces = drawn(given, failure.seed)
    summary = summarized(plan, pieces)
    counterexample = shrink.counterexample_of(summary.verdict)
    whole = Case(plan, invocations(summary.history, plan.concurrency))
    shrinking = shrink.Shrinker(
        failure.reason or failure.cause, TRIES, limit_s, clock=shrink.processor_time_s
    )
    case = shrinking.smallest(whole, counterexample.steps if counterexample else ())
    if case is None:
        return None
    begins = frozenset[str]().union(*(fault.begins for fault in pieces.requested))
    nemesis = [op.f for op in case.operations if op.process == NEMESIS]
    return Small(len(case.operations) - len(nemesis), tuple([f for f in nemesis if f in begins]))


def in_process(mutant: Mutant, given: Mapping[str, Any], effort: Effort) -> Found:
    """`search_all` with the mutant in place of its original. Raises `Failed`."""
    with TemporaryDirectory(prefix="stormcellar-mutant-") as folder:
        root, request = Path(folder, "root"), Path(folder, "plan.json")
        mutant.write(root)
        request.write_bytes(msgspec.json.encode(given))
        path = [str(root), os.getcwd(), os.environ.get("PYTHONPATH", "")]
        ended = subprocess.run(
            [sys.executable, "-P", "-m", __name__, str(request), *map(str, effort)],
            env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, path))},
            capture_output=True,
        )
        if ended.returncode:
            raise Failed(f"{mutant.name}: {ended.stderr.decode(errors='replace').strip()}")
        return msgspec.json.decode(ended.stdout.splitlines()[-1], type=Found)


if __name__ == "__main__":
    plan_file, runs, searches, shrink_s = sys.argv[1:]
    effort = Effort(int(runs), int(searches), float(shrink_s))
    found = search_all(read_plan_file(plan_file).settings, effort)
    print(msgspec.json.encode(found).decode())
