"""Recognizes a crash whose message has another id each time.

The name of a crash leaves out whatever looks like an id, but an id may look like any word. Only repetitions
show that: the same case crashes again and again, and the message always differs in the same few places.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.verdict import Cause
from stormcellar.harness.hosts.agent.failure_reports import SOURCE_LINE
from stormcellar.harness.one_run.analysis import node_crashes, node_errors
from stormcellar.harness.servers.model.failure import Failure
from stormcellar.harness.servers.model.result import CaseResult

NAMES_MIN: Final = 3
"""Two names could be those of two checks, either of which may fail first."""


class VaryingCrashes:
    """`patterns` has the words of each such finding's name, with None in place of those that vary."""

    def __init__(self) -> None:
        self.patterns: dict[str, list[str | None]] = {}
        self._repeated_as = defaultdict[str, list[str]](list)

    def note_repetition(self, finding: str, name: str) -> bool:
        """Takes the cause with which a repetition has failed. Returns whether that has shown a pattern."""
        checker = finding.partition(": ")[0]
        if checker not in (node_crashes.NAME, node_errors.NAME) or not name.startswith(checker):
            return False
        self._repeated_as[finding].append(name)
        names = [finding, *self._repeated_as[finding]]
        if finding in self.patterns or len(set(names)) < max(NAMES_MIN, len(names)):
            return False
        if (
            pattern := _pattern_of([each.split() for each in names[:1] + names[1 - NAMES_MIN :]])
        ) is not None:
            self.patterns[finding] = pattern
        return pattern is not None

    def name_of(self, cause: str) -> str:
        """The name of the finding to which a cause belongs."""
        words = cause.split()
        for finding, pattern in self.patterns.items():
            if len(words) == len(pattern) and all(
                own in (None, word) for own, word in zip(pattern, words, strict=True)
            ):
                return finding
        return cause

    def constant_part(self, finding: str) -> str:
        """The longest part of its message that never varies, by which a user can accept it."""
        text = " ".join(word or "\n" for word in self.patterns[finding][1:])
        return max([part.strip() for part in re.split(r"\n|\bN\b", text)], key=len)

    def renamed(self, result: CaseResult) -> CaseResult:
        if all(self.name_of(each.name) == each.name for each in result.failures):
            return result
        failures = tuple([self._renamed(each) for each in result.failures])
        violations = {self.name_of(name): sentence for name, sentence in result.trial.causes.items()}
        trial = replace(result.trial, cause=failures[0].name, reason=failures[0].cause, violations=violations)
        return result.with_outcome(trial=trial, failures=failures)

    def _renamed(self, failure: Failure) -> Failure:
        if (name := self.name_of(failure.name)) == failure.name:
            return failure
        cause = Cause(failure.cause.checker, (name.partition(": ")[2],))
        return replace(failure, cause=cause, signature=None)  # its place varies


def _pattern_of(names: list[list[str]]) -> list[str | None] | None:
    """A word must be the same in all names or differ in each, and most must be the same. A place in the
    source is never an id."""
    if len({len(words) for words in names}) > 1:
        return None
    pattern: list[str | None] = []
    for column in map(set, zip(*names, strict=True)):
        if len(column) == 1:
            pattern.append(min(column))
        elif len(column) == len(names) and not re.search(SOURCE_LINE, min(column)):
            pattern.append(None)
        else:
            return None
    return pattern if 2 * pattern.count(None) < len(pattern) - 1 else None
