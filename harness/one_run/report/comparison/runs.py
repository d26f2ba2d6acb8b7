"""The comparison of two recorded runs: plans, verdicts, figures, and the first event that differs.

Results are read from the run directories, not computed again: a run that was killed and not analyzed since
has no verdict here. Latencies are of ok operations.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import zip_longest
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct, field

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan, without_secrets
from stormcellar.harness.core.records.rounds import has_rounds
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.stored_history import StoredHistory
from stormcellar.harness.one_run.analysis.drill import DrillResult, IncidentResult
from stormcellar.harness.one_run.analysis.memory_need import read_if_it_fits
from stormcellar.harness.one_run.analysis.performance import (
    QUANTILES,
    OperationStats,
    duration_s,
    operation_stats,
)
from stormcellar.harness.one_run.report.comparison import significance
from stormcellar.harness.one_run.report.comparison.significance import Batch

PROVENANCE: Final = ("argv", "versions")
"""Fields of a plan that do not affect the run."""
FIGURES: Final[dict[str, significance.Figure]] = {
    "ok/s": significance.rate("ok"),
    "fail/s": significance.rate("fail"),
    "info/s": significance.rate("info"),
    "ok p50, ms": significance.latency(0.5),
    "ok p99, ms": significance.latency(0.99),
}


class Figures(Struct, frozen=True):
    """The operations with one `f`. `rate` is ok operations per second; `latencies_ms` is by quantile."""

    total: int
    ok: int
    fail: int
    info: int
    rate: float
    latencies_ms: dict[str, float | None]


class FaultCounts(Struct, frozen=True):
    injected: int
    took_effect: int = field(name="bit")
    healed: int


class Side(Struct, frozen=True):
    """One of the runs. `status` and `summary` are None without results; `checkers` has statuses by name;
    `operations` are by `f`, with `all` if there are several; `faults` are by name. Only a drill has
    `incidents`."""

    run: str
    plan: Plan
    duration_s: float
    events: int
    status: str | None = None
    summary: str | None = None
    checkers: dict[str, str] = {}
    operations: dict[str, Figures] = {}
    faults: dict[str, FaultCounts] = {}
    incidents: dict[str, IncidentResult] = {}


class Difference(Struct, frozen=True):
    """A field that has different values in the two plans."""

    field: str
    a: Any
    b: Any


class Divergence(Struct, frozen=True):
    """The first event that differs, None in a history that has ended before."""

    event: int
    a: Op | None
    b: Op | None


class SideBySideChange(Struct, frozen=True):
    """A figure of both runs, None where it is missing. `beyond_noise`: the difference exceeds the variation
    inside each run."""

    a: float | None
    b: float | None
    beyond_noise: bool


class Comparison(Struct, frozen=True):
    """`changes` are by `f` (or `all`) and figure. `divergence` is None for equal histories."""

    a: Side
    b: Side
    changes: dict[str, dict[str, SideBySideChange]]
    plans: tuple[Difference, ...]
    divergence: Divergence | None = field(name="parting")


class _Run(NamedTuple):
    """`whole` has all operations by `f`, and `batches` those of each part of the run."""

    side: Side
    history: Sequence[Op]
    whole: dict[str, Batch]
    batches: dict[str, list[Batch]]


class _Part(Struct, frozen=True):
    checker: str
    status: str


class _Verdict(Struct, frozen=True):
    parts: tuple[_Part, ...] = ()


class Results(Struct, frozen=True):
    """The part of `results.json` that is compared and listed."""

    status: str
    summary: str
    interrupted_s: float | None = None
    verdict: _Verdict = _Verdict()
    faults: tuple[FaultEntry, ...] = ()
    drill: DrillResult | None = None


def compare(a: RunDir, b: RunDir) -> Comparison:
    """Raises `PlanError` and `HistoryError` for files that cannot be read."""
    one, other = _read(a), _read(b)
    plans = tuple(differences(one.side.plan, other.side.plan))
    parting = divergence(one.history, other.history)
    return Comparison(one.side, other.side, _changes(one, other), plans, parting)


def _changes(*runs: _Run) -> dict[str, dict[str, SideBySideChange]]:
    found: dict[str, dict[str, SideBySideChange]] = {}
    for f in dict.fromkeys([f for run in runs for f in run.whole]):
        found[f] = {}
        one, other = (run.batches.get(f, ()) for run in runs)
        for name, figure in FIGURES.items():
            a, b = (figure.read(run.whole[f]) if f in run.whole else None for run in runs)
            found[f][name] = SideBySideChange(a, b, significance.is_beyond(one, other, figure))
    return found


def differences(a: Plan, b: Plan) -> list[Difference]:
    """The fields that affect the run and differ."""
    return [
        Difference(field, getattr(a, field), getattr(b, field))
        for field in a.__struct_fields__
        if field not in PROVENANCE and getattr(a, field) != getattr(b, field)
    ]


def divergence(a: Sequence[Op], b: Sequence[Op]) -> Divergence | None:
    """Ignores nodes if one of the histories has none, as those of earlier versions."""
    events: list[Iterable[Op]] = [a, b]
    if not all(any(op.node for op in history) for history in events):
        events = [(msgspec.structs.replace(op, node=None, via=None) for op in history) for history in events]
    for position, (op_a, op_b) in enumerate(zip_longest(*events)):
        if op_a != op_b:
            return Divergence(position, op_a, op_b)
    return None


def _read(run: RunDir) -> _Run:
    plan = without_secrets(run.read_plan())
    history = StoredHistory(run.history) if has_rounds(run) else read_if_it_fits(run.history)
    span_s = duration_s(history)
    if isinstance(history, StoredHistory):
        whole, batches = significance.streamed_batches(history, span_s)
    else:
        stats = operation_stats(history, total=significance.ALL)
        whole = {row.f: Batch(row, span_s) for row in [*stats[-1:], *stats[:-1]]}  # the total first
        batches = significance.batches(history, span_s)
    operations = {f: _figures(*batch) for f, batch in whole.items()}
    side = Side(str(run.path), plan, span_s, len(history), operations=operations)
    results = run.read_results(Results)
    if results is not None:
        side = msgspec.structs.replace(
            side,
            status=results.status,
            summary=results.summary,
            checkers={part.checker: part.status for part in results.verdict.parts},
            faults=_faults(results.faults),
            incidents={each.name: each for each in results.drill.incidents} if results.drill else {},
        )
    return _Run(side, history, whole, batches)


def _figures(stats: OperationStats, span_s: float) -> Figures:
    return Figures(
        stats.total,
        stats.ok,
        stats.fail,
        stats.info,
        stats.ok / span_s if span_s > 0 else 0.0,
        {name.replace(" ", "_"): stats.latency_ms(fraction) for name, fraction in QUANTILES.items()},
    )


def _faults(entries: Sequence[FaultEntry]) -> dict[str, FaultCounts]:
    found: dict[str, list[FaultEntry]] = {}
    for entry in entries:
        found.setdefault(entry.fault, []).append(entry)
    return {
        fault: FaultCounts(
            len(own),
            sum(entry.observed is True for entry in own),
            sum(entry.healed_s is not None for entry in own),
        )
        for fault, own in found.items()
    }
