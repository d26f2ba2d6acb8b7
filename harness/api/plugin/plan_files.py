"""`pytest --chaos FOLDER`: repeats the runs whose plans are in files called `*.plan.json`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from stormcellar.checkers.verdict import Status
from stormcellar.harness.api.plugin.terminal_summary import PLAN_RUN
from stormcellar.harness.core.plan.plan_file import is_our_plan, read_plan_file
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.kept_failure import OTHER_COURSE, is_of_failure
from stormcellar.harness.one_run.trial import play
from stormcellar.harness.search.fuzz.campaign import PLAN_SUFFIX
from stormcellar.harness.servers.reproducer.description import described_in
from stormcellar.harness.servers.reproducer.regression_test import RegressionTest, read_kept
from stormcellar.harness.servers.reproducer.replay import ReplayTally, play_once


class PlanFile(pytest.File):
    def collect(self) -> Iterator[PlanRun]:
        yield PlanRun.from_parent(self, name="run")


class PlanRun(pytest.Item):
    """Fails if the run is invalid, unknown or not completed. A finding of a real server is played until luck
    is an unlikely reason for its passing."""

    def runtest(self) -> None:
        if (kept := read_kept(self.path)) is not None:
            with described_in(self.path.parent):
                self._play_finding(kept)
            return
        plan = complete(read_plan_file(str(self.path)).settings, ())
        result = play(plan, catalog.assemble(plan))
        if result.is_failure or result.status == Status.UNKNOWN.value:
            pytest.fail(f"{result.status}: {result.summary}\n\n{result.replay}", pytrace=False)
        notes = [OTHER_COURSE] if is_of_failure(self.path) else []
        self.stash[PLAN_RUN] = result.status, result.summary, notes

    def _play_finding(self, kept: RegressionTest) -> None:
        tally = ReplayTally(kept.cause)
        for _ in range(kept.plays_needed):
            trial, folder = play_once(kept)
            tally.trials.append(trial)
            if tally.status not in (Status.VALID.value, Status.VACUOUS.value):
                break
        notes = [*filter(None, [kept.baseline.changed_version(RunDir(folder))])]
        if tally.status != Status.VALID.value:
            message = f"{trial.status}: {tally.sentence_of(trial)}\n\n{tally.in_words()}; see {folder}"
            pytest.fail("\n".join([message, *notes]), pytrace=False)
        self.stash[PLAN_RUN] = tally.status, tally.in_words(), notes


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> PlanFile | None:
    is_test = file_path.name.endswith(PLAN_SUFFIX) and is_our_plan(file_path)
    return PlanFile.from_parent(parent, path=file_path) if is_test else None
