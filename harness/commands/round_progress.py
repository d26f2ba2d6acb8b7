"""The progress of a long run in the terminal."""

from __future__ import annotations

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status
from stormcellar.escape import print_error
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.rounds import RoundRecord
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.observer import SILENT, Observer
from stormcellar.harness.core.runner.run import Pieces
from stormcellar.harness.one_run.analysis.live_anomaly import is_followed
from stormcellar.harness.one_run.long_run.play import RoundsObserver
from stormcellar.harness.one_run.report.checked_file import STYLES
from stormcellar.harness.one_run.report.live import Live
from stormcellar.harness.one_run.report.round_table import in_words
from stormcellar.terminal import Console, Text


class RoundProgress(RoundsObserver):
    """Even if it `is_quiet`, it reports a violation at once, on standard error."""

    def __init__(self, run_dir: RunDir, is_quiet: bool) -> None:
        self._run_dir, self._is_quiet = run_dir, is_quiet
        self._console = Console()

    def of_round(self, plan: Plan, pieces: Pieces, run_dir: RunDir) -> Observer:
        if self._is_quiet:
            return SILENT
        follow = run_dir if not plan.stop_on_violation and is_followed(pieces.workload, plan) else None
        return Live(self._console, plan, pieces.requested, follow)

    def reads_at_end(self, count: int) -> None:
        if not self._is_quiet:
            line = f"reading the keys of {counted(count, 'earlier round')} again ..."
            self._console.print(Text(line), soft_wrap=True)

    def on_record(self, record: RoundRecord) -> None:
        line = in_words(record)
        if record.status != Status.VALID.value:
            line += f"; see {RunDir(self._run_dir.path / record.folder).report}"
        if not self._is_quiet:
            self._console.print(Text(line, STYLES[record.status]), soft_wrap=True)
        elif record.status == Status.INVALID.value:
            print_error("harness", line)
