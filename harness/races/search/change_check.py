"""Checks a change, for `--races-since`: it tries each request that the change has touched, and then asks the
base which of the results are old.

The old state comes from running a few tests at the base, and not from a file. So no pull request has to
regenerate anything, and the verdict depends on no cache.

An old race counts as new if its function is renamed together with each test that calls it directly. That
also happens if the change alters a table's constraints, and the tests find their tables ready instead of
making them. A dropped constraint that has guarded a write fails the check even if its table has an old or
accepted race. The check is vacuous if the tests import another copy of the changed code, as they do after
`pip install .`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Final

from stormcellar.checkers.serial.changes import bare_name
from stormcellar.harness.overlaps.names import comparable
from stormcellar.harness.races.guards.changes import ChangedCode
from stormcellar.harness.races.guards.comparison import HazardComparison
from stormcellar.harness.races.guards.places import OpenHazard, classify_places, records_of
from stormcellar.harness.races.model.messages import Frame
from stormcellar.harness.races.model.operations import Operation
from stormcellar.harness.races.model.own_files import is_own_file
from stormcellar.harness.races.model.pairs import Pair, Pairs
from stormcellar.harness.races.model.results import Finding
from stormcellar.harness.races.model.revisions import files_at
from stormcellar.harness.races.planning.touched import pairs_of_change, paths_of, touched_hazards
from stormcellar.harness.races.report.books import uncompared_tables
from stormcellar.harness.races.report.early_tasks import findings_of_tasks
from stormcellar.harness.races.report.verdict import ChangeResult, SuiteResult
from stormcellar.harness.races.search.base_runs import Base
from stormcellar.source_paths import short_path

ROUTES_MAX: Final = 4
"""At the base, the guard of a write is looked for with the tests of this many routes."""


def check_change(result: SuiteResult, search: Callable[[], None] = lambda: None) -> None:
    """Leaves only the pairs of the change in the result, lets `search` try them, and then removes the
    findings that are old. Raises `Failed` and `InvalidInput`."""
    suite, options, usual = result.suite, result.options, result.pairs
    checked = result.change = ChangeResult()
    result.pairs, result.suspects.candidates, result.suspects.early_tasks = Pairs([], 0), {}, []
    change = ChangedCode(files_at(options.base, options.root), suite)
    if usual.chosen:
        _add_touched_at_base(result, checked, change)
    _note_writes(result, checked, change)
    checked.hazards = list(touched_hazards(result.suspects.ledger.hazards, change.operations))
    pairs, result.suspects.candidates = pairs_of_change(suite, usual, change.operations, checked.hazards)
    result.pairs, paths = Pairs(pairs, 0), paths_of(suite)
    checked.paths = {pair.digest: paths[pair.first.id] + paths[pair.second.id] for pair in pairs}
    if pairs:
        checked.lacks_base = True
        search()
        _compare(result, checked, change)
        checked.lacks_base = False


def _add_touched_at_base(result: SuiteResult, checked: ChangeResult, change: ChangedCode) -> None:
    """Only the base shows who has entered a deleted function, and which constraints are gone. For the latter,
    one writer of each table is enough."""
    writers = [each for each in result.suite.operations if each.writes and each.id not in change.operations]
    if not writers or not (change.removes_functions or change.removes_statements):
        return
    of_tables = {table: writer for writer in writers for table in writer.writes}
    asked = writers if change.removes_functions else list(of_tables.values())
    base = Base(result, change)
    base.watch([(each, each) for each in asked])
    checked.unseen_at_base = sorted({each.route for each in asked if not base.has_seen(each)})
    checked.dropped = base.dropped_constraints()
    tables = {guard.table for guard in checked.dropped}
    change.operations.update(
        each.id for each in writers if not tables.isdisjoint(map(bare_name, each.writes))
    )
    change.operations.update(base.touched_operations())


def _note_writes(result: SuiteResult, checked: ChangeResult, change: ChangedCode) -> None:
    """Notes the writes that the change has touched, and those that it may have without any test."""
    written: set[Frame] = set()
    for write in result.suite.writes:
        frames = {*write.frames, *(frame for each in write.assessments for frame in each.frames)}
        written |= frames
        if write.request in change.operations or any(change.has_line(*frame[:2]) for frame in frames):
            checked.writes.add(write)
    writing_lines = {frame[:2] for frame in written}
    writers = {name for file, _, name in written if is_own_file(file) and not change.is_test(file)}
    checked.other_copies = change.other_copies()
    checked.untested = [
        f"{short_path(file)}:{lines.start}"
        for file, lines in change.writing_calls(writers)
        if file not in checked.other_copies and writing_lines.isdisjoint((file, line) for line in lines)
    ]


def _compare(result: SuiteResult, checked: ChangeResult, change: ChangedCode) -> None:
    """Only runs the tests of the findings, the unguarded writes and the early tasks at the base."""
    suite, options = result.suite, result.options
    operations = {operation.id: operation for operation in suite.operations}
    pairs = [pair for pair in result.pairs.chosen if _findings_of(result, pair)]
    tasks = [(id, task) for id, task in suite.early_tasks if id in change.operations and id in operations]
    alone = [*_writers_of(checked.hazards), *(operations[id] for id, _ in tasks)]
    base = Base(result, change)
    base.watch([*((pair.first, pair.second) for pair in pairs), *((each, each) for each in alone)])

    checked.dropped |= base.dropped_constraints()
    uncompared, is_for_sqlite = uncompared_tables(suite, options), options.database == "sqlite"
    restored = classify_places(
        replace(suite, guards=suite.guards | checked.dropped), uncompared, is_for_sqlite
    )
    present = records_of(suite, uncompared, is_for_sqlite)
    comparison = HazardComparison(
        present, base.records_of(alone), restored.hazards if checked.dropped else None
    )
    for novelty in filter(None, map(comparison.novelty, checked.hazards)):
        is_allowed = novelty.lost and comparable(novelty.accepted_name) in result.accepted
        (checked.allowed if is_allowed else checked.novelties).append(novelty)
    new_tasks = [(id, task) for id, task in tasks if not base.queues_early(operations[id], task)]
    result.suspects.early_tasks = findings_of_tasks(suite, options, new_tasks)

    _drop_allowed(result, checked)
    wanted = {pair: _differences_of(_findings_of(result, pair)) for pair in pairs}
    for digest, old in base.differences({pair: own for pair, own in wanted.items() if own}).items():
        _drop_old(result, checked, digest, old)
    for own in result.results.values():  # a finding has stood for each of these, and may be gone
        for id, symptoms in own.unproved.items():
            own.unproved[id] = [symptom for symptom in symptoms if symptom.is_accepted(result.accepted)]
    checked.base_errors = base.errors


def _findings_of(result: SuiteResult, pair: Pair) -> list[Finding]:
    own = result.results.get(pair.digest)
    return [found for found in own.found if not found.is_accepted(result.accepted)] if own else []


def _differences_of(findings: Iterable[Finding]) -> set[str]:
    return {difference for found in findings for difference in found.differences.values()}


def _writers_of(hazards: Sequence[OpenHazard]) -> list[Operation]:
    writers: list[Operation] = []
    for hazard in hazards:
        of_routes: dict[str, Operation] = {}
        for exposure in hazard.exposures:
            of_routes.setdefault(exposure.operation.route, exposure.operation)
        writers += list(of_routes.values())[:ROUTES_MAX]
    return list(dict.fromkeys(writers))


def _drop_allowed(result: SuiteResult, checked: ChangeResult) -> None:
    """Whoever allows the removal of a guard accepts the race that it has prevented."""
    for novelty in checked.allowed:
        origins = result.origins_of(novelty.hazard)
        routes = {exposure.operation.route for exposure in novelty.hazard.exposures}
        for own in result.results.values():
            own.found = [each for each in own.found if not (each.origin in origins and each.route in routes)]


def _drop_old(result: SuiteResult, checked: ChangeResult, digest: str, old: set[str]) -> None:
    """Removes the findings of a pair whose differences are all among the `old` ones, or accepted."""
    own, remaining = result.results[digest], list[Finding]()
    for found in own.found:
        unaccepted = found.unaccepted(result.accepted)
        new = [name for name in unaccepted if found.differences[name] not in old]
        checked.old_names.update(set(unaccepted) - set(new))
        if new or not unaccepted:
            remaining.append(found)
            checked.new_names.update(new)
        else:
            checked.old_origins.add(found.origin)
    own.found = remaining
