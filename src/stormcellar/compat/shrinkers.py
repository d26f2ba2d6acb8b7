"""The two shrinkers of earlier releases, for programs that import them (`old_names.py`)."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import partial

from stormcellar.checkers.verdict import Cause
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.report.counterexample import LabeledOperation
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.shrink import script_passes, time_passes
from stormcellar.harness.search.shrink.predicates import FailsByChance, FailsByScript
from stormcellar.harness.search.shrink.shrinker import first_failing, shrink_case
from stormcellar.harness.search.shrink.smallest import play_afresh
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


def is_same(cause: str, found: str) -> bool:
    """`Cause.covers` for causes that are given as text, as in `runs.jsonl`."""
    return _parsed(cause).covers(_parsed(found))


def _parsed(text: str) -> Cause:
    checker, _, kinds = text.partition(": ")
    return Cause(checker, tuple(kinds.split(", ")) if kinds else ())


@dataclass
class Shrinker:
    cause: Cause | str
    tries: int
    limit_s: float
    on_smaller: Callable[[Case], None] = lambda _: None
    clock: Callable[[], float] = time.monotonic
    definition: Definition = NAMES_ONLY
    is_stopped: Callable[[], bool] = lambda: False

    def smallest(self, case: Case, steps: Sequence[LabeledOperation]) -> Case | None:
        cause = _parsed(self.cause) if isinstance(self.cause, str) else self.cause
        end_s = self.clock() + self.limit_s
        fails = FailsByChance(
            partial(play_afresh, self.definition),
            lambda trial: cause.covers(trial.reason),
            lambda: self.is_stopped() or self.clock() > end_s,
            self.clock,
            self.tries,
        )
        return time_passes.smallest(case, steps, fails, self.limit_s, self.on_smaller)


class ScriptShrinker:
    def __init__(
        self,
        tries: Tries,
        is_same: Callable[[Trial], bool],
        is_over: Callable[[], bool],
        on_try: Callable[[Case], None] = lambda _: None,
    ) -> None:
        self._fails = FailsByScript(tries.play, is_same, is_over, on_try)

    def first_failing(self, case: Case, suspects: Iterable[Collection[int]]) -> Case | None:
        return first_failing(script_passes.guesses(case, suspects), self._fails)

    def smallest(self, case: Case) -> Case:
        return shrink_case(case, script_passes.PASSES, self._fails)
