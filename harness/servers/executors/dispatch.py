"""Hands a case to its executor."""

from __future__ import annotations

import dataclasses
from pathlib import Path

from msgspec.structs import replace

from stormcellar.harness.cluster.binaries.news import read_news, watching
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.servers.executors.assignment import Assignment
from stormcellar.harness.servers.executors.cluster.run import in_own_process, play_on_cluster
from stormcellar.harness.servers.executors.single_node.resting_case import is_at_rest, play_at_rest
from stormcellar.harness.servers.executors.single_node.session import play_on_single_node
from stormcellar.harness.servers.executors.unshrunk import sort_unshrunk
from stormcellar.harness.servers.model.result import CaseResult, Dropped


def play_case(assignment: Assignment, definition: Definition, folder: Path) -> CaseResult | Dropped:
    """Plays a case in a process of its own. If it fails or is inconclusive, `folder` becomes its run
    directory, and each of its proofs gets one beside that. Raises `DiskAlmostFull`."""
    if not assignment.unreached:
        return _play(assignment, definition, folder)
    with watching(assignment.unreached) as watch:
        result = _play(assignment, dataclasses.replace(definition, code_watch=watch), folder)
        return replace(result, code=read_news(watch.log)) if isinstance(result, CaseResult) else result


def _play(assignment: Assignment, definition: Definition, folder: Path) -> CaseResult | Dropped:
    if assignment.known.unshrunk:
        return in_own_process(sort_unshrunk, assignment, definition, folder)
    is_new = not assignment.known.wanted  # a repetition gets a cluster, as its replay does
    if is_new and assignment.guide is None and is_at_rest(assignment.case, assignment.known.resting):
        return in_own_process(play_at_rest, assignment, definition, folder)
    play = play_on_single_node if assignment.case.is_for_single_node else play_on_cluster
    return play(assignment, definition, folder)
