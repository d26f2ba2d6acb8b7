"""What a run without a violation has checked, and the verdict of a search on the evidence of all its runs.

A short run may miss an operation, or have a fault without effect, so a search tolerates some vacuous runs.
But all of them together must have carried out each operation, and must have judged each fault that had an
effect.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from stormcellar.checkers.notes import RunNote
from stormcellar.checkers.op_errors import without_url
from stormcellar.checkers.operations import counted
from stormcellar.checkers.stats import Stats
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.cluster import UNREAD_CLOCK
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.one_run.analysis.node_paths import NodePaths
from stormcellar.harness.one_run.analysis.notes import in_words
from stormcellar.harness.one_run.analysis.summary import RunSummary, reason_for

NAME: Final = "search"
OF_SIZE: Final = (Stats.name, "faults")
"""The checkers that ask for more than a short run can give. A search asks the same of all its runs
together."""
OF_CLOCK: Final = ("clock", "strobe", "drift")
ERRORS_MAX: Final = 3
ERROR_CHARS_MAX: Final = 160
REMARKS_MAX: Final = 3


class Tally(msgspec.Struct, frozen=True):
    """The outcomes of one kind of operation, and its commonest errors with their counts. It `has_worked` if
    it has shown something about the system, as a `cas` does that finds another value."""

    ok: int = 0
    fail: int = 0
    info: int = 0
    has_worked: bool = False
    errors: Mapping[str, int] = {}

    def __add__(self, other: Tally) -> Tally:
        counts = self.ok + other.ok, self.fail + other.fail, self.info + other.info
        return Tally(
            *counts, self.has_worked or other.has_worked, Counter(self.errors) + Counter(other.errors)
        )

    @property
    def total(self) -> int:
        return self.ok + self.fail + self.info

    @property
    def commonest(self) -> str:
        return max(self.errors, key=self.errors.__getitem__, default="")

    def __str__(self) -> str:
        if not self.total:
            return "never chosen"
        counts = {"succeeded": self.ok, "failed": self.fail, "had an unknown outcome": self.info}
        outcomes = ", ".join(
            f"{count:,} {what}" for what, count in counts.items() if count or what == "succeeded"
        )
        return f"{outcomes}{self.commonest and f'; the commonest error was {self.commonest}'}"


class Evidence(msgspec.Struct, frozen=True):
    """`faults` says for each kind of fault of the run whether it took effect. `gap` is the reason why the run
    could not have shown a violation, and is empty if it is conclusive. `remarks` are for the user, even if
    the search keeps another run. `notes` are the run's typed notes. `ignores_clock` says that
    faults of the clock had no effect, because no node has read it."""

    operations: Mapping[str, Tally] = {}
    faults: Mapping[str, bool] = {}
    gap: str = ""
    remarks: tuple[str, ...] = ()
    notes: tuple[RunNote, ...] = ()
    ignores_clock: bool = False


def evidence_of(run: RunSummary, workload: Workload) -> Evidence:
    """The rules of a scenario are not among the operations."""
    stats = next((part.details for part in run.verdict.parts if part.checker == Stats.name), {})
    never = {each["f"] for each in stats.get("shortages", ()) if not each["succeeded"]}
    outcomes = stats.get("operations", {})
    paths = NodePaths(run.plan.nodes)
    operations = {
        f: Tally(**outcomes[f], has_worked=f not in never, errors=_grouped(stats["errors"].get(f, {}), paths))
        if f in outcomes
        else Tally()
        for f in workload.declared_operations or outcomes
    }
    effective = {entry.fault for entry in run.entries if entry.observed}
    faults = {spec.name: spec.name in effective for spec in run.plan.fault_specs}
    if run.plan.program.is_chain:  # it may have ended before some of them
        faults = {entry.fault: faults[entry.fault] for entry in run.entries}
    lacking = [it for it in run.verdict.parts if it.status is not Status.VALID and it.checker not in OF_SIZE]
    gap = reason_for(msgspec.structs.replace(lacking[0], parts=(lacking[0],))) if lacking else ""
    if not any(each.has_worked for each in operations.values()):
        gap = "no operation succeeded"
    remarks = [remark for part in run.verdict.parts for remark in part.details.get("remarks", ())]
    unread = any(entry.remedy == UNREAD_CLOCK for entry in run.entries)
    ignores_clock = unread and effective.isdisjoint(OF_CLOCK) and not gap
    return Evidence(operations, faults, gap, tuple(remarks), tuple(run.typed_notes), ignores_clock)


def _grouped(errors: Mapping[str, int], paths: NodePaths) -> dict[str, int]:
    """Leaves out the address of a request and the folder of a node, which would make each error unique."""
    alike = Counter[str]()
    for error, count in errors.items():
        alike[paths.text(without_url(error))[:ERROR_CHARS_MAX]] += count
    return dict(alike.most_common(ERRORS_MAX))


class AllEvidence:
    """The evidence of all runs of a search. The faults in `named` are the user's choice, so they must have an
    effect. Any other fault without effect does not apply to the service, such as a full disk to a cache."""

    def __init__(self, runs: Iterable[Evidence], named: Collection[str] = ()) -> None:
        self._runs = list(runs)
        self._named = named
        self.operations: dict[str, Tally] = {}
        for run in self._runs:
            for f, tally in run.operations.items():
                self.operations[f] = self.operations.get(f, Tally()) + tally
        self.tried = {name for run in self._runs for name in run.faults}
        self._effective = {
            name for run in self._runs for name, has_effect in run.faults.items() if has_effect
        }

    @property
    def has_worked(self) -> bool:
        """Whether any operation has."""
        return any(tally.has_worked for tally in self.operations.values())

    def unchecked_faults(self) -> dict[str, str]:
        """The faults that apply but had no conclusive run, each with the reason of its last run."""
        checked = {name for run in self._runs if not run.gap for name in run.faults if run.faults[name]}
        owed = {*self._effective, *self._named} - checked
        gaps = {name: run.gap for run in self._runs for name in run.faults if run.faults[name]}
        return {name: gaps.get(name, "it never took effect") for name in sorted(owed)}

    def verdict(self, with_operations: bool, unit: str = "run") -> Verdict:
        """Without `with_operations`, the runs had different workloads, so no operation is expected of
        them. `unit` is what the search calls them."""
        idle = {f: tally for f, tally in self.operations.items() if with_operations and not tally.has_worked}
        reasons = [_why_idle(f, tally) for f, tally in idle.items()]
        faults = self.unchecked_faults() if self.has_worked else {}
        for gap in dict.fromkeys(faults.values()):
            names = " or ".join(name for name in faults if faults[name] == gap)
            reasons.append(f"no {unit} with the fault {names} was conclusive ({gap})")
        details = {
            "operations": msgspec.to_builtins(self.operations),
            "never_worked": list(idle),
            "unchecked_faults": list(faults),
        }
        runs = counted(len(self._runs), unit)
        if reasons:
            summary = f"in {runs}, {'; '.join(reasons)}"
            return Verdict(NAME, Status.VACUOUS, summary, details, explains_others=True)
        summary = (
            f"in {runs}, each operation succeeded, and each fault that took effect had a conclusive {unit}"
        )
        return Verdict(NAME, Status.VALID, summary, details)

    def notes(self, applicable: Sequence[str]) -> list[str]:
        """What the search has and has not covered. `applicable` are the faults that it could have tried."""
        notes = [f"{f}: {tally}" for f, tally in self.operations.items()]
        if idle := sorted(self.tried - self._effective - {*self._named}):
            notes.append(f"these faults had no effect on the service: {', '.join(idle)}")
        if untried := [name for name in applicable if name not in self.tried]:
            notes.append(f"the search ended before it had tried these faults: {', '.join(untried)}")
        remarks = self._remarks()
        notes += map(_with_count, remarks[:REMARKS_MAX])
        if len(remarks) > REMARKS_MAX:
            more = counted(len(remarks) - REMARKS_MAX, "more kind of note is", "more kinds of note are")
            notes.append(f"{more} not shown")
        return notes

    def _remarks(self) -> list[list[str]]:
        """For each topic, one remark of each run that has any. A run that an earlier release has stored may
        lack the typed note of a remark, whose text then stands for its topic."""
        by_topic: dict[Hashable, list[str]] = {}
        for run in self._runs:
            topics = {in_words(note): note.topic for note in run.notes}
            own: dict[Hashable, str] = {}
            for remark in run.remarks:
                own.setdefault(topics.get(remark, remark), remark)
            for topic, remark in own.items():
                by_topic.setdefault(topic, []).append(remark)
        return list(by_topic.values())


def _with_count(remarks: Sequence[str]) -> str:
    """Remarks on the same topic may differ in their figures, so the first one is only an example."""
    first, *others = remarks
    if not others:
        return f"in one of the runs, {first}"
    if set(others) == {first}:
        return f"in {len(remarks):,} of the runs, {first}"
    return f"in one of the runs, {first} (and likewise in {len(others):,} more)"


def _why_idle(f: str, tally: Tally) -> str:
    if not tally.total:
        return f"{f} was never chosen (raise its weight, or check the operations whose results it needs)"
    error = tally.commonest and f" ({tally.commonest})"
    return f"{f} never succeeded in {counted(tally.total, 'attempt')}{error}"
