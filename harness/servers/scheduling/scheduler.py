"""Divides the time of a search between the shares of its strategies."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Final

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

MAIN_SHARE: Final = 0.55
"""It is a little more than the half that we promise, because jobs are never cut off."""
LONG_S: Final = 600.0
"""In a shorter search, the main kind only has two thirds of that share, because the others find bugs
sooner."""
HALVINGS_MAX: Final = 3


class TimeScheduler:
    """The account of the time that each kind of job has had. Each of the `kinds` begins before any gets a
    second job. Then they get equal times, but each job that has brought nothing new halves the share of its
    kind, until that has news again. The `main` kind never falls below `MAIN_SHARE` of all jobs, including
    those of other kinds than these.

    Jobs count from their beginning on, so that a long one does not get company from its own kind."""

    def __init__(
        self, kinds: Sequence[str], main: str, seconds: float, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._kinds, self._main, self._clock = kinds, main, clock
        self._main_share = MAIN_SHARE if seconds >= LONG_S else MAIN_SHARE * 2 / 3
        self._spent_s: dict[str, float] = {}
        self._begun: dict[str, tuple[str, float]] = {}
        self._seen: set[tuple[str, Hashable]] = set()
        self._halvings = Counter[str]()

    def has_begun(self, kind: str) -> bool:
        return kind in self._spent_s

    def begin(self, kind: str, job: str) -> None:
        self._begun[job] = kind, self._clock()
        self._spent_s.setdefault(kind, 0.0)

    def end(self, job: str, shown: Iterable[Hashable] = ()) -> None:
        """The job has `shown` these steps, causes and the like."""
        kind, began_s = self._begun.pop(job)
        self._spent_s[kind] += self._clock() - began_s
        news = {(kind, each) for each in shown} - self._seen
        self._seen |= news
        self._halvings[kind] = 0 if news else min(self._halvings[kind] + 1, HALVINGS_MAX)

    def in_turn(self) -> list[str]:
        """The kind that is furthest behind comes first."""
        spent_s = dict.fromkeys(self._kinds, 0.0) | self._spent_s
        for kind, began_s in self._begun.values():
            spent_s[kind] += self._clock() - began_s
        is_main_behind = spent_s.get(self._main, 0.0) < self._main_share * sum(spent_s.values())

        def turn(kind: str) -> tuple[bool, bool, float]:
            return (
                self.has_begun(kind),
                not (is_main_behind and kind == self._main),
                spent_s[kind] * 2 ** self._halvings[kind],
            )

        return sorted(self._kinds, key=turn)
