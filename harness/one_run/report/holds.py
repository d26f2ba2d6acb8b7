"""Says which holds of the fault `delay` have come last before a violation."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.verdict import Status, Verdict, deciding
from stormcellar.harness.core.interfaces.cluster import ThreadHold
from stormcellar.harness.one_run.report.counterexample import LabeledOperation, counterexamples

PLACES_MAX: Final = 40
SHOWN: Final = 3
SLACK_S: Final = 0.01
"""The times of holds come from another process, and often from another machine."""


def last_holds(verdict: Verdict, history: Iterable[Op]) -> tuple[ThreadHold, ...]:
    """One hold for each place, the most suspicious first. Those are the ones that fill the operations of the
    counterexample, and then the latest ones at the failed node. Only shrinking shows which are needed."""
    if verdict.status is not Status.INVALID or not (holds := _holds_in(history)):
        return ()
    violation = next(iter(deciding(Status.INVALID, verdict.parts)), verdict)
    example = next(counterexamples(violation), None)
    steps = [step for step in example.steps if step.completed_ns > 0] if example else []
    end_s = max([step.completed_ns / 1e9 for step in steps], default=violation.details.get("at_s", math.inf))
    shares = {hold: _share(hold, steps) for hold in holds if hold.at_s <= end_s + SLACK_S}
    of_place, node = defaultdict[str, float](float), violation.details.get("node")
    for hold, share in shares.items():
        of_place[hold.place] += share

    def suspicion(hold: ThreadHold) -> tuple[float, ...]:
        return of_place[hold.place], shares[hold], hold.node == node, hold.at_s + hold.held_s

    by_place: dict[tuple[str, bool], ThreadHold] = {}
    for hold in sorted(shares, key=suspicion, reverse=True):
        if len(by_place) < PLACES_MAX or hold.is_long:
            by_place.setdefault((hold.place, hold.is_long), hold)
    return tuple(by_place.values())


def holds_in_words(holds: Sequence[ThreadHold]) -> list[str]:
    """A line for each of the first few, and for the first long one."""
    shown = dict.fromkeys([*holds[:SHOWN], *[hold for hold in holds if hold.is_long][:1]])
    return [f"a thread was held at {hold}" for hold in shown]


def _holds_in(history: Iterable[Op]) -> list[ThreadHold]:
    values = [op.value for op in history if op.process == NEMESIS and isinstance(op.value, dict)]
    return [hold for value in values for hold in msgspec.convert(value.get("holds", []), list[ThreadHold])]


def _share(hold: ThreadHold, steps: Sequence[LabeledOperation]) -> float:
    """The largest part of an operation's time that this hold explains."""
    shares = [0.0]
    for step in steps:
        start_s, end_s = step.invoked_ns / 1e9 - SLACK_S, step.completed_ns / 1e9 + SLACK_S
        if start_s <= hold.at_s <= end_s - hold.held_s:
            shares.append(hold.held_s / (end_s - start_s))
    return max(shares)
