"""The verdict of a checker that finds its violations one by one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.operations import counterexample, describe
from stormcellar.checkers.unknown_writes import UnknownWrite
from stormcellar.checkers.verdict import Status, Verdict


class Violation(NamedTuple):
    """`kind` names the broken rule, and `text` says what happened in these `operations`. It may rest on an
    `unknown` write."""

    kind: str
    text: str
    operations: Sequence[OpPair]
    unknown: UnknownWrite | None = None


def judged(checker: str, violations: Sequence[Violation], count: int, what_holds: str) -> Verdict:
    """Explains the first violation. Without one, `count` things have been checked, and `what_holds` continues
    the sentence after that number."""
    if not violations:
        if not count:
            return Verdict(checker, Status.VACUOUS, "no operation succeeded")
        return Verdict(checker, Status.VALID, f"{count:,} {what_holds}", {"checked": count})
    first, kinds = violations[0], Counter([violation.kind for violation in violations])
    summary = f"{first.text}: {'; '.join(map(describe, first.operations))}"
    details = {"checked": count, "anomalies": dict(kinds), "operations": counterexample(first.operations)}
    return Verdict(checker, Status.INVALID, summary, details)
