"""Writes the results and the report of an analyzed run into its directory."""

from __future__ import annotations

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import ArtifactsError, RunDir, read_lines
from stormcellar.harness.core.runner.node_status import StatusSample
from stormcellar.harness.one_run.analysis.summary import RunSummary, as_json
from stormcellar.harness.one_run.report import statements
from stormcellar.harness.one_run.report.counterexample import counterexamples
from stormcellar.harness.one_run.report.explanation.of_run import bookkeeping_of, explanation_of, is_users
from stormcellar.harness.one_run.report.explanation.text import STATEMENTS_FILE
from stormcellar.harness.one_run.report.html import page
from stormcellar.harness.one_run.report.html.rounds import page_of_rounds
from stormcellar.harness.one_run.report.plots import plots, plots_of_rounds
from stormcellar.harness.overlaps.diagnosis.value import Explanation
from stormcellar.harness.statements.recording import Recording, encoded, read_recording
from stormcellar.harness.statements.traces.exchange import read_traces


def save(summary: RunSummary, recording: Recording | None = None) -> str | None:
    """Writes the ledger, the results and the report into the run directory. Returns an error message if that
    fails, as the verdict is worth printing all the same. `recording` is that of a run that has just ended."""
    run_dir = RunDir(summary.run_dir)
    try:
        if recording is not None and (recording.steps or recording.stops):
            write_atomically(run_dir.steps, encoded(recording))
        run_dir.write_faults(summary.entries)
        run_dir.write_results(as_json(summary))
        if summary.rounds:
            save_page_of_rounds(summary)
            return None
        status_samples = read_lines(run_dir.status_samples, StatusSample)
        involved = {step.start for example in counterexamples(summary.verdict) for step in example.steps}
        traces = read_traces(run_dir.traces, involved or range(10))
        explanation = _explained(summary, run_dir, recording)
        write_atomically(run_dir.report, page(summary, status_samples, traces, explanation).encode())
        pictures = {} if bookkeeping_of(summary.verdict) else plots(summary, status_samples)
        for name, drawn in pictures.items():
            write_atomically(run_dir.path / name, drawn.encode())
    except ArtifactsError as error:
        return str(error)
    return None


def save_page_of_rounds(summary: RunSummary) -> None:
    """Writes the page and the plots of a long run. Raises `ArtifactsError`."""
    pictures = plots_of_rounds(summary)
    write_atomically(RunDir(summary.run_dir).report, page_of_rounds(summary, pictures).encode())
    for name, drawn in pictures.items():
        write_atomically(summary.run_dir / name, drawn.encode())


def _explained(summary: RunSummary, run_dir: RunDir, recording: Recording | None) -> Explanation:
    """Also writes the list of statements to which the explanation refers."""
    if summary.status != Status.INVALID.value:
        return explanation_of(summary)
    recording = recording or read_recording(run_dir.steps)
    explanation = explanation_of(summary, recording)
    if explanation.rows and (recording.steps or recording.stops):
        hidden = {op.index for op in summary.history if not is_users(op, summary.verdict)}
        steps = [step for step in recording.steps if step.operation not in hidden]
        listed = statements.lines(steps, summary.history, recording.start_ns)
        write_atomically(run_dir.path / STATEMENTS_FILE, "".join(f"{line}\n" for line in listed).encode())
    return explanation
