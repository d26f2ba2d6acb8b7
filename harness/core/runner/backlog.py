"""Estimates the work that a slow service still has queued, for requests whose clients have given up.

A server that needs 0.25 s for a request serves four in a second. Ten clients that give up after two seconds
send five, so its queue only grows, and every request times out although nothing is broken. Before anything is
judged, the clients therefore pause for as long as the abandoned requests should take. For a fast service that
is no time at all, so one that is really stuck gains nothing.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.op_errors import is_held_back
from stormcellar.checkers.stats import quantile

DRAIN_MIN_NS: Final = 500_000_000
DRAIN_MAX_NS: Final = 300_000_000_000
"""A shorter backlog needs no pause, and nobody would wait for a longer one."""
USUAL_SHARE: Final = 0.1
"""The quantile of the latencies that counts as the time for one request. The slower ones include waiting."""
MARGIN: Final = 1.5
_TIMEOUT: Final = re.compile(r"time.?out|timed out|no answer", re.IGNORECASE)

Timed = tuple[Op, int]
"""A completion, and the time since its invocation in ns."""


class Backlog(NamedTuple):
    """The `requests` that clients gave up on since `node` last served their kind, and the time that they take
    together."""

    node: str
    requests: int
    work_ns: int

    @property
    def drain_ns(self) -> int:
        return round(MARGIN * self.work_ns)


def timed(events: Sequence[Op]) -> list[Timed]:
    began: dict[int | str, int] = {}
    found = []
    for op in events:
        if op.type == "invoke":
            began[op.process] = op.time
        elif op.process != NEMESIS and op.process in began:
            found.append((op, op.time - began.pop(op.process)))
    return found


def usual_latencies(completions: Sequence[Timed]) -> Mapping[str, int]:
    """The time for one request in ns, by kind of operation. A kind that never succeeded gets the longest."""
    latencies: dict[str, list[float]] = defaultdict(list)
    for op, took_ns in completions:
        if op.type == "ok":
            latencies[op.f].append(took_ns)
    usual = {f: round(quantile(sorted(each), USUAL_SHARE)) for f, each in latencies.items()}
    longest = max(usual.values(), default=0)
    return defaultdict(lambda: longest, usual)


def was_abandoned(op: Op) -> bool:
    """Whether a request was sent, and its client gave up waiting."""
    error = str(op.error)
    return op.type != "ok" and bool(_TIMEOUT.search(error)) and not is_held_back(error)


def largest_backlog(events: Sequence[Op], is_served: Callable[[Op], bool]) -> Backlog | None:
    """None if no node has one that is worth a pause."""
    completions = timed(events)
    usual = usual_latencies(completions)
    abandoned: dict[str, dict[str, int]] = defaultdict(lambda: defaultdict(int))
    for op, _ in completions:
        if is_served(op):
            abandoned[op.node or ""][op.f] = 0
        elif was_abandoned(op):
            abandoned[op.node or ""][op.f] += 1
    backlogs = [
        Backlog(node, sum(counts.values()), sum(count * usual[f] for f, count in counts.items()))
        for node, counts in abandoned.items()
    ]
    largest = max(backlogs, key=lambda each: each.work_ns, default=None)
    return largest if largest and largest.drain_ns >= DRAIN_MIN_NS else None
