"""Operation counts, latency and throughput of a history, as numbers.

The latency of an operation is the time from its invocation to its `ok`. Failed and indefinite operations are
counted, not timed: their duration depends on the timeout. Quantiles are nearest-rank, so each is a latency
that was measured.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.checkers.stats import latencies_ms, quantile

OUTCOMES: Final = ("ok", "fail", "info")
QUANTILES: Final = {"p50 ms": 0.5, "p95 ms": 0.95, "p99 ms": 0.99, "max ms": 1.0}
"""The latency columns of reports."""
BUCKET_S_MIN: Final = 0.1
BURST: Final = 2


class OperationStats(NamedTuple):
    """The operations with one `f`. `total` counts invocations; one without a completion counts as `info`."""

    f: str
    total: int
    ok: int
    fail: int
    info: int
    latencies_ms: tuple[float, ...]
    """Of `ok` operations with recorded times, ascending."""

    def latency_ms(self, fraction: float) -> float | None:
        """A quantile, or None without timed operations."""
        return quantile(self.latencies_ms, fraction) if self.latencies_ms else None

    def latency_text(self, fraction: float) -> str:
        """A quantile with at most three significant figures, or a hyphen."""
        value = self.latency_ms(fraction)
        if value is None:
            return "-"
        return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 1 else f"{value:.2f}"


class Throughput(NamedTuple):
    """Completions in consecutive buckets of `bucket_s` seconds, from the start of the run."""

    bucket_s: float
    counts: dict[str, list[int]]
    """By outcome."""


def operation_stats(history: Iterable[Op], total: str = "all") -> list[OperationStats]:
    """Client operations by `f`, in alphabetical order, and their sum named `total` if there are several."""
    operations: dict[str, list[OpPair]] = {}
    for operation in pair(history):
        operations.setdefault(operation.invoke.f, []).append(operation)
    found = [stats_of(f, own) for f, own in sorted(operations.items())]
    return [*found, stats_of(total, list(chain(*operations.values())))] if len(found) > 1 else found


def duration_s(history: Sequence[Op]) -> float:
    """The time of the last event in seconds since the start, or 0 without recorded times."""
    return max((op.time for op in history if op.time > 0), default=0) / 1e9


def throughput(history: Iterable[Op], span_s: float, columns: int) -> Throughput:
    """Client completions of the first `span_s` seconds, in at most `columns` buckets of at least
    `BUCKET_S_MIN`."""
    bucket_s = max(span_s / columns, BUCKET_S_MIN)
    buckets = min(columns, math.ceil(span_s / bucket_s))
    found = {outcome: [0] * buckets for outcome in OUTCOMES}
    for op in history:
        if op.type != "invoke" and op.process != NEMESIS and op.time >= 0:
            found[op.type][min(buckets - 1, int(op.time / 1e9 / bucket_s))] += 1
    return Throughput(bucket_s, found)


def usual_peak(counts: Iterable[float]) -> float:
    """The largest count that is not a burst, which is the top of a plot's scale.

    The final reads of a run are sent all at once, and a scale that included them would flatten the rest. So
    a count is a burst if it exceeds `BURST` times the 90th percentile of the counts above zero."""
    busy = sorted(count for count in counts if count)
    limit = BURST * quantile(busy, 0.9) if busy else 0
    return max((count for count in busy if count <= limit), default=0)


def stats_of(f: str, operations: Sequence[OpPair]) -> OperationStats:
    outcomes = Counter(operation.outcome for operation in operations)
    latencies = tuple(latencies_ms(operations))
    return OperationStats(f, len(operations), outcomes["ok"], outcomes["fail"], outcomes["info"], latencies)
