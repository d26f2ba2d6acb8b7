"""Finds the checkers with which a recorded run was judged, for `harness check`.

A history does not show what its system promised, such as the length of a lease, or that a weak level may lose
writes. The plan beside it does, and leads to the same table of workloads that `harness run` has used.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec

from stormcellar.checkers.history import INTERIM, Op
from stormcellar.checkers.verdict import Checker


class _Results(msgspec.Struct):
    is_replay: bool | None = None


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
    # These imports are slow, and few checks need them.
    from stormcellar.harness.core.interfaces.fault_ledger import ledger
    from stormcellar.harness.one_run.analysis.interim_verdicts import also_at_interims, interims_of
    from stormcellar.harness.one_run.analysis.promises import checkers_of
    from stormcellar.harness.one_run.analysis.unread_keys import with_unread_keys
    from stormcellar.harness.one_run.assembly.catalog import asked_for

    workload, requested = asked_for(plan)
    own = checkers_of(plan, workload)
    stored = run_dir.read_results(_Results) or _Results()
    is_replay = bool(plan.schedule) if stored.is_replay is None else stored.is_replay
    entries = ledger(history, requested) if any(op.final == INTERIM for op in history) else []
    checkers = with_unread_keys(own, plan, workload, history, is_replay, interims_of(history, entries))
    return also_at_interims(plan, checkers, [each.name for each in own], history, entries)
