"""Hands a case to its executor."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from stormcellar.harness.cluster.binaries.news import read_news, watching
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.server_case import ExecutorName
from stormcellar.harness.servers.executors.assignment import Assignment
from stormcellar.harness.servers.executors.cluster.run import in_own_process, play_on_cluster
from stormcellar.harness.servers.executors.single_node.resting_case import play_at_rest
from stormcellar.harness.servers.executors.single_node.session import play_on_single_node
from stormcellar.harness.servers.executors.unshrunk import sort_unshrunk
from stormcellar.harness.servers.model.result import CaseResult, Dropped

Executor = Callable[[Assignment, Definition, Path], CaseResult | Dropped]
EXECUTORS: Final[Mapping[ExecutorName, Executor]] = {
    ExecutorName.CLUSTER: play_on_cluster,
    ExecutorName.FAILPOINTS: play_on_single_node,
    ExecutorName.SCRIPTS: partial(in_own_process, play_at_rest),
}


def play_case(assignment: Assignment, definition: Definition, folder: Path) -> CaseResult | Dropped:
    """Plays a case in a process of its own. If it fails or is inconclusive, `folder` becomes its run
    directory, and each of its proofs gets one beside that. Raises `DiskAlmostFull`."""
    if not assignment.unreached:
        return _play(assignment, definition, folder)
    with watching(assignment.unreached) as watch:
        result = _play(assignment, dataclasses.replace(definition, code_watch=watch), folder)
        return result.with_coverage(code=read_news(watch.log)) if isinstance(result, CaseResult) else result


def _play(assignment: Assignment, definition: Definition, folder: Path) -> CaseResult | Dropped:
    if assignment.known.unshrunk:
        return in_own_process(sort_unshrunk, assignment, definition, folder)
    return EXECUTORS[assignment.case.executor](assignment, definition, folder)
