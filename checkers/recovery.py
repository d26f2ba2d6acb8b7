"""Measures the time from the end of faults until each coordinator serves an operation again.

The clock starts with the first request after the healing, because a node cannot serve while its clients are
silent, as in Maelstrom's quiet time. If an earlier request was still waiting, that time counts, too.

It sets no limit, which is left to a run's quiet phase, but each node must run again;
`checkers/availability.py` finds operations that should have succeeded. The caller knows the faults and the
coordinators.
"""

from __future__ import annotations

import sys
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Any, NamedTuple

from stormcellar.checkers.availability import answered
from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.stats import quantile
from stormcellar.checkers.verdict import Status, Verdict


class FaultFreePeriod(NamedTuple):
    """`faults` ended at `start_ns`, and no other began until `end_ns` (None: the end of the run)."""

    faults: tuple[str, ...]
    start_ns: int
    end_ns: int | None


class _Requests(NamedTuple):
    """The requests to one node: when each began, in order, and when it and all earlier ones had ended."""

    starts_ns: list[int]
    latest_ends_ns: list[int]


@dataclass
class Recovery:
    """A `Checker`. `coordinator_of` an invocation: the node that received it, or None. A coordinator that
    received no operation in a period is left out there. `stayed_down`: by node, why it did not run again
    after a fault had ended it. Invalid if there is one, else valid.

    `details`: `healings` ([{faults, healed_s, recovered_s: {node: seconds, or None if it served nothing in
    the period}}]), `worst_s` (None: nothing was measured), `never` (the number of Nones) and, over all
    periods, `by_node` {node: {p50, max}} in seconds; `stayed_down`, if there is one.
    """

    name = "recovery"

    periods: Sequence[FaultFreePeriod]
    coordinator_of: Callable[[Op], str | None]
    stayed_down: Mapping[str, str] = field(default_factory=dict)

    def check(self, history: list[Op]) -> Verdict:
        active, served, requests = self._times(history)
        healings: list[dict[str, Any]] = []
        by_node: dict[str, list[float]] = {}
        worst: tuple[float, str, FaultFreePeriod] | None = None
        never = 0
        for period in self.periods:
            recovered: dict[str, float | None] = {}
            for node in sorted(active):
                if _first(active[node], period) is None:
                    continue
                first = _first(served.get(node, []), period)
                if first is None:
                    recovered[node] = None
                    never += 1
                    continue
                seconds = (first - period.start_ns - _silence_ns(requests[node], period, first)) / 1e9
                recovered[node] = round(seconds, 6)
                by_node.setdefault(node, []).append(seconds)
                if worst is None or seconds > worst[0]:
                    worst = seconds, node, period
            healings.append(
                {"faults": list(period.faults), "healed_s": period.start_ns / 1e9, "recovered_s": recovered}
            )
        details: dict[str, Any] = {
            "healings": healings,
            "worst_s": None if worst is None else round(worst[0], 6),
            "never": never,
            "by_node": {
                node: {"p50": round(quantile(sorted(seconds), 0.5), 6), "max": round(max(seconds), 6)}
                for node, seconds in sorted(by_node.items())
            },
        }
        if self.stayed_down:
            details["stayed_down"] = dict(self.stayed_down)
            summary = f"{', '.join(self.stayed_down)} did not come back after a fault: "
            return Verdict(self.name, Status.INVALID, summary + "; ".join(self.stayed_down.values()), details)
        return Verdict(self.name, Status.VALID, _summary(worst, never, len(self.periods)), details)

    def _times(
        self, history: list[Op]
    ) -> tuple[dict[str, list[int]], dict[str, list[int]], dict[str, _Requests]]:
        """By node, in order: the times of all invocations and completions, those of successful completions,
        and the requests."""
        active: dict[str, list[int]] = {}
        served: dict[str, list[int]] = {}
        spans: dict[str, list[tuple[int, int]]] = {}
        for operation in pair(history):
            node = self.coordinator_of(operation.invoke)
            done, start_ns = operation.completion, operation.invoke.time
            if node is None:
                continue
            ended = [] if done is None else [done.time]
            active.setdefault(node, []).extend(at for at in (start_ns, *ended) if at >= 0)
            spans.setdefault(node, []).append((start_ns, sys.maxsize if done is None else done.time))
            if done is not None and done.time >= 0 and answered(done):
                served.setdefault(node, []).append(done.time)
        for times in (*active.values(), *served.values()):
            times.sort()
        return active, served, {node: _requests(sorted(of_node)) for node, of_node in spans.items()}


def _requests(spans: Sequence[tuple[int, int]]) -> _Requests:
    return _Requests([start for start, _ in spans], list(accumulate((end for _, end in spans), max)))


def _silence_ns(requests: _Requests, period: FaultFreePeriod, served_ns: int) -> int:
    """For how long a node had no request, between the healing and the first request after it."""
    at = bisect_left(requests.starts_ns, period.start_ns)
    if at == len(requests.starts_ns) or requests.starts_ns[at] > served_ns:
        return 0
    busy_until_ns = max(period.start_ns, requests.latest_ends_ns[at - 1] if at else 0)
    return max(0, requests.starts_ns[at] - busy_until_ns)


def _first(times: Sequence[int], period: FaultFreePeriod) -> int | None:
    at = bisect_left(times, period.start_ns)
    if at == len(times) or (period.end_ns is not None and times[at] >= period.end_ns):
        return None
    return times[at]


def _summary(worst: tuple[float, str, FaultFreePeriod] | None, never: int, periods: int) -> str:
    if worst is None and not never:
        return f"not measured: {'no operation followed the faults' if periods else 'no fault ended'}"
    parts = []
    if worst is not None:
        seconds, node, period = worst
        slowest = f"(slowest: {node}, after {', '.join(period.faults)})"
        parts.append(
            f"nodes served again within {seconds:.3f} s of the first request after a fault {slowest}"
        )
    if never:
        times = "in one case" if never == 1 else f"in {never:,} cases"
        parts.append(f"{times}, a node served nothing before the next fault or the end of the run")
    return "; ".join(parts)
