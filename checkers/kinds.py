"""The kinds of anomaly in a verdict, each as a verdict of its own.

A verdict explains one violation, but a history may have several kinds. A user who accepts one of them must
still hear of the others, and a search reports each as a cause. So a checker that can find several kinds lists
them with `by_kind`. For any other checker, such as a user's, they are taken from the verdict's parts, its
`kinds`, or the counts in `details["anomalies"]`.

The checkers of registers, linearizability and isolation usually stop early, but look for further kinds once
the user has accepted all that they found. For that, they leave out the wrong reads of a register and check it
again, up to 20 times. If they cannot get past an accepted anomaly, such as a wrong `cas`, the verdict names
the part of the history in which it may hide others.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import CLAIM, Cause, Status, Verdict, deciding

BY_KIND: Final = "by_kind"
ROUNDS_MAX: Final = 20
"""How often `further_kinds` leaves out wrong reads and checks the rest again."""


class Unfinished(NamedTuple):
    """A checker could not get past the violations in this `part` of a history, such as "the key x"."""

    part: str


@runtime_checkable
class StopsEarly(Protocol):
    """A checker that does not look for further kinds once it has a violation, because that takes long."""

    def further_kinds(self, history: list[Op]) -> Iterable[Verdict | Unfinished]:
        """Looks for them. It may repeat a kind, and gives an unknown verdict if its budget is used up."""


def by_kind(
    sentences: Mapping[str, str], evidence: Mapping[str, dict[str, Any]] | None = None
) -> dict[str, Any]:
    """The entry for `details` that has a sentence for each kind, beginning with the one that the verdict
    explains. `evidence` has the details of the other kinds, unless the verdict's own cover them."""
    entries: dict[str, dict[str, Any]] = {kind: {"summary": text} for kind, text in sentences.items()}
    if evidence is not None:
        for kind in list(entries)[1:]:
            entries[kind]["details"] = evidence[kind]
    return {BY_KIND: entries}


def listing(violations: Iterable[Verdict]) -> dict[str, Any]:
    """The same for violations that are verdicts already. The first of each kind counts."""
    first: dict[str, Verdict] = {}
    for violation in violations:
        first.setdefault(", ".join(own_cause(violation).kinds), violation)
    sentences = {kind: violation.summary for kind, violation in first.items()}
    return by_kind(sentences, {kind: violation.details for kind, violation in first.items()})


def each_kind(verdict: Verdict) -> list[Verdict]:
    """A verdict for each kind of anomaly that one checker has found, with at most one of `kinds`. The one
    that the verdict explains comes first. There are none unless it is invalid."""
    if verdict.status is not Status.INVALID:
        return []
    entries = verdict.details.get(BY_KIND) or _of_parts(verdict) or _of_names(verdict)
    shared = {name: value for name, value in verdict.details.items() if name != BY_KIND}
    of_others = {name: value for name, value in shared.items() if name != CLAIM}
    return [
        replace(
            verdict,
            summary=entry["summary"],
            details=entry.get("details", of_others if number else shared),
            parts=() if number else verdict.parts,
            kinds=(kind,) if kind else (),
        )
        for number, (kind, entry) in enumerate(entries.items())
    ]


def own_cause(verdict: Verdict) -> Cause:
    """The cause of a run in which this is the verdict of the deciding checker."""
    cause = replace(verdict, status=Status.INVALID, parts=()).cause
    assert cause is not None
    return cause


def causes(run: Verdict) -> dict[Cause, Verdict]:
    """Each kind of anomaly that any checker of a run has found, the most basic first."""
    found: dict[Cause, Verdict] = {}
    for part in deciding(Status.INVALID, run.parts):
        for violation in each_kind(part):
            found.setdefault(Cause(violation.checker, violation.kinds), violation)
    return found


def _of_parts(verdict: Verdict) -> dict[str, dict[str, Any]]:
    entries = {}
    for part in deciding(Status.INVALID, verdict.parts):
        violations = each_kind(part)
        for violation in violations:
            kind = " ".join([part.checker, *violation.kinds]) if violations[1:] else part.checker
            entries[kind] = {"summary": f"{part.checker}: {violation.summary}", "details": violation.details}
    return entries


def _of_names(verdict: Verdict) -> dict[str, dict[str, Any]]:
    named = verdict.details.get("anomalies")
    counted = [str(kind) for kind, count in named.items() if count] if isinstance(named, dict) else []
    first, *others = dict.fromkeys([*own_cause(verdict).kinds, *counted]) or [""]
    entries: dict[str, dict[str, Any]] = {first: {"summary": verdict.summary}}
    for kind in others:
        entries[kind] = {"summary": f"the history also has the anomaly {kind}", "details": {}}
    return entries
