"""Turns the scheduler's batches into assignments, with all that their processes must know."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from stormcellar.harness.races.model.limits import REPEATED_IF_FAILING, REPEATED_MIN, REPEATED_PER_REQUEST
from stormcellar.harness.races.model.operations import Suite
from stormcellar.harness.races.model.pairs import requests_of
from stormcellar.harness.races.model.results import Assignment, EarlierTries, OwnDatabases
from stormcellar.harness.races.model.turns import Aim
from stormcellar.harness.races.planning.scheduler import History, PlannedTurn, batches, has_tries, sequence
from stormcellar.harness.races.report.verdict import SuiteResult

RERUN_MIN_S: Final = 300.0
RERUN_SLOWDOWN: Final = 10


def assignments(result: SuiteResult, history: History, has_sandbox: bool) -> Iterator[Assignment]:
    """Each assignment is made once the earlier ones are in the `result`. If a batch is killed, a new one
    takes over the turns that were not given up with it."""
    progress = _Progress(result, history)
    groups = sequence(result.suspects.candidates, result.pairs.chosen, history, list(result.suite.tests))
    for turns in batches(groups, progress.is_due):
        while turns:
            killed = result.work.killed_batches
            yield _assignment(turns, result, history, has_sandbox)
            progress.update()
            turns = list(filter(progress.is_due, turns)) if result.work.killed_batches > killed else []


class _Progress:
    """What the batches so far have left to do."""

    def __init__(self, result: SuiteResult, history: History) -> None:
        self._result, self._history = result, history
        self.update()

    def update(self) -> None:
        result = self._result
        self._waiting, self._proved = {pair.digest for pair in result.waiting}, result.proved_aims
        most = REPEATED_IF_FAILING if result.fails else _repetitions_max(result)
        self._may_repeat = result.work.repeated < most

    def is_due(self, planned: PlannedTurn) -> bool:
        if planned.aim in self._proved or (planned.depth.is_repetition and not self._may_repeat):
            return False
        digest = planned.pair.digest
        return digest in self._waiting and has_tries(planned, self._result.results.get(digest), self._history)


def _repetitions_max(result: SuiteResult) -> int:
    return max(
        REPEATED_MIN, REPEATED_PER_REQUEST * sum(pair.kind == "itself" for pair in result.pairs.chosen)
    )


def _assignment(
    turns: Sequence[PlannedTurn], result: SuiteResult, history: History, has_sandbox: bool
) -> Assignment:
    suite, options = result.suite, result.options
    pairs = {planned.pair.digest: planned.pair for planned in turns}
    operations = requests_of(list(pairs.values()))
    files = {suite.tests.get(id.test) for id in operations}
    earlier = EarlierTries(
        failing={found.origin for found in result.failing if not result.proves_each_name},
        postponed=result.postponed,
        rechecks=pairs.keys() & history.rechecks,
        begun={digest: result.results[digest] for digest in pairs if digest in result.results},
        proved=result.proved_aims,
        repeated=result.work.repeated,
        tried=dict(Counter(group for own in result.results.values() for group in own.standing.groups)),
    )
    return Assignment(
        options.command,
        result.database.kind,
        list(pairs.values()),
        tests={test: file for test, file in suite.tests.items() if file in files},
        has_sandbox=has_sandbox,
        ignored=options.ignored,
        is_strict=options.is_strict,
        accepted=None if result.proves_each_name else result.accepted,
        rerun_s=rerun_s(suite),
        earlier=earlier,
        own=own_databases(result),
        logs=suite.logs,
        turns=[planned.turn for planned in turns],
        aims=[aim for aim in _aims(result) if aim.operation in operations],
        is_of_change=result.change is not None,
        repetitions_max=_repetitions_max(result),
    )


def rerun_s(suite: Suite) -> float:
    return max(RERUN_MIN_S, RERUN_SLOWDOWN * suite.seconds)


def own_databases(result: SuiteResult) -> OwnDatabases:
    suite = result.suite
    return OwnDatabases(
        makes_tables=suite.makes_tables,
        originals=None if result.options.runs_once else suite.originals,
        vendors=suite.vendors,
        basis=result.database.basis,
        may_fall_back=result.database.basis == "assumed" and suite.vendors == {"sqlite"} and not result.tries,
    )


def _aims(result: SuiteResult) -> Iterator[Aim]:
    """The check of a change only aims at what it has touched. The other hazards of the same table then
    explain a race on their own columns."""
    hazards = every = result.suspects.ledger.hazards
    if result.change is not None:
        hazards = result.change.hazards
    for hazard in hazards:
        table, line, _ = hazard.site
        others = [each for each in every if each.site.table == table and result.change is not None]
        old = frozenset(f"{table}.{name}" for each in others for name in each.columns - hazard.columns)
        for id in dict.fromkeys(exposure.operation.id for exposure in hazard.exposures):
            file, number = line[:2] if line else ("", 0)
            yield Aim(hazard.key, hazard.hazard, id, table, file, number, old)
