"""The names with which release 0.3 ordered its tries. They only import, and decide nothing any more.

`planning/scheduler.py` has the one order.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum
from itertools import combinations
from typing import NamedTuple

from stormcellar.harness.overlaps.derivation.deriver import Derived
from stormcellar.harness.races.model import limits
from stormcellar.harness.races.model.operations import Operation, Suite
from stormcellar.harness.races.model.pairs import Pair, Pairs
from stormcellar.harness.races.model.results import PairResult
from stormcellar.harness.races.model.turns import Depth
from stormcellar.harness.races.planning import scheduler
from stormcellar.harness.races.report.verdict import SuiteResult
from stormcellar.harness.races.setups.derived import derived_setups
from stormcellar.harness.races.setups.replays import PATIENCE_S
from stormcellar.harness.races.setups.setups import PairSetup, Setups

OF_EARLIER_FINDING, CHANGED = -2, -1
SHARE_OF_DISTINCT = 0.6
LATE_ROUND, LOOK_ALIKE_ROUND, OTHER_PATH_TRIES_MAX = 3, 2, 4
CANDIDATES_MAX, AHEAD_MAX, PAIRS_PER_REQUEST = limits.CANDIDATES_MAX, 16, 4
SLOW_MIN_S, SLOWDOWN, RECENT_MAX = 5.0, 10, 100


class Novelty(IntEnum):
    FIRST = -1
    NEW = 0
    REPETITION = 1
    POSTPONED = 2


class Promise(IntEnum):
    REFUSAL = 0
    LIMIT = 1
    ORDINARY = 2


class Visit(NamedTuple):
    pairs: list[Pair]
    share_ends_s: float


class Slow(Exception):
    def __init__(self, operation: Operation) -> None:
        self.operation = operation


class Patience:
    """The time that a replay gets, which is now always the same."""

    is_short = False
    limit_s = PATIENCE_S

    def note(self, duration_s: float) -> None:
        """Does nothing, because no duration changes the limit."""


def promise_of(pair: Pair) -> Promise:
    return Promise.REFUSAL if pair.has_refusal else Promise.ORDINARY


def has_first_tries(pair: Pair, result: PairResult | None) -> bool:
    return not pair.is_late and (result is None or result.standing.has_new)


def batches(pairs: Sequence[Pair], suite: Suite) -> Iterator[list[Pair]]:
    """The pairs in the scheduler's batches, each of them once."""
    groups = scheduler.sequence({}, pairs, scheduler.History(), list(suite.tests))
    for turns in scheduler.batches(groups, lambda planned: planned.depth is Depth.ALL):
        yield [planned.pair for planned in turns]


def first_pass(result: SuiteResult, *_: object) -> list[Visit]:
    return [Visit(pairs, result.options.seconds) for pairs in batches(result.waiting, result.suite)]


def with_write_backs_first(pairs: Pairs, suite: Suite) -> Pairs:
    """Returns the pairs as they are, because the scheduler puts those of write-backs among its unguarded
    writes."""
    return pairs


def distinct_pairs(suite: Suite) -> Iterator[Pair]:
    """Any two distinct requests that change rows of a common table."""
    distinct = {each.signature: each for each in reversed(suite.operations) if each.status < 500}
    for one, two in combinations(reversed(distinct.values()), 2):
        if one.changes & two.changes:
            yield Pair("other", one, two)


def setups_of_other_paths(setups: Setups, pair: Pair) -> Iterator[tuple[Derived, PairSetup]]:
    return derived_setups(setups, pair, setups.at_home(pair.first))
