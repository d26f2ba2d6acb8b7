"""Hybrid logical clock (Kulkarni et al. 2014, figure 5): stamps that follow causality and stay near the wall
clock. Left out: the paper's bound on drift. A node whose clock runs far ahead drags the others along; users
of last-write-wins should see that behaviour in tests.

Stamps also rise over a restart, even if the wall clock was set back: an upper bound is kept on disk, and a
restarted clock waits until the wall clock has passed it. If the wall clock was set back, stamps continue from
the bound.
"""

from __future__ import annotations

from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.core.journal import Journal
from stormcellar.store.core.messages import Note, Stamp

CLOCK: Final = "m/clock"
AHEAD_US: Final = 500_000
"""The distance of the bound on disk. It is moved when half of it is used up."""


class HybridClock:
    """Creates stamps of `node`; `journal` stores the bound."""

    def __init__(self, node: str, journal: Journal) -> None:
        self._node = node
        self._journal = journal
        self._bound = self._durable = int(journal.readable_note(CLOCK) or 0)
        """If the record is damaged, only the wall clock is known."""
        self._last = (self._bound, 0)
        self._begun_at = self._bound
        self._waits = True

    def ready(self, wall_us: int) -> bool:
        """Whether the next stamp is below a durable bound, so that it may leave the node at once. Otherwise
        it may after the next disk sync, or after the wait of a restarted clock. Not needed for a stamp that
        leaves only in a record that is written to the journal later."""
        if self._waits:
            # Continuing from the bound would put this clock ahead of correct ones.
            if self._begun_at - AHEAD_US <= wall_us < self._begun_at:
                sometimes("a restarted clock waited for its bound")
                return False
            self._waits = False
        at = max(wall_us, self._last[0])
        self._raise_bound(at)
        return at < self._durable

    def stamp(self, wall_us: int) -> Stamp:
        """A stamp above all that were created or observed before."""
        micros, counter = self._last
        self._last = (wall_us, 0) if wall_us > micros else (micros, counter + 1)
        self._raise_bound(self._last[0])
        return (*self._last, self._node)

    @property
    def latest_us(self) -> int:
        """The time of the highest stamp that was created or observed."""
        return self._last[0]

    def observe(self, stamp: Stamp) -> None:
        """Later stamps are above this one."""
        if stamp[:2] > self._last:
            self._last = stamp[:2]

    def _raise_bound(self, at: int) -> None:
        if at + AHEAD_US // 2 >= self._bound:
            bound = self._bound = at + AHEAD_US
            self._journal.put(CLOCK, Note(bound))
            self._journal.then(lambda: self._is_durable(bound))

    def _is_durable(self, bound: int) -> None:
        self._durable = max(self._durable, bound)
