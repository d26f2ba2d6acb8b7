"""The one judge of the nodes' processes: their exits, the crashes of their children, and their logs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from stormcellar.checkers.notes import EarlierFault, FatalSignal, NodeCrashed, Note
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.recorded_plan import has_whole_logs
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.one_run.analysis.child_crashes import (
    child_crashes,
    named_by_description,
    perhaps_earlier,
    with_fatal_signals,
)
from stormcellar.harness.one_run.analysis.node_crashes import NodeCrashes, may_give_up, node_crashes
from stormcellar.harness.one_run.analysis.node_errors import NodeErrors, node_errors


class Lives(NamedTuple):
    """What has happened to the nodes whose logs are in `run_dir`. The `notes` have their exits. `samples` is
    None unless they are a database's, and `end_s` is None if the run has no real times."""

    run_dir: RunDir
    notes: Sequence[Note]
    entries: Sequence[FaultEntry]
    requested: Sequence[RequestedFault] = ()
    samples: Sequence[ServerSample] | None = ()
    end_s: float | None = None


def judge_lives(plan: Plan, lives: Lives, masking: Masking) -> tuple[NodeCrashes, NodeErrors]:
    run_dir, notes, entries, requested, samples, end_s = lives
    exits = [note for note in notes if isinstance(note, NodeCrashed)]
    earlier = [note for note in notes if isinstance(note, EarlierFault)]
    children, older = [], []
    if samples is not None:
        children = child_crashes(plan, run_dir, samples, exits, end_s or 0.0, masking.log_line)
    if plan.project == "running" and has_whole_logs(run_dir.plan):
        older, children = children, []
    exits = named_by_description(plan, run_dir, samples or (), exits, masking.log_line)
    exits = with_fatal_signals([*exits, *children], [note for note in notes if isinstance(note, FatalSignal)])
    crashes = node_crashes(plan, exits, entries, requested, earlier, end_s is not None)
    crashes.notes.extend(map(perhaps_earlier, older[:1]))
    harmed = may_give_up(entries, requested).union(*[each.may_exit for each in earlier])
    return crashes, node_errors(plan, run_dir, entries, masking, crashes.judged, harmed)
