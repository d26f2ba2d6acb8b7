"""The verdict of a checker that finds its violations one by one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.kinds import by_kind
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


def judged(
    checker: str,
    violations: Sequence[Violation],
    count: int,
    what_holds: str,
    in_words: Callable[[OpPair], str] = describe,
) -> Verdict:
    """Explains the first violation. Without one, `count` things have been checked, and `what_holds` continues
    the sentence after that number. A checker whose operations have maps as values gives a function that says
    `in_words` what each has done."""
    if not violations:
        if not count:
            return Verdict(checker, Status.VACUOUS, "no operation succeeded")
        return Verdict(checker, Status.VALID, f"{count:,} {what_holds}", {"checked": count})
    kinds = Counter([violation.kind for violation in violations])
    sentences, evidence = {}, {}
    for kind, text, operations, _ in violations:
        if kind not in sentences:
            sentences[kind] = f"{text}: {_told(operations, in_words)}"
            evidence[kind] = {"operations": counterexample(operations)}
    first = violations[0].kind
    details = {"checked": count, "anomalies": dict(kinds), **evidence[first], **by_kind(sentences, evidence)}
    return Verdict(checker, Status.INVALID, sentences[first], details)


def _told(operations: Sequence[OpPair], in_words: Callable[[OpPair], str]) -> str:
    """The comma before "and" keeps the operations apart, because each may have an "and" of its own."""
    clauses = [in_words(operation) for operation in operations]
    if len(clauses) > 1:
        clauses[-1] = f"and {clauses[-1]}"
    return ", ".join(clauses)
