"""Decides which threads the fault `delay` holds, and for how long.

Each chosen place has a breakpoint. A thread that reaches one removes it, and waits. The removed breakpoints
come back in random order, as fast as the budget allows. So a rare place is held nearly whenever it runs, and
a hot one costs no more than a rare one.
"""

from __future__ import annotations

import math
import random
from collections import deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Protocol

from stormcellar.harness.hosts.agent.tracing.breakpoints import Site

SHORT_S = (0.001, 0.05)
LONG_S = (0.4, 1.5)
"""Most of these outlast the timeout of an election in a search."""
AT_ONCE_MAX = 3
HELD_SHARE = 0.5
"""The share of the time in which any thread of the node may be in a short hold."""
RESERVE_S = 0.05
"""The credit for short holds stays within this distance from zero, so they never add up to a long one."""
LONG_BUDGET_S = 5.0
"""For all long holds of a node in one injection."""
TICK_S = 0.01
HOLDS_KEPT = 2000


class Planter(Protocol):
    def plant(self, sites: Collection[Site]) -> None: ...

    def remove(self, sites: Collection[Site]) -> None: ...


@dataclass
class Hold:
    site: Site
    since_s: float
    until_s: float
    is_long: bool


class Delays:
    """One injection at one node. Its `long` sites are held once each, and its `short` ones again and again,
    but only between `resume` and `suspend`. All holds end when a thread gets to one of the `barriers`, at
    which Go's collector would otherwise make the whole process wait for them."""

    def __init__(self, planter: Planter, sites: Mapping[str, Collection[Site]], seed: int) -> None:
        self.holds: deque[Hold] = deque(maxlen=HOLDS_KEPT)
        self.count = 0
        self.barriers = set(sites["barriers"])
        self._planter = planter
        self._long = set(sites["long"])
        self._short = set(sites["short"]) - self._long
        self._random = random.Random(seed)
        self._removed: list[Site] = []
        self._current: list[Hold] = []
        self._credit_s = 0.0
        self._long_credit_s = LONG_BUDGET_S
        self._ticked_s: float | None = None
        planter.plant(self._long)

    def resume(self, now_s: float) -> None:
        if self._ticked_s is None:
            self._ticked_s, self._removed = now_s, []
            self._planter.plant(self._short)

    def suspend(self) -> None:
        self._ticked_s = None
        self._planter.remove(self._short)

    def end(self, now_s: float) -> None:
        self.cut_short(now_s)
        self._planter.remove(self._short | self._long | self.barriers)

    def cut_short(self, now_s: float) -> None:
        """Notes that the held threads have been released."""
        for hold in self._current:
            if hold.is_long:
                self._long_credit_s += max(0.0, hold.until_s - now_s)
            hold.until_s = min(hold.until_s, now_s)

    def on_arrival(self, site: Site, now_s: float) -> Hold | None:
        """Returns the hold for a thread that has removed this breakpoint, if the budget allows one."""
        self._current = [hold for hold in self._current if hold.until_s > now_s]
        hold = self._long_hold(site, now_s) if site in self._long else self._short_hold(site, now_s)
        if hold is not None:
            self._current.append(hold)
            self.holds.append(hold)
            self.count += 1
            self._planter.plant(self.barriers)
        return hold

    def tick(self, now_s: float) -> float:
        """Brings some breakpoints back, and returns the time at which to do that again."""
        if self._ticked_s is None:
            return math.inf
        if now_s >= self._ticked_s + TICK_S:
            self._credit_s = min(RESERVE_S, self._credit_s + HELD_SHARE * (now_s - self._ticked_s))
            self._ticked_s, removed = now_s, self._removed
            if self._credit_s > 0:
                count = min(AT_ONCE_MAX - 1, len(removed))  # which leaves room for a rare place
                self._planter.plant([removed.pop(self._random.randrange(len(removed))) for _ in range(count)])
        return self._ticked_s + TICK_S

    def _short_hold(self, site: Site, now_s: float) -> Hold | None:
        self._removed.append(site)
        until_s = now_s + self._duration_s(*SHORT_S)
        paid_until_s = max([hold.until_s for hold in self._current if not hold.is_long], default=now_s)
        cost_s = max(0.0, until_s - paid_until_s)
        if len(self._current) >= AT_ONCE_MAX or self._credit_s - cost_s < -RESERVE_S:
            return None
        self._credit_s -= cost_s
        return Hold(site, now_s, until_s, is_long=False)

    def _long_hold(self, site: Site, now_s: float) -> Hold | None:
        duration_s = self._duration_s(*LONG_S)
        if len(self._current) >= AT_ONCE_MAX or duration_s > self._long_credit_s:
            return None
        self._long_credit_s -= duration_s
        return Hold(site, now_s, now_s + duration_s, is_long=True)

    def _duration_s(self, least_s: float, most_s: float) -> float:
        return math.exp(self._random.uniform(math.log(least_s), math.log(most_s)))
