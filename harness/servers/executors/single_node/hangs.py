"""Finds the scripts after which a whole node stops responding.

Such a hang leaves the commands of all clients without a result, so the history does not say which one is to
blame. A cluster would wait for each of the remaining scripts in turn, which takes minutes, and then suspect
the innocent ones. So one client sends the scripts again, one after the other. The one at which the node stops
goes to a cluster, whose ordinary checkers decide whether that is a bug. If it is harmless by itself, the
cluster also gets those before it, because one of them may have left a lock or a transaction behind.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script, Scripts
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.doubt import doubt_about
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.search.shrink.namespaces import WAIT_S, plan_for, play_scripts, without_moments
from stormcellar.harness.servers.executors.proofs import namespaces_in, saved
from stormcellar.harness.servers.executors.single_node.resting import RestingNodes


def prove_hang(
    hung: PlayedRound, nodes: RestingNodes, definition: Definition, folder: Path
) -> tuple[PlayedRound, str] | None:
    """Returns a run in `folder` and the command at which it hangs, or None if the scripts of the `hung` run
    are harmless for a single client. That run is invalid, or has a doubt if the machine was busy. Raises
    `Overdue` and `ClusterError`."""
    plan = replace(plan_for(hung.plan, has_faults=False), concurrency=1)
    if not (scripts := _sent_in(hung)):
        return None
    in_turn = nodes.play(plan, folder, Scripts(tuple(scripts), limit_s=WAIT_S))
    if not (nodes.has_hung and any(space.in_doubt for space in namespaces_in(in_turn))):
        return None
    *earlier, last = _sent_in(in_turn)
    # A node only owes what it has served before, so the last script comes after the run's first probes.
    culprit = Script(after=last.commands)
    played = _judged([culprit], plan, definition, folder)
    if played is None and earlier:
        played = _judged([*earlier, culprit], plan, definition, folder)
    return None if played is None else (played, last.commands[-1])


def _sent_in(played: PlayedRound) -> list[Script]:
    """The script of each namespace. It ends with the command that got no result, if there is one."""
    return [without_moments(space.script) for space in namespaces_in(played) if space.script.commands]


def _judged(
    scripts: Sequence[Script], plan: Plan, definition: Definition, folder: Path
) -> PlayedRound | None:
    """A run of these scripts on a cluster, or None if it has neither failed nor left a doubt."""
    shutil.rmtree(folder)
    given = Scripts(tuple(scripts), limit_s=WAIT_S)
    played = play_scripts(replace(plan, min_operations=1), given, definition, folder)
    if played.summary is not None and played.trial.status == Status.UNKNOWN.value:
        doubt = doubt_about(played.summary, (), *catalog.asked_for(played.plan, definition))
        played = played._replace(doubt=doubt)
    if played.trial.status != Status.INVALID.value and played.doubt is None:
        return None
    saved(played)
    return played
