"""Shrinks the failures of the workload `dumps`, with many candidates on each start of the cluster."""

from __future__ import annotations

import shutil
import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import Anomaly, NamespaceHistory, namespaces_of
from stormcellar.checkers.dumps.records import Script, Scripts, verb_of
from stormcellar.checkers.formats import read_history
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.interfaces.commands import DUMPS, SCRIPTS_MAX, Namespace
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.node_data import ask_for_data
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.shrink.candidates import Candidate, Line, ScriptShrinker, as_script
from stormcellar.harness.search.shrink.shrinker import Part, with_fewer

CANDIDATES: Final = 40
"""For each failure in each run."""
AT_ONCE_MAX: Final = 6
RUNS_MAX: Final = 7
COPIES: Final = 10
"""The smallest script is recorded in this many namespaces, which shows how reliably it fails."""
WAIT_S: Final = 5.0
"""For the replicas of a candidate."""
BRIEFLY_S: Final = 0.1


class Smallest(NamedTuple):
    """A script, with all the symptoms that it has shown, and those that its beginnings show `earlier`."""

    script: Script
    symptoms: frozenset[str]
    earlier: frozenset[str] = frozenset()


def plan_for(failed: Plan, has_faults: bool) -> Plan:
    """The plan in which scripts meet the same cluster as in a failed run, and if asked the same faults."""
    plan = replace(failed, workload=DUMPS, behaviours=(), round=0, writers=0, min_operations=0, traces=False)
    plan = replace(plan, schedule="")
    if failed.workload == DUMPS:
        plan = replace(plan, behaviours=failed.behaviours)
    if not (has_faults and plan.faults):
        return replace(plan, faults=(), unpromised=(), situation="", time_limit_s=BRIEFLY_S)
    return plan


def without_moments(script: Script) -> Script:
    return Script(script.commands)


def pool_of(spaces: Iterable[NamespaceHistory]) -> dict[str, set[str]]:
    pool = defaultdict[str, set[str]](set)
    for space in spaces:
        for each in space.executed:
            pool[verb_of(each.command)].add(each.command)
    return pool


def play_scripts(plan: Plan, scripts: Scripts, definition: Definition, folder: Path) -> PlayedRound:
    """Makes a run on a fresh cluster, whose files replace those in `folder`. Raises `Overdue`."""
    began_s, run_dir = time.monotonic(), RunDir(folder)
    shutil.rmtree(run_dir.nodes, ignore_errors=True)
    run_dir.nodes.mkdir(parents=True)
    write_atomically(folder / SCHEDULE, msgspec.json.encode(scripts) + b"\n")
    plan = replace(plan, schedule=str(folder / SCHEDULE), namespaces=len(scripts.scripts))
    run_dir.write_plan(plan)
    if scripts.symptom:
        ask_for_data(folder)
    with Tries(definition) as tries:
        trial = tries.play_round(plan, run_dir).trial
    if tries.last_run is None or tries.last_run.was_cut_short:
        abandonment.check_time()
    return PlayedRound(plan, trial, tries.last_run, ServerCase((plan,)), time.monotonic() - began_s)


def shrink_together(
    anomalies: Sequence[Anomaly],
    plan: Plan,
    definition: Definition,
    pool: Mapping[str, Collection[str]],
    end_s: float,
) -> list[Smallest | None]:
    """None for each anomaly that has not come back. It leaves the time to record each before `end_s`."""
    shrinkers = [
        ScriptShrinker(each.script if plan.faults else without_moments(each.script), pool)
        for each in anomalies
    ]
    seen: list[dict[Candidate, frozenset[str]]] = [{} for _ in anomalies]
    for number in range(RUNS_MAX):
        proposed = [[] if each.is_finished else each.candidates(CANDIDATES) for each in shrinkers]
        candidates = [
            (candidate, symptoms) for own, symptoms in zip(proposed, seen, strict=True) for candidate in own
        ]
        if not candidates:
            break
        Random(number).shuffle(candidates)  # a snapshot in between may hide the failures of the first ones
        played = _try(plan, [as_script(candidate) for candidate, _ in candidates], definition)
        spaces = namespaces_of(played.summary.history if played.summary else (), catalog.comparison_of(plan))
        for position, (candidate, symptoms) in enumerate(candidates, 1):
            space = spaces.get(Namespace.numbered(position))
            shown = [each.symptom for each in (*space.anomalies, *space.suspicions)] if space else []
            symptoms[candidate] = symptoms.get(candidate, frozenset()).union(shown)
        for anomaly, shrinker, own, symptoms in zip(anomalies, shrinkers, proposed, seen, strict=True):
            shrinker.learn([candidate for candidate in own if anomaly.symptom in symptoms[candidate]])
        if time.monotonic() + (1 + len(anomalies)) * played.seconds >= end_s:
            break
    return [
        _smallest(each.best, symptoms) if each.has_repeated else None
        for each, symptoms in zip(shrinkers, seen, strict=True)
    ]


def _smallest(best: Candidate, symptoms: Mapping[Candidate, frozenset[str]]) -> Smallest:
    positions, earlier = [line.position for line in best], set[str]()
    for tried, shown in symptoms.items():
        if len(tried) < len(best) and [line.position for line in tried] == positions[: len(tried)]:
            earlier |= shown
    return Smallest(as_script(best), symptoms[best], frozenset(earlier))


def shrink_run(
    run: RunDir, cause: Cause, definition: Definition, end_s: float
) -> tuple[Plan, Scripts] | None:
    """The smallest scripts for a recorded run with this cause, or None if it has not come back."""
    failed = run.read_plan()
    spaces = list(namespaces_of(read_history(run.history), catalog.comparison_of(failed)).values())
    if cause.checker != DUMPS:
        return _shrink_crash(spaces, cause, plan_for(failed, has_faults=True), definition, end_s)
    anomalies = [
        each
        for space in spaces
        for each in space.anomalies
        if each.symptom in (*cause.kinds, space.wanted_symptom)
    ]
    anomaly = min(anomalies, key=lambda each: len(each.script.commands))
    plan = plan_for(failed, anomaly.follows_fault)
    (smallest,) = shrink_together([anomaly], plan, definition, pool_of(spaces), end_s)
    return None if smallest is None else (plan, Scripts((smallest.script,) * COPIES, anomaly.symptom))


def _shrink_crash(
    spaces: Sequence[NamespaceHistory], cause: Cause, plan: Plan, definition: Definition, end_s: float
) -> tuple[Plan, Scripts] | None:
    """A crash strikes all namespaces, so each candidate needs a run. This first tries the namespaces that
    were under way, then deletes namespaces, and then the commands of the last one."""
    failed: list[list[Script]] = []

    def fails(scripts: list[Script]) -> list[Script] | None:
        scripts = scripts[:SCRIPTS_MAX]
        if not scripts or time.monotonic() >= end_s:
            return None
        if not cause.covers(_try(plan, scripts, definition).trial.reason):
            return None
        failed.append(scripts)
        return scripts

    def lines_fail(lines: list[Line]) -> list[Line] | None:
        return lines if lines and fails([as_script(tuple(lines))]) else None

    suspects = sorted([space for space in spaces if space.executed], key=lambda space: not space.in_doubt)
    scripts = [space.script if plan.faults else without_moments(space.script) for space in suspects]
    scripts = fails(scripts[: sum(space.in_doubt for space in suspects)]) or scripts
    scripts = with_fewer(scripts, scripts[::-1], _without, fails)
    if len(scripts) == 1:
        lines = list(ScriptShrinker(scripts[0]).best)
        with_fewer(lines, lines[::-1], _without, lines_fail)
    return (plan, Scripts(tuple(failed[-1]), str(cause))) if failed else None


def _without(parts: list[Part], gone: Sequence[Part]) -> list[Part]:
    """Compares identities, because several namespaces may have equal scripts."""
    identities = set(map(id, gone))
    return [part for part in parts if id(part) not in identities]


def _try(plan: Plan, scripts: Sequence[Script], definition: Definition) -> PlayedRound:
    with TemporaryDirectory(prefix="stormcellar-") as folder:
        return play_scripts(plan, Scripts(tuple(scripts), limit_s=WAIT_S), definition, Path(folder))
