"""Decides whether two failures of `dumps` have the same bug behind them.

The path alone cannot, because one bug changes several paths, and different bugs change the same one. So a
bug is known by its shrunk commands as well.
"""

from __future__ import annotations

import re
from typing import Final

import msgspec

from stormcellar.checkers.dumps.check import name_of
from stormcellar.checkers.dumps.namespaces import Severity, is_among
from stormcellar.checkers.dumps.records import Script, verb_of

OF_DATA: Final = (Severity.LOST, Severity.RESURRECTED, Severity.MISSING_AT_REPLICA)
_WORD: Final = re.compile(r"\b[A-Za-z_]{2,30}\b")
"""Verbs and options, but no names with a digit."""


def words_of(script: Script) -> frozenset[str]:
    return frozenset(_WORD.findall(" ".join(script.commands)))


class Defect(msgspec.Struct, frozen=True):
    """A bug that is known by its shrunk commands. `script` was shrunk towards the `symptom`, and has all
    these `symptoms`. A script needs the `words` to show it. `earlier` are the symptoms that come before its
    last command."""

    symptom: str
    severity: int
    script: Script
    symptoms: frozenset[str]
    words: frozenset[str]
    earlier: frozenset[str] = frozenset()

    @property
    def name(self) -> str:
        return name_of(self.symptom, self.script)

    @property
    def rank(self) -> tuple[bool, int, int]:
        """A defect that may cover another one comes before it."""
        return self.severity == Severity.WRONG_VALUE, len(self.script.commands), self.severity

    def explains(self, symptom: str, script: Script) -> bool:
        """Whether shrinking that script would most likely end here. If it has a second bug at the
        same path, other scripts will have that one alone."""
        return is_among(symptom, self.symptoms) and self.words <= words_of(script)

    def covers(self, later: Defect) -> bool:
        """Whether a later one only shows this bug in another way. Once data are wrong, further commands can
        turn that into any other difference, but a wrong counter explains no other one."""
        verbs, later_verbs = (list(map(verb_of, each.script.commands)) for each in (self, later))
        if is_among(later.symptom, [self.symptom]):
            has_same_origin = self.severity == Severity.WRONG_VALUE and any(
                is_among(each, self.earlier) for each in later.earlier
            )
            return verbs[-1] == later_verbs[-1] or set(verbs) <= set(later_verbs) or has_same_origin
        if is_among(later.symptom, self.symptoms) and set(verbs) == set(later_verbs):
            return True
        may_spread = self.severity in OF_DATA and later.severity in (*OF_DATA, Severity.WRONG_VALUE)
        if is_among(self.symptom, later.earlier):
            return may_spread and self.words <= later.words
        comes_with_it = is_among(self.symptom, later.symptoms) and verbs[-1] == later_verbs[-1]
        return comes_with_it and (may_spread or later.severity >= self.severity)
