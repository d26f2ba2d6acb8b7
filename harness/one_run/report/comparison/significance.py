"""Significance of the differences between two runs: Welch's test (1947) on batch means.

Consecutive operations are subject to the same faults and are no independent samples. So the duration of a run
is divided into `BATCHES` of equal length; the figures of batches that are much longer than a fault are nearly
independent (Law, Simulation Modeling and Analysis, on batch means). The test covers the variation inside each
run. Runs with other seeds may vary more, so a significant difference can still be chance.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain
from math import log, sqrt
from statistics import fmean, variance
from typing import Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.harness.one_run.analysis.performance import OperationStats, stats_of

ALL: Final = "all"
BATCHES: Final = 10
BATCHES_MIN: Final = 5
"""With fewer batches that have the figure, no difference is significant."""
BEYOND: Final = 3.5
"""Standard errors of a significant difference. Chance exceeds it about once in 400 figures of ten batches
each, and a comparison has some 20 figures."""
LATENCY_MS_MIN: Final = 1e-3


class Batch(NamedTuple):
    """The completions in one part of a run, or in all of it."""

    stats: OperationStats
    length_s: float


class Figure(NamedTuple):
    """`counted` marks a rate, whose variance is at least that of independent events. Other figures are
    latencies, which vary by factors, so their logarithms are compared."""

    read: Callable[[Batch], float | None]
    counted: bool


def rate(outcome: str) -> Figure:
    def read(batch: Batch) -> float | None:
        count: int = getattr(batch.stats, outcome)
        return count / batch.length_s if batch.length_s > 0 else None

    return Figure(read, True)


def latency(fraction: float) -> Figure:
    return Figure(lambda batch: batch.stats.latency_ms(fraction), False)


def batches(history: Sequence[Op], span_s: float) -> dict[str, list[Batch]]:
    """Batches by `f`, and for `all` operations; empty without recorded times."""
    if span_s <= 0:
        return {}
    by_f: dict[str, list[list[OpPair]]] = {}
    for operation in pair(history):
        if operation.completion is not None and operation.completion.time >= 0:
            at = min(BATCHES - 1, int(operation.completion.time / 1e9 / span_s * BATCHES))
            for f in (operation.invoke.f, ALL):
                by_f.setdefault(f, [[] for _ in range(BATCHES)])[at].append(operation)
    return {f: [Batch(stats_of(f, own), span_s / BATCHES) for own in cells] for f, cells in by_f.items()}


def streamed_batches(history: Iterable[Op], span_s: float) -> tuple[dict[str, Batch], dict[str, list[Batch]]]:
    """The whole run and its `batches`, both by `f`, for a history that does not fit into the memory. It only
    keeps the latency of each operation."""
    cells: defaultdict[str, list[_Cell]] = defaultdict(lambda: [_Cell() for _ in range(BATCHES + 1)])
    invoked: dict[int | str, Op] = {}
    for op in history:
        if op.process == NEMESIS:
            continue
        if op.type == "invoke":
            invoked[op.process] = op
            continue
        at = min(BATCHES - 1, int(op.time / 1e9 / span_s * BATCHES)) if span_s > 0 else 0
        cells[op.f][at].add(op.type, (op.time - invoked.pop(op.process).time) / 1e6)
    for op in invoked.values():  # they have no time of completion, and so belong to no batch
        cells[op.f][BATCHES].add("info", 0.0)
    by_f = {f: [[cell] for cell in cells[f]] for f in sorted(cells)}
    of_all = [[own[at] for own in cells.values()] for at in range(BATCHES + 1)]
    by_f = {ALL: of_all, **by_f}
    whole = {
        f: Batch(_stats(f, [*chain(*parts)]), span_s)
        for f, parts in by_f.items()
        if f != ALL or len(cells) > 1
    }
    return whole, {
        f: [Batch(_stats(f, own), span_s / BATCHES) for own in parts[:BATCHES]] for f, parts in by_f.items()
    }


@dataclass
class _Cell:
    outcomes: Counter[str] = field(default_factory=Counter)
    latencies_ms: list[float] = field(default_factory=list)

    def add(self, outcome: str, latency_ms: float) -> None:
        self.outcomes[outcome] += 1
        if outcome == "ok":
            self.latencies_ms.append(latency_ms)


def _stats(f: str, cells: Sequence[_Cell]) -> OperationStats:
    outcomes = sum((cell.outcomes for cell in cells), Counter[str]())
    latencies_ms = tuple(sorted(chain.from_iterable(cell.latencies_ms for cell in cells)))
    return OperationStats(
        f, outcomes.total(), outcomes["ok"], outcomes["fail"], outcomes["info"], latencies_ms
    )


def is_beyond(a: Sequence[Batch], b: Sequence[Batch], figure: Figure) -> bool:
    """Whether the difference exceeds the variation between the batches of each run."""
    found = [[value for batch in side if (value := figure.read(batch)) is not None] for side in (a, b)]
    if min(map(len, found)) < BATCHES_MIN:
        return False
    least = [0.0, 0.0]
    if figure.counted:
        usual = fmean(map(fmean, found))
        least = [usual / side[0].length_s for side in (a, b)]
    else:
        found = [[log(max(value, LATENCY_MS_MIN)) for value in own] for own in found]
    error = sqrt(sum(max(variance(own), floor) / len(own) for own, floor in zip(found, least, strict=True)))
    return abs(fmean(found[0]) - fmean(found[1])) > BEYOND * error
