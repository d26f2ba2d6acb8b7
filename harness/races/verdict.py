"""The results of all pairs, and what they mean for the command."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from stormcellar.harness.one_run.report.search_notes import EarlierFinding
from stormcellar.harness.races.operations import Suite
from stormcellar.harness.races.options import RaceOptions
from stormcellar.harness.races.pairs import Pair, Pairs
from stormcellar.harness.races.replay.databases.choice import Choice
from stormcellar.harness.races.results import (
    Fate,
    Finding,
    PairResult,
    Symptom,
)


class Blocked(NamedTuple):
    """How many of the views or pairs that the search has `reached` could not be searched completely."""

    noun: Literal["writing view", "pair"]
    number: int
    reached: int


@dataclass
class SuiteResult:
    """`results` has those of the pairs that were reached, of which `remembered` are from earlier commands.
    `error` says why the search broke off."""

    options: RaceOptions
    suite: Suite
    pairs: Pairs
    results: dict[str, PairResult] = field(default_factory=dict)
    remembered: int = 0
    accepted: set[str] = field(default_factory=set)
    newly_accepted: int = 0
    error: str = ""
    why_not_kept: str = ""
    database: Choice = field(default=Choice("postgres", ""))
    earlier: list[EarlierFinding] = field(default_factory=list)
    """The findings of earlier commands that this one lacks."""

    @property
    def found(self) -> list[Finding]:
        """The worst comes first."""
        everything = [found for result in self.results.values() for found in result.found]
        return sorted(everything, key=lambda found: (found.harm, found.route, found.names))

    @property
    def new(self) -> list[Finding]:
        """The worst finding of each origin, of those that are not accepted."""
        worst: dict[str, Finding] = {}
        for found in self.found:
            if not self.accepted.issuperset(found.names):
                worst.setdefault(found.origin, found)
        return list(worst.values())

    @property
    def names(self) -> set[str]:
        """The names of all findings and symptoms."""
        unproved = [symptom for result in self.results.values() for symptom in result.unproved]
        return {name for symptom in (*self.found, *unproved) for name in symptom.names}

    @property
    def settled(self) -> set[str]:
        """The names that need no proof."""
        return self.accepted.union(*(found.names for found in self.found))

    @property
    def waiting(self) -> list[Pair]:
        return [pair for pair in self.pairs.chosen if pair.digest not in self.results]

    @property
    def gaps(self) -> dict[str, str]:
        return {route: reason for result in self.results.values() for route, reason in result.gaps.items()}

    @property
    def failing(self) -> list[Finding]:
        return [found for found in self.new if self.can_fail(found)]

    def can_fail(self, symptom: Symptom) -> bool:
        return symptom.kind == "race" or self.options.is_strict

    def needs_own_proof(self, symptom: Symptom) -> bool:
        """Otherwise a finding of the same origin stands for it. Only proved names are ever accepted."""
        return self.options.accepts and self.can_fail(symptom)

    def forget_unproved(self) -> None:
        """Drops the remembered results with a symptom that is no longer accepted, or that no finding stands
        for any more, and those whose postponed tries are due."""
        while True:
            settled = self.settled
            origins = {found.origin for found in self.new if not self.needs_own_proof(found)}
            kept = {
                digest: result
                for digest, result in self.results.items()
                if result.waits_for <= origins
                if all(settled.issuperset(each.names) or each.origin in origins for each in result.unproved)
            }
            if len(kept) == len(self.results):
                return
            self.results = kept

    @property
    def tries(self) -> int:
        return sum(result.tries for result in self.results.values())

    @property
    def replays(self) -> int:
        return sum(result.replays for result in self.results.values())

    def fates(self) -> Counter[Fate]:
        """Counts each chosen pair once."""
        fates = Counter(result.fate for result in self.results.values())
        fates["waiting"] = len(self.waiting)
        return fates

    @property
    def mostly_blocked(self) -> Blocked | None:
        """Is set if the search could not handle most of its views, or most of its pairs. What the time limit
        has cut off does not count either way. A view is blocked if none of its requests could overlap
        itself."""
        of_views: dict[str, set[Fate]] = {}
        for pair in self.pairs.chosen:
            if pair.kind == "itself" and (result := self.results.get(pair.digest)):
                of_views.setdefault(pair.first.route, set()).add(result.fate)
        views = sum(fates - {"needless"} == {"blocked"} for fates in of_views.values())
        for blocked in (
            Blocked("writing view", views, len(of_views)),
            Blocked("pair", self.fates()["blocked"], len(self.results)),
        ):
            if 2 * blocked.number > blocked.reached:
                return blocked
        return None

    @property
    def is_vacuous(self) -> bool:
        """Whether too little was tried for the lack of a race to mean anything."""
        return not self.tries or self.mostly_blocked is not None

    @property
    def exit_code(self) -> int:
        """As pytest's: 1 for a failure, 3 for an error of our own, and 5 if too little was tried."""
        if self.failing:
            return 1
        if self.error:
            return 3
        return 5 if self.is_vacuous else 0
