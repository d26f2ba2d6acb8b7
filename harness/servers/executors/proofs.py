"""Makes the further results of a job, each of which has a run directory beside the job's own."""

from __future__ import annotations

import dataclasses
import shutil
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from stormcellar.checkers.dumps.namespaces import NamespaceHistory, namespaces_of
from stormcellar.checkers.kinds import causes
from stormcellar.checkers.verdict import Cause, Status
from stormcellar.harness.core.plan.plan import replay_command
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.rounds import CLUSTER, PlayedRound
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.executors.cluster.failures import result_of_round
from stormcellar.harness.servers.model.result import CaseResult, Timing


class SiblingFolders:
    """The source of the folders beside that of a job."""

    def __init__(self, folder: Path) -> None:
        self.parent = folder.parent
        self._names = (folder.with_name(f"{folder.name}.{number}") for number in count(1))

    def new(self) -> Path:
        return next(self._names)

    def keep(self, played: PlayedRound) -> PlayedRound:
        """Copies the records and the logs of a round, without the folder of its running cluster. Returns the
        round as if it had been played there."""
        assert played.summary is not None
        target, plan, trial = self.new(), played.plan, played.trial
        shutil.rmtree(target, ignore_errors=True)
        with suppress(shutil.Error):  # such as a socket among the nodes' files
            shutil.copytree(
                played.summary.run_dir, target, symlinks=True, ignore=shutil.ignore_patterns(CLUSTER)
            )
        if (target / SCHEDULE).is_file():
            plan = replace(plan, schedule=str(target / SCHEDULE))
            trial = replace(trial, replay=replay_command(plan))
            RunDir(target).write_plan(plan)
        summary = dataclasses.replace(played.summary, run_dir=target, plan=plan)
        return played._replace(plan=plan, trial=trial, summary=summary)


def saved(played: PlayedRound) -> Path:
    """Writes the results and the report of a round, and returns their folder."""
    assert played.summary is not None
    save(played.summary)
    return played.summary.run_dir


def discard(played: PlayedRound) -> None:
    if played.summary is not None:
        shutil.rmtree(played.summary.run_dir, ignore_errors=True)


def proof_of(played: PlayedRound, is_shrunk: bool = False) -> CaseResult:
    """The result of a failed round whose files stay."""
    timing = Timing(rest_s=round(played.seconds, 2))
    result = replace(result_of_round(played), timing=timing)
    return result.with_evidence(folder=saved(played).name, is_shrunk=is_shrunk)


def namespaces_in(played: PlayedRound) -> list[NamespaceHistory]:
    if played.summary is None or not played.plan.namespaces:
        return []
    return list(namespaces_of(played.summary.history, catalog.comparison_of(played.plan)).values())


def causes_of(played: PlayedRound) -> list[Cause]:
    """Those of its violations, the most basic first."""
    if played.summary is None or played.trial.status != Status.INVALID.value:
        return []
    return [cause for cause in causes(played.summary.verdict) if str(cause) in played.trial.violations]


def with_only(played: PlayedRound, kept: Sequence[Cause]) -> PlayedRound:
    """The round with only these of its causes."""
    return played if len(kept) == len(causes_of(played)) else played._replace(trial=_only(played.trial, kept))


def _only(trial: Trial, kept: Sequence[Cause]) -> Trial:
    if not kept:
        evidence = replace(trial.evidence, gap="")
        return replace(
            trial, status=Status.VALID.value, cause="", reason=None, violations={}, evidence=evidence
        )
    violations = {str(cause): trial.violations[str(cause)] for cause in kept}
    return replace(
        trial, cause=str(kept[0]), reason=kept[0], summary=violations[str(kept[0])], violations=violations
    )
