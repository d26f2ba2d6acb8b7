"""The output of results, and the exit codes of verdicts."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any, Final

from stormcellar.checkers.verdict import Status
from stormcellar.escape import print_error
from stormcellar.harness.commands.exit_codes import EXIT_FAILED
from stormcellar.harness.one_run.report import ci
from stormcellar.json_text import json_text
from stormcellar.known_secrets import without_secrets
from stormcellar.stdout import silence_stdout

if TYPE_CHECKING:
    from stormcellar.harness.one_run.analysis.summary import RunSummary

EXIT: Final = {Status.VALID: 0, Status.INVALID: 1, Status.UNKNOWN: 2, Status.VACUOUS: 3}


def print_json(value: dict[str, Any]) -> None:
    print_line(json_text(value, order="deterministic"))


def print_line(line: str) -> None:
    """If the pipe is closed, nothing is printed, so that the exit code is still the verdict."""
    try:
        print(without_secrets(line), flush=True)
    except BrokenPipeError:
        silence_stdout()


def add_report_flags(parser: argparse._ActionsContainer) -> None:
    """Adds the options that `report_run` reads."""
    parser.add_argument("--verbose", action="store_true", help="list every fault with its evidence")
    parser.add_argument("--json", action="store_true", help="print only the results, as one JSON object")
    ci.add_flags(parser)


def report_run(summary: RunSummary, args: argparse.Namespace) -> int:
    """Prints the report or JSON, writes the files for CI, and returns the exit code."""
    from stormcellar.harness.one_run.analysis.summary import as_json
    from stormcellar.harness.one_run.report import (
        console,  # slow imports, and `harness check` uses this module
    )
    from stormcellar.harness.one_run.report.suites import suite_of_run
    from stormcellar.terminal import Console

    if summary.failures:  # first, so that a terminal shows the verdict last
        print_error("harness", "; ".join(summary.failures))
    if args.json:
        print_json(as_json(summary))
    else:
        console.render(Console(), summary, args.verbose)
    if ci.is_requested(args):
        ci.publish(args, [suite_of_run(summary)])
    return EXIT_FAILED if summary.failures else EXIT[summary.verdict.status]
