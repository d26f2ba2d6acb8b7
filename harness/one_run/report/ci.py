"""The options `--junit` and `--github`, and the files and annotations that they produce."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.known_secrets import without_secrets

if TYPE_CHECKING:
    from stormcellar.harness.one_run.report.suites import Suite


def add_flags(parser: argparse._ActionsContainer) -> None:
    parser.add_argument(
        "--junit", type=_output_file, metavar="FILE", help="also write the verdict as JUnit XML"
    )
    parser.add_argument(
        "--github",
        action="store_true",
        help="print annotations for GitHub Actions (automatic inside a workflow)",
    )


def _output_file(text: str) -> Path:
    """Checks the path before the run, not after it."""
    path = Path(text)
    if os.path.isdir(path) or not os.path.isdir(path.parent):  # unlike a Path's, they never raise
        raise argparse.ArgumentTypeError(f"{text} is not a file in an existing directory")
    return path


def is_requested(args: argparse.Namespace) -> bool:
    """Whether `publish` would write anything."""
    on_github = os.environ.get("GITHUB_ACTIONS") == "true" or bool(os.environ.get("GITHUB_STEP_SUMMARY"))
    return args.junit is not None or args.github or on_github


def publish(args: argparse.Namespace, suites: Sequence[Suite], env: Mapping[str, str] = os.environ) -> None:
    """Annotations go to standard error, as standard output may be JSON. Raises `ArtifactsError`."""
    from stormcellar.harness.one_run.report.github import SUMMARY_BYTES_MAX, annotation_lines, summary
    from stormcellar.harness.one_run.report.junit import junit  # slow imports, which few commands need

    if args.junit is not None:
        write_atomically(args.junit, junit(suites), is_report=True)
    if args.github or env.get("GITHUB_ACTIONS") == "true":
        for line in annotation_lines(suites):
            print(without_secrets(line), file=sys.stderr)
    if path := env.get("GITHUB_STEP_SUMMARY"):
        try:
            with Path(path).open("a", encoding="utf-8", errors="replace") as file:
                file.write(without_secrets(summary(suites, SUMMARY_BYTES_MAX - file.tell())))
        except OSError as error:
            raise ArtifactsError(f"{path} could not be written: {error.strerror or error}") from None
