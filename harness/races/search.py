"""Searches the pairs of a suite whose results are not known, and keeps the results for the next command."""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Cause
from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.records.atomic_write import ArtifactsError
from stormcellar.harness.definitions.journey.accepted import accepted_names
from stormcellar.harness.one_run.report.search_notes import EarlierFinding
from stormcellar.harness.races.batch_process import why_no_sandbox
from stormcellar.harness.races.code import digest_of, surroundings
from stormcellar.harness.races.memory import SuiteMemory
from stormcellar.harness.races.operations import Suite
from stormcellar.harness.races.options import ACCEPTED, FOLDER, RaceOptions
from stormcellar.harness.races.pairs import Pair, batches, pairs_of, requests_of
from stormcellar.harness.races.phase import CHECKER, SuitePhase
from stormcellar.harness.races.replay import for_django
from stormcellar.harness.races.replay.databases.choice import choose
from stormcellar.harness.races.results import (
    Assignment,
)
from stormcellar.harness.races.verdict import SuiteResult
from stormcellar.harness.search.accepted_names import append_names
from stormcellar.harness.search.ledger import Entry, Ledger
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.player import Player

RERUN_MIN_S: Final = 300.0
RERUN_SLOWDOWN: Final = 10


def search_suite(suite: Suite, options: RaceOptions) -> SuiteResult:
    """Searches a suite for races, and keeps the results, so that the next command continues after Ctrl-C."""
    result = SuiteResult(options, suite, pairs_of(suite))
    if not (pairs := result.pairs.chosen):
        return result
    try:
        for_django.check_version()
        result.database = choose(options.database, suite.vendors, suite.is_async)
    except InvalidInput as error:
        result.error = str(error)
        return result
    around = digest_of(
        result.database.kind,
        surroundings(options.root, options.environment),
        options.ignored,
        options.is_strict,
    )
    memory = SuiteMemory(options.root / FOLDER / "searched.json", suite, around)
    ledger = Ledger(options.root / FOLDER / "failures" / "race")
    try:
        result.accepted = set(accepted_names(options.root / ACCEPTED))
        if not options.searches_again:
            result.results = memory.results_for(pairs)
            result.forget_unproved()
            result.remembered = len(result.results)
        try:
            if result.waiting:
                _search(result, ledger)
        finally:
            if result.tries:
                with _noting_failure(result):
                    memory.keep(pairs, result.results)
        if options.accepts:
            _accept(result)
        with _noting_failure(result):
            update_ledger(ledger, result)
    except (Failed, InvalidInput, OSError) as error:
        result.error = str(error)
    return result


@contextmanager
def _noting_failure(result: SuiteResult) -> Iterator[None]:
    """A project that is read-only still gets its verdict."""
    try:
        yield
    except (OSError, ArtifactsError) as error:
        result.why_not_kept = str(error)


def _search(result: SuiteResult, ledger: Ledger) -> None:
    """If the time may run out, the pairs of earlier findings come first."""
    suite, options, pairs = result.suite, result.options, result.waiting
    progress.conclude(_announcement(result))
    if lack := why_no_sandbox(options.root):
        progress.conclude(
            f"There is no sandbox here ({lack}). Some tests run a second time, as they are. A replay "
            "cannot write files, start programs or use the network through Python, but NOTHING PROTECTS your "
            "files and servers from libraries in C, such as a database driver that is used without the ORM."
        )
    parts = list(batches(pairs, suite))
    if options.seconds < math.inf:
        failed = {entry.pair for entry in ledger.entries().values()}
        for part in parts:
            part.sort(key=lambda pair: pair.name not in failed)
        parts.sort(key=lambda part: part[0].name not in failed)
    assignments = (_assignment(part, result, has_sandbox=not lack) for part in parts)
    with closing(SuitePhase(assignments, result)) as phase:
        Search([phase], Player(), phase, most=sys.maxsize).run()


def _announcement(result: SuiteResult) -> str:
    text = f"The requests of the tests form {counted(len(result.pairs.chosen), 'pair')} that may race."
    if result.remembered:
        text += f" An earlier search has the results of {result.remembered:,}, which leaves"
        text += f" {len(result.waiting):,}."
    return f"{text} Searching on {result.database.words}."


def _assignment(pairs: list[Pair], result: SuiteResult, has_sandbox: bool) -> Assignment:
    suite, options = result.suite, result.options
    files = {suite.tests.get(id.test) for id in requests_of(pairs)}
    return Assignment(
        options.command,
        result.database.kind,
        pairs,
        tests={test: file for test, file in suite.tests.items() if file in files},
        makes_tables=suite.makes_tables,
        has_sandbox=has_sandbox,
        ignored=options.ignored,
        is_strict=options.is_strict,
        accepted=None if options.accepts else result.accepted,
        failing={found.origin for found in result.failing if not options.accepts},
        rerun_s=max(RERUN_MIN_S, RERUN_SLOWDOWN * suite.seconds),
    )


def _accept(result: SuiteResult) -> None:
    names = {name for found in filter(result.can_fail, result.found) for name in found.names}
    if new := sorted(names - result.accepted):
        append_names(result.options.root / ACCEPTED, new)
        result.accepted.update(new)
        result.newly_accepted = len(new)


def update_ledger(ledger: Ledger, result: SuiteResult) -> None:
    """Keeps the failing findings, and notes what has become of the others. A command that has not run the
    tests of a finding says nothing about it."""
    of_pairs = {pair.name: result.results.get(pair.digest) for pair in result.pairs.chosen}
    seen = result.names
    for folder, entry in ledger.entries().items():
        names = set(entry.cause.kinds if entry.cause else ()) - result.accepted
        searched = of_pairs.get(entry.pair)
        if not names or names & seen:
            ledger.forget(folder)
        elif searched and not (searched.gaps or searched.is_apart or searched.waits_for):
            result.earlier.append(EarlierFinding(entry.name, "absent", "its requests were searched again"))
            ledger.forget(folder)
        elif entry.pair in of_pairs:
            result.earlier.append(
                EarlierFinding(entry.name, "untried", "its pair was not searched completely")
            )
    for found in result.failing:
        pair = next(name for name, searched in of_pairs.items() if searched and found in searched.found)
        ledger.keep(Entry(Cause(CHECKER, found.names), found.title, pair=pair))
