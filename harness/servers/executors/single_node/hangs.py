"""Finds the script after which a whole node stops responding.

Such a hang leaves the commands of all clients without a result, so the history does not say which one is to
blame. A cluster would wait for each of the remaining scripts in turn, which takes minutes, and then suspect
the innocent ones. So one client sends the unfinished scripts again, and only the one at which the node stops
goes to a cluster, whose ordinary checkers decide whether that is a bug.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script, Scripts
from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.doubt import doubt_about
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.search.shrink.namespaces import WAIT_S, plan_for, play_scripts, without_moments
from stormcellar.harness.servers.executors.laboratory import namespaces_in
from stormcellar.harness.servers.executors.proofs import saved
from stormcellar.harness.servers.executors.single_node.resting import RestingNodes


def prove_hang(
    hung: PlayedRound, nodes: RestingNodes, definition: Definition, folder: Path
) -> tuple[PlayedRound, Script] | None:
    """Returns a run in `folder` with its only script, or None if no script of the `hung` run is enough by
    itself. That run is invalid, or has a doubt if the machine was busy. Raises `Overdue` and
    `ClusterError`."""
    plan = plan_for(hung.plan, has_faults=False)
    if not (scripts := _unfinished(hung)):
        return None
    in_turn = nodes.play(replace(plan, concurrency=1), folder, Scripts(tuple(scripts), limit_s=WAIT_S))
    if not (nodes.has_hung and (suspects := _unfinished(in_turn))):
        return None
    shutil.rmtree(folder)
    # A node only owes what it has served before, so the commands come after the run's first probes.
    culprit, plan = Script(after=suspects[-1].commands), replace(plan, min_operations=1)
    played = play_scripts(plan, Scripts((culprit,), limit_s=WAIT_S), definition, folder)
    if played.summary is not None and played.trial.status == Status.UNKNOWN.value:
        doubt = doubt_about(played.summary, (), *catalog.asked_for(played.plan, definition))
        played = played._replace(doubt=doubt)
    if played.trial.status != Status.INVALID.value and played.doubt is None:
        return None
    saved(played)
    return played, culprit


def _unfinished(played: PlayedRound) -> list[Script]:
    """Each of these scripts ends with the command that got no result."""
    spaces = namespaces_in(played)
    return [without_moments(space.script) for space in spaces if space.in_doubt and space.script.commands]
