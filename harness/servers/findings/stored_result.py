"""A result as a line of `journal.jsonl`. The line is flat, because other programs read its fields."""

from __future__ import annotations

from typing import Any, TypeVar

import msgspec
from msgspec.structs import asdict

from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.one_run.analysis.doubt import Doubt
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.crash_points import Failpoints, SessionRecord
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.model.failure import Failure
from stormcellar.harness.servers.model.purpose import (
    CasePurpose,
    Deletion,
    NewCase,
    Proof,
    Recheck,
    Repeat,
    Retry,
    Sorting,
    finding_of,
)
from stormcellar.harness.servers.model.result import (
    CaseCoverage,
    CaseEvidence,
    CaseOutcome,
    CaseOutline,
    CaseResult,
    FailedScript,
    Sorted,
    Suspicion,
    Timing,
)

Part = TypeVar("Part", bound=msgspec.Struct)


class StoredResult(msgspec.Struct, frozen=True, tag="run", kw_only=True):
    """Most fields have the name that they have in a part of `CaseResult`."""

    purpose: str = ""
    of_cause: str = ""
    """The finding that it repeats, or the folder of the inconclusive round."""
    with_past: bool = False
    deleted: str = ""
    trial: Trial
    failures: tuple[Failure, ...] = ()
    trigger: str = ""
    doubt: Doubt | None = None
    is_conclusive: bool = True
    was_cut_short: bool = False
    open_question: str = ""
    suspicions: tuple[Suspicion, ...] = ()
    failed_starts: tuple[str, ...] = ()
    timing: Timing = Timing()
    past_s: float = 0.0
    folder: str = ""
    workload: str
    level: str
    nodes: int
    settings: tuple[str, ...]
    version: str = ""
    script: Script | None = None
    severity: int = 0
    """That of the failure in the namespace of its `script`."""
    is_shrunk: bool = False
    partly_shrunk: Script | None = None
    copies: tuple[int, int] = (0, 0)
    """The failed and the played ones."""
    is_quick: bool = False
    strikes: Failpoints = ()
    """Its failpoints."""
    rounds: tuple[RoundRecord, ...] = ()
    session: SessionRecord | None = None
    defects: tuple[Defect, ...] = ()
    unsorted: int = 0
    recurrences: dict[str, int] = {}
    accepted: dict[str, int] = {}
    absorbed: frozenset[tuple[str, str]] = frozenset()
    explained: tuple[tuple[str, Script], ...] = ()
    witness: str = ""
    overtime: str = ""
    has_proofs: bool = False
    plan: None = None
    proofs: tuple[()] = ()
    code: None = None
    """These three are stored elsewhere, so they have always been empty."""


def stored(result: CaseResult) -> StoredResult:
    purpose, evidence = result.purpose, result.evidence
    fields = asdict(result.outline) | asdict(result.outcome) | asdict(result.coverage) | asdict(result.sorted)
    fields |= {"plan": None, "code": None, "has_proofs": result.outcome.has_proofs or bool(result.proofs)}
    if (script := evidence.script) is not None:
        fields |= {
            "script": script.commands,
            "partly_shrunk": script.partly_shrunk,
            "copies": (script.failed_copies, script.played_copies),
            "severity": int(result.failures[0].severity) if result.failures else 0,
        }
    return StoredResult(
        purpose=purpose.name,
        of_cause=purpose.folder if isinstance(purpose, Recheck) else finding_of(purpose),
        with_past=purpose.with_past if isinstance(purpose, Repeat) else isinstance(purpose, Recheck),
        deleted=purpose.part if isinstance(purpose, Deletion) else "",
        timing=result.timing,
        folder=evidence.folder,
        strikes=evidence.failpoints,
        is_shrunk=evidence.is_shrunk,
        past_s=evidence.past_s,
        witness=evidence.witness,
        **fields,
    )


def restored(line: StoredResult) -> CaseResult:
    script = None if line.script is None else FailedScript(line.script, line.partly_shrunk, *line.copies)
    return CaseResult(
        _part(CaseOutline, line),
        _part(CaseOutcome, line),
        CaseEvidence(line.folder, script, line.strikes, line.is_shrunk, line.past_s, line.witness),
        _part(CaseCoverage, line),
        _part(Sorted, line),
        line.timing,
        _purpose(line),
    )


def _part(kind: type[Part], line: StoredResult) -> Part:
    fields: dict[str, Any] = {name: getattr(line, name) for name in kind.__struct_fields__}
    return kind(**fields)


def _purpose(line: StoredResult) -> CasePurpose:
    follow_ups = (
        Repeat(line.of_cause, line.with_past),
        Deletion(line.of_cause, line.deleted),
        Retry(line.of_cause),
        Recheck(line.of_cause),
        Sorting(),
        Proof(),
    )
    return next((purpose for purpose in follow_ups if purpose.name == line.purpose), NewCase(line.purpose))
