"""`harness fuzz --mutants`: a table of broken systems, and how soon each is found."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Any, Final, NamedTuple

from stormcellar.harness.commands.mutants.changes import Mutant, read_mutants
from stormcellar.harness.commands.mutants.trials import Effort, Found, Small, in_process, without_change
from stormcellar.harness.commands.output import print_line

HEAD: Final = """
| broken part | found by | runs | CPU s | operations | faults |
|---|---|---|---|---|---|"""


class Row(NamedTuple):
    """`runs` and `cpu_s`: the medians until a failure; 0: there was none. `small`: as in `Found`. `is_known`:
    it was expected that no run finds it."""

    name: str
    found_by: str
    runs: float = 0
    cpu_s: float = 0
    small: Small | None = None
    is_known: bool = False

    def __str__(self) -> str:
        figures = [_figure(self.runs), _figure(self.cpu_s)] if self.runs else ["-", "-"]
        small = self.small
        reduced = [str(small.operations), ", ".join(small.faults) or "none"] if small else ["-", "-"]
        return f"| {' | '.join([self.name, self.found_by, *figures, *reduced])} |"


def _figure(value: float) -> str:
    return f"{value:,.3g}"


def print_table(paths: Sequence[Path], given: Mapping[str, Any], effort: Effort, jobs: int) -> int:
    """Prints a row for each mutant in these files. `given` wins over their settings. The exit code is 1 if
    one was not found, and that is new. Raises `PlanError` or `Failed`."""
    files = [read_mutants(path) for path in paths]
    rows: list[Row] = []
    with ThreadPoolExecutor(jobs) as threads:
        for title, mutants in files:
            print_line(f"\n## {title}\n{HEAD}")
            for row in threads.map(lambda mutant: _row(mutant, given, effort), mutants):
                print_line(str(row))
                rows.append(row)
    print_line(f"\n{_totals(rows)}")
    return int(not all(row.runs or row.is_known for row in rows))


def _row(mutant: Mutant, given: Mapping[str, Any], effort: Effort) -> Row:
    """Passes over seeds that fail for the same cause without the change."""
    if mutant.unfound:
        return Row(mutant.name, f"not found: {mutant.unfound}", is_known=True)
    given = {"seed": 1, **mutant.given, **given}
    found = in_process(mutant, given, effort)
    first, runs, plan = found.searches[0].failure, found.searches[0].runs, found.searches[0].plan
    if first is None or plan is None:
        return Row(mutant.name, "not found")
    if (unchanged := without_change(mutant, plan)) is not None and unchanged.cause == first.cause:
        later = {**given, "seed": first.seed + 1}
        return _row(mutant, later, effort._replace(runs=effort.runs - runs))
    if found.run_dir:  # beside the table, which may become a page of its own
        print(f"{mutant.name}: seed {first.seed}, see {os.path.relpath(found.run_dir)}", file=sys.stderr)
    return Row(mutant.name, first.cause, *_until_found(found), found.small)


def _until_found(found: Found) -> tuple[float, float]:
    searches = [search for search in found.searches if search.failure is not None]
    return median(search.runs for search in searches), median(search.cpu_s for search in searches)


def _totals(rows: Sequence[Row]) -> str:
    found = [row for row in rows if row.runs]
    text = f"{len(found)} of {len(rows)} were found."
    if small := [row.small for row in found if row.small]:
        medians = (
            median([row.runs for row in found]),
            median([row.cpu_s for row in found]),
            median([run.operations for run in small]),
            median([len(run.faults) for run in small]),
        )
        text += " Medians: {} runs, {} CPU seconds, {} operations, {} faults.".format(*map(_figure, medians))
    return text
