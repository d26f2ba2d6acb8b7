"""Finds the checkers with which a recorded run was judged, for `harness check`.

A history does not show what its system promised, such as the length of a lease, or that a weak level may lose
writes. The plan beside it does, and leads to the same table of workloads that `harness run` has used.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Checker


def checkers_of_run(path: Path, history: Sequence[Op] = ()) -> list[Checker]:
    """The checkers of the run whose directory or history `path` is. There are none for any other file, and
    none for a workload of the user's, because a check must not run code that a file names. Raises
    `PlanError`."""
    folder = path if path.is_dir() else path.parent
    if not (folder / "plan.json").is_file():
        return []
    from stormcellar.harness.core.records.run_dir import RunDir  # slow import

    run_dir = RunDir(folder)
    if path not in (run_dir.path, run_dir.history):
        return []
    plan = run_dir.read_plan()
    if plan.is_test or plan.demo or ":" in plan.workload:
        return []
    from stormcellar.harness.one_run.analysis.promises import (
        checkers_of,  # slow imports, which few checks need
    )
    from stormcellar.harness.one_run.analysis.unread_keys import with_unread_keys
    from stormcellar.harness.one_run.assembly.catalog import asked_for

    workload, _ = asked_for(plan)
    return with_unread_keys(checkers_of(plan, workload), plan, workload, history, bool(plan.schedule))
