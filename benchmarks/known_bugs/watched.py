"""The loop of a search, changed so that it ends at a given finding, and keeps the names of all findings."""

from __future__ import annotations

import math
import sys
from collections.abc import Sequence
from typing import Any

from searches import has_words

from stormcellar.harness.api.examiner import RecordingExaminer
from stormcellar.harness.api.result import Result
from stormcellar.harness.one_run.report.explanation.of_run import explanation_of
from stormcellar.harness.one_run.report.explanation.text import as_text
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Phase
from stormcellar.harness.search.suspects import FailedRun
from stormcellar.harness.search.time_limit import TimeLimit
from stormcellar.harness.search.player import Player

WIDTH = 1000


class WatchedSearch(Search[FailedRun, Result]):
    """Makes the same tries as any other search in one process, until a failure has the `wanted` words in its
    name or explanation. It confirms that failure at once, and ends there.

    If it keeps going, there is no limit on its findings, because a new one could hide behind the limit."""

    def __init__(
        self,
        phases: Sequence[Phase[Any]],
        player: Player,
        examiner: RecordingExaminer,
        most: int,
        wanted: str,
        limit: TimeLimit,
    ) -> None:
        super().__init__(phases, player, examiner, 1 if most == 1 else sys.maxsize, limit=limit)
        self._name_of = examiner.name_of
        self._wanted = wanted
        self._promising: list[FailedRun] = []

    def names(self) -> list[str]:
        """The names that would have to be accepted for this search to pass."""
        causes = {each.cause for finding in self.findings for each in (finding.suspect, *finding.alike)}
        return sorted(set(map(self._name_of, causes)))

    def used_runs(self) -> int:
        """A value of `--chaos-runs` with which a search gets as far as this one."""
        return 1 + math.ceil(max(phase.runs() for phase in self._phases))

    @property
    def has_enough(self) -> bool:
        return super().has_enough or self._has_shown()

    def worst_suspects(self) -> list[FailedRun]:
        if self._has_shown():
            return []
        return self._awaited() or super().worst_suspects()

    def _has_room(self, phase: Phase[Any]) -> bool:
        return not self._awaited() and super()._has_room(phase)

    def _add(self, suspect: FailedRun) -> None:
        if self._wanted and has_words(self._described(suspect), self._wanted):
            self._promising.append(suspect)
        super()._add(suspect)

    def _awaited(self) -> list[FailedRun]:
        """The suspects that look like the wanted finding, and are still to be confirmed."""
        return [suspect for suspect in self._promising if suspect in self.suspects]

    def _has_shown(self) -> bool:
        texts = (f"{self._name_of(each.suspect.cause)} {each.record.text}" for each in self.findings)
        return bool(self._wanted) and any(has_words(text, self._wanted) for text in texts)

    def _described(self, suspect: FailedRun) -> str:
        """What is known of the suspect that the latest job has returned."""
        parts = [self._name_of(suspect.cause), suspect.trial.summary]
        tries = self._player.tries
        if suspect.tried is not None and tries is not None and (run := tries.last_run) is not None:
            parts.append(as_text(explanation_of(run, suspect.tried.recording), WIDTH))
        return " ".join(parts)
