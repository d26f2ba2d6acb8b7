"""The terminal report of `harness check`."""

from __future__ import annotations

from typing import Final

from rich.console import Console

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.escape import brief
from stormcellar.terminal import Text

STYLES: Final = {
    "valid": "green",
    "vacuous": "yellow",
    "unknown": "yellow",
    "invalid": "red",
    "failed": "red",
}
"""By the status of a verdict or a run."""
PANELS_MAX: Final = 3


def render_check(console: Console, file: str, verdict: Verdict, panels_max: int = PANELS_MAX) -> None:
    """Prints the verdict on one file, and its counterexamples."""
    status = verdict.status.value
    line = Text.assemble((f"{status:<8}", f"bold {STYLES[status]}"), f" {file}  ")
    console.print(
        line.append(brief(verdict.summary), "dim" if verdict.status is Status.VALID else ""), soft_wrap=True
    )
    if panels_max and (verdict.status is Status.INVALID or verdict.parts):
        from stormcellar.harness.one_run.report import counterexample, timeline  # slow imports

        glyphs = timeline.glyphs_of(console)
        said = brief(verdict.summary)
        for panel in counterexample.panels(
            verdict, console.width, glyphs, "shown by --json", panels_max, said
        ):
            console.print(panel)
