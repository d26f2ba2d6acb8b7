"""A failure: one thing that has gone wrong in a case.

The executor fills in its fields while it still has the verdict. Reports make their sentences from these
fields, and nothing reads a sentence to get a field back.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.checkers.dumps.sides import VALUES, Values
from stormcellar.checkers.faults import MAY_BE_NO_BUG
from stormcellar.checkers.kinds import own_cause
from stormcellar.checkers.verdict import CLAIM, Cause, Verdict
from stormcellar.harness.core.interfaces.cluster import ThreadHold
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.one_run.analysis.signature import Signature
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.trial import Trial

LOSSES: Final = frozenset(
    {"lost", "lost write", "lost-write", "lost message", "lost-value", "lost-increment"}
)
"""The kinds with which our checkers report that an acknowledged change is gone."""
OUTAGES: Final = frozenset({"crashes", "recovery"})
"""The checkers that report a node which is down."""


class Place(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where in its case a failure has shown, as far as that is known."""

    moment: str = ""
    """The faults before it, as in `after the kill of n1`."""
    failpoints: tuple[str, ...] = ()
    """The failpoints that had struck by then, as values of `--faults`."""
    namespace: str = ""
    holds: tuple[ThreadHold, ...] = ()
    """The last holds of the fault `delay`, the most suspicious first."""
    follows_fault: bool = False
    """Whether its `moment` names a fault of a round."""
    situation: str = ""
    """In a chain, the situation that has most likely caused it."""


class Failure(msgspec.Struct, frozen=True, omit_defaults=True):
    """A violation, or the reason why a case could not be completed."""

    cause: Cause
    severity: Severity
    explanation: str
    """The checker's whole sentence, with its proof and any caveat."""
    claim: str = ""
    """The harm, without any caveat. It is empty if only the whole sentence is known."""
    caveat: str = ""
    """The reason why it may not be a bug, if there is one."""
    place: Place = Place()
    values: Values | None = None
    """What was expected and what was found, if two dumps differ."""
    signature: Signature | None = None
    """Its trigger has all suspects. Only a violation has one, and not in a search of release 0.7.0."""

    @property
    def name(self) -> str:
        """That of its cause, by which its trial lists it."""
        return str(self.cause)


def failure_of(violation: Verdict, place: Place) -> Failure:
    """Converts a verdict that has one kind of violation."""
    cause, details = own_cause(violation), violation.details
    severity, values = severity_of(cause), None
    if cause.checker == DUMPS:
        severity = Severity(details.get("severity", severity))
        place = replace(place, namespace=details.get("namespace", ""))
        values = msgspec.convert(details.get(VALUES), Values | None)
    claim = str(details.get(CLAIM, violation.summary))
    return Failure(cause, severity, violation.summary, claim, _caveat_of(violation), place, values)


def failures_in(trial: Trial) -> tuple[Failure, ...]:
    """The failures of a trial for which there is no verdict, as when its run has hung."""
    failures = []
    for name, sentence in trial.causes.items():
        checker, separator, kind = name.partition(": ")
        cause = Cause(checker, (kind,) if separator else ())
        claim = sentence if trial.status == FAILED else ""
        failures.append(Failure(cause, severity_of(cause), sentence, claim))
    return tuple(failures)


def severity_of(cause: Cause) -> Severity:
    """Ranks a cause. Any other broken promise, such as a stale read, ranks like data that has come back."""
    if cause.checker in OUTAGES:
        return Severity.UNAVAILABLE
    if cause.checker == "durability" or not LOSSES.isdisjoint(cause.kinds):
        return Severity.LOST
    return Severity.RESURRECTED


def _caveat_of(violation: Verdict) -> str:
    if fault := violation.details.get("forgetting"):
        return f"{MAY_BE_NO_BUG}, because {fault}"
    return next(filter(None, map(_caveat_of, violation.parts)), "")
