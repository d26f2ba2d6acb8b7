"""Searches the current releases of projects for new bugs, and keeps account of the processor time spent.

Every search is recorded in `runs/known-bugs/hunt.jsonl`, so the next command continues from later seeds. A
test that has failed is not searched again until its project has a new release. The tests are short, so a pass
says little about a project.
"""

import json
import shlex
import sys
from dataclasses import asdict, dataclass

from releases import RESULTS, pinned
from searches import Limits, Outcome, search

RUNS_MIN, RUNS_MAX = 17, 100
"""The length of one search. Each begins with short runs, and needs about 16 of them to try every fault."""
FIRST_GUESS_S, FIRST_RUNS_MAX = 2, 34
"""The processor time of a run until it has been measured, and the most runs that rely on this guess."""
JOURNAL = RESULTS / "hunt.jsonl"


@dataclass(frozen=True)
class Project:
    """An entry of hunt.toml."""

    install: list[str]
    tests: list[str]


@dataclass(frozen=True)
class Search:
    """A line of the journal."""

    requirements: list[str]
    test: str
    seed: int
    outcome: Outcome

    @property
    def command(self):
        """The command that repeats the search."""
        limits = [f"--chaos-seed={self.seed}", f"--chaos-runs={self.outcome.run_count + 1}"]
        words = ["test", ",".join(self.requirements), self.test, "--chaos-sim", *limits]
        return f"python benchmarks/known_bugs {shlex.join(words)}"


def _searches(requirements, tests):
    """The searches so far. Those of earlier releases do not count."""
    lines = map(json.loads, JOURNAL.read_text().splitlines() if JOURNAL.exists() else [])
    searches = [Search(**line | {"outcome": Outcome(**line["outcome"])}) for line in lines]
    return [each for each in searches if each.requirements == requirements and each.test in tests]


def next_search(tests, searches, time_s):
    """The test, first seed and number of runs of a project's next search, or None if it has had its time.

    The tests that have not failed share the time equally, including what a failed test has left over.
    """
    left_s = time_s - sum(each.outcome.cpu_s for each in searches)
    outcomes = {test: [each.outcome for each in searches if each.test == test] for test in tests}
    spent_s = {
        test: sum(each.cpu_s for each in earlier)
        for test, earlier in outcomes.items()
        if not any(each.has_failed for each in earlier)
    }
    if left_s <= 0 or not spent_s:
        return None
    test = min(spent_s, key=spent_s.get)
    earlier = outcomes[test]
    share_s = (left_s + sum(spent_s.values())) / len(spent_s) - spent_s[test]
    run_s = earlier[-1].cpu_s / earlier[-1].run_count if earlier else FIRST_GUESS_S
    runs = min(max(round(share_s / run_s), RUNS_MIN), RUNS_MAX if earlier else FIRST_RUNS_MAX)
    return test, 1 + sum(each.run_count for each in earlier), runs


def hunt(project, options):
    """Continues from the next seeds until the project has had its time, or all of its tests have failed."""
    requirements = pinned(project.install)
    while step := next_search(project.tests, _searches(requirements, project.tests), options.time):
        test, seed, runs = step
        outcome = search(project.install, test, Limits(seed, runs, shrink_s=options.shrink_time))
        print(f"{test}: {outcome.status} after {outcome.run_count} runs from seed {seed}", file=sys.stderr)
        for note in outcome.notes:
            print(f"  {note}", file=sys.stderr)
        with JOURNAL.open("a") as journal:
            print(json.dumps(asdict(Search(requirements, test, seed, outcome))), file=journal)


def report(projects):
    """Prints what each project has had, and the failures. Returns whether there were none."""
    failures = []
    print("| project | release | runs | CPU s | tests that failed |", "|---|---|---:|---:|---|", sep="\n")
    for name, project in projects.items():
        requirements = pinned(project.install)
        searches = _searches(requirements, project.tests)
        runs = sum(each.outcome.run_count for each in searches)
        cpu_s = sum(each.outcome.cpu_s for each in searches)
        failures += (failed := [each for each in searches if each.outcome.has_failed])
        version = requirements[0].partition("==")[2]
        print(f"| {name} | {version} | {runs} | {cpu_s:.0f} | {len(failed)} of {len(project.tests)} |")
    for each in failures:
        print(f"\n{each.command}\n{each.outcome.text}")
    return not failures
