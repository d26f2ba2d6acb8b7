"""Divides the time of a search between the shares of its strategies."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

MAIN_PROMISE: Final = 1 / 3
MAIN_SHARE: Final = 0.4
"""Below this share, the main kind is next. That is more than we promise, because any job may take long."""
MAIN_WEIGHT: Final = 6
LONG_S: Final = 600.0
"""In a shorter search, the main kind has less of that weight, because the others find their bugs sooner."""
DOUBLINGS: Final = 3
HALVINGS_MAX: Final = 3
BESIDE_FIRST_PASS: Final = 0.2
"""The share that the other kinds get together while some owe a first pass, which may outlast a search."""
FIRST_JOB_S: Final = 10.0
"""The time that a job is expected to take until one of its kind has ended."""


@dataclass
class _Account:
    """The finished jobs of one kind. `charged` is their time divided by the weight that the kind had then,
    which was doubled so many times."""

    jobs: int = 0
    spent_s: float = 0.0
    charged: float = 0.0
    doublings: int = 0

    @property
    def usual_s(self) -> float:
        return self.spent_s / self.jobs if self.jobs else FIRST_JOB_S


class TimeScheduler:
    """The account of the time that each kind of job has had. The `kinds` that owe a first pass come
    first. Then each begins before any gets a second job, and they share the time by weight.

    A new defect gives its kind eight times its usual weight, and each job without one halves the weight. It
    only falls below the usual one while the kind covers nothing new either. The `main` kind takes what the
    others have not earned, and keeps a third of the time of all jobs, including those of other kinds.

    A job counts with its expected time as soon as it begins, so that many free places get a mixture."""

    def __init__(
        self, kinds: Sequence[str], main: str, seconds: float, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._kinds, self._main, self._clock = kinds, main, clock
        self._main_weight = max(1.0, MAIN_WEIGHT * min(1.0, seconds / LONG_S))
        self._is_timed = seconds < math.inf
        self._with_first_pass: set[str] = set()
        self._accounts: dict[str, _Account] = {}
        self._begun: dict[str, tuple[str, float]] = {}
        self._seen: set[tuple[str, Hashable]] = set()

    def has_begun(self, kind: str) -> bool:
        return kind in self._accounts

    def begin(self, kind: str, job: str) -> None:
        self._begun[job] = kind, self._clock()
        self._accounts.setdefault(kind, _Account())

    def end(self, job: str, shown: Iterable[Hashable] = (), has_new_defect: bool = False) -> None:
        """The job has `shown` these steps, faults and the like."""
        kind, began_s = self._begun.pop(job)
        account, took_s = self._accounts[kind], self._clock() - began_s
        news = {(kind, each) for each in shown} - self._seen
        self._seen |= news
        fewest = 0 if news or kind == self._main else -HALVINGS_MAX
        account.doublings = DOUBLINGS if has_new_defect else max(fewest, account.doublings - 1)
        account.jobs += 1
        account.spent_s += took_s
        account.charged += took_s / self._weight(kind)

    @property
    def spent_s(self) -> dict[str, float]:
        """The time of the finished jobs of each kind."""
        return {kind: account.spent_s for kind, account in self._accounts.items()}

    @property
    def is_main_behind(self) -> bool:
        return bool(self._main) and self._main_surplus_s(MAIN_SHARE) < 0

    def longest_s(self, kind: str, left_s: float) -> float:
        """The time that a job may take, so that the rest is enough for the main kind's third."""
        if self._main in ("", kind):
            return left_s
        places = 1 + len(self._begun)
        return min(left_s, (1 - MAIN_PROMISE) * places * left_s + self._main_surplus_s(MAIN_PROMISE))

    def share_of(self, kind: str) -> float:
        """Its part of the time of all jobs, including those that are under way."""
        times = self._times()
        return times.get(kind, 0.0) / (sum(times.values()) or 1.0)

    def usual_s(self, kind: str) -> float:
        """The time of its jobs, or 0 until one has ended."""
        account = self._accounts.get(kind, _Account())
        return account.usual_s if account.jobs else 0.0

    def in_turn(self, owing: Collection[str] = ()) -> list[str]:
        """The kind that is furthest behind comes first, but the others wait for those that are `owing` a part
        of their first pass. Without a time limit, each still gets its first job at once, because the main
        kind may end the search at any time."""
        preferred = self._main if self.is_main_behind else ""
        self._with_first_pass.update(owing)
        times = self._times()
        others_s = sum(times.get(kind, 0.0) for kind in self._kinds if kind not in self._with_first_pass)

        def waits(kind: str) -> bool:
            if not owing or kind in owing or not (self._is_timed or self.has_begun(kind)):
                return False
            next_s = self._accounts.get(kind, _Account()).usual_s
            has_room = others_s + next_s <= BESIDE_FIRST_PASS * (sum(times.values()) + next_s)
            return kind in self._with_first_pass or not has_room

        def turn(kind: str) -> tuple[bool, bool, bool, float]:
            if not self.has_begun(kind):
                return waits(kind), False, kind != preferred, 0.0
            account, pending_s = self._accounts[kind], self._pending_s(kind)
            charged = account.charged + pending_s / self._weight(kind)
            if kind in owing:
                charged = min(charged, (account.spent_s + pending_s) / self._main_weight)
            return waits(kind), True, kind != preferred, charged

        return sorted(self._kinds, key=turn)

    def _times(self) -> dict[str, float]:
        return {kind: spent_s + self._pending_s(kind) for kind, spent_s in self.spent_s.items()}

    def _weight(self, kind: str) -> float:
        weight = 2.0 ** self._accounts[kind].doublings
        return weight + self._main_weight - 1 if kind == self._main else weight

    def _pending_s(self, kind: str) -> float:
        elapsed = [self._clock() - began_s for own, began_s in self._begun.values() if own == kind]
        return sum(max(seconds, self._accounts[kind].usual_s) for seconds in elapsed)

    def _main_surplus_s(self, share: float) -> float:
        times = self._times()
        return times.get(self._main, 0.0) - share * sum(times.values())
