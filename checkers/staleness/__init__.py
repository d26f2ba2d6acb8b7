"""Staleness of reads: `Staleness().check(history)`, and the stale reads themselves: `stale_reads(history)`.

Read `measure.py` first.

measure   the verdict: the smallest k and t, compared with limits
clusters  writes with their reads, the test for k = 1, and the smallest t
versions  the smallest k
"""

from stormcellar.checkers.staleness.measure import Staleness, stale_reads

__all__ = ["Staleness", "stale_reads"]
