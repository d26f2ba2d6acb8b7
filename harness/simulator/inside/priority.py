"""Priorities of threads and connections, drawn anew from the seed for each short span of time.

They are a function of the seed, the number and the time, so that they do not depend on how often they are
asked for, which differs between versions of Python.
"""

from __future__ import annotations

SPAN_NS = 50_000_000
HALF = 1 << 31
"""The priority in the middle of the range."""
_MASK = (1 << 64) - 1


class Priorities:
    """Random priorities, chosen from `seed`. If the seed is 0, all priorities are equal."""

    def __init__(self) -> None:
        self.seed = 0
        self.suspended = 0
        """The seed that is set aside while the process is spared."""

    def of(self, number: int, now: int) -> int:
        if not self.seed:
            return 0
        mixed = (self.seed ^ (number * 0x9E3779B97F4A7C15) ^ (now // SPAN_NS * 0xBF58476D1CE4E5B9)) & _MASK
        mixed = (mixed ^ mixed >> 31) * 0x94D049BB133111EB & _MASK
        return mixed >> 32


priorities = Priorities()
priority_of = priorities.of
