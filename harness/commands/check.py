"""`harness check`: checks recorded history files."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, get_args

import msgspec
from msgspec import UNSET

from stormcellar.checkers.formats import Format, name_of, origins_of
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.linear import Progress
from stormcellar.checkers.model_names import ALLOWED, EXPECTED
from stormcellar.checkers.models import FailedCas
from stormcellar.checkers.registry import CHECKERS
from stormcellar.checkers.stats import MIN_OK
from stormcellar.checkers.verdict import Status, Verdict, worst
from stormcellar.duration import parse_seconds
from stormcellar.escape import brief, one_line, print_error
from stormcellar.harness.analysis.check import (
    JOBS_MAX,
    NilReads,
    consistency_model,
    file_check,
    parse_bytes,
    verdicts,
)
from stormcellar.harness.analysis.history_file import initial_value
from stormcellar.harness.analysis.own_model import model_of
from stormcellar.harness.commands.exit_codes import CODES, EXIT_REFUSED
from stormcellar.harness.commands.output import EXIT, print_json, print_line
from stormcellar.harness.plan import SETTINGS, PlanError
from stormcellar.harness.report import ci
from stormcellar.whole_number import whole

ALL_PANELS_MAX: Final = 50
"""The number of counterexamples that --all prints."""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Check recorded histories, of harness, Jepsen, Maelstrom, Porcupine and others. See\n"
        "docs/HISTORY_FORMAT.md. The exit code is that of the worst verdict, or 254 if a file cannot be\n"
        "read. A file in which a kind of operation hardly ever succeeded (--min-ok) is vacuous, not valid;\n"
        "a cas that found another value counts as a success. In other tools' files, so do operations whose\n"
        "outcomes are all unknown."
    )
    parser.epilog = CODES
    parser.add_argument(
        "files", nargs="+", metavar="FILE", help="a file, the directory of a run, latest, or - for the input"
    )
    add = parser.add_argument
    add(
        "--model",
        type=_model,
        metavar="NAME",
        help="model of the data: a name in harness list models, or MODULE:CLASS for your own (by default "
        "from the operations)",
    )
    add(
        "--checker",
        choices=CHECKERS,
        metavar="NAME",
        help=f"another checker than linearizability: {', '.join(CHECKERS)}",
    )
    formats = [form.value for form in Format]
    add("--format", choices=formats, help="format of the files (by default from their content)")
    add(
        "--failed-cas",
        choices=get_args(FailedCas),
        help="use a failed cas as evidence of another value: never (ignore), always (observe), or if its "
        "error is mismatch (by default: EDN ignore, Jepsen's log observe, JSON lines mismatch)",
    )
    add(
        "--independent",
        action=argparse.BooleanOptionalAction,
        help="values are [key value] pairs, as jepsen.independent writes them (by default from their shape)",
    )
    add(
        "--field",
        type=_field,
        action="append",
        default=[],
        metavar="NAME=ROLE",
        help="meaning of a field that has another name in the file, such as Val=value, Trace=ignore, or "
        "Op:0=get for the code of an operation; may be repeated",
    )
    add(
        "--initial",
        type=initial_value,
        default=UNSET,
        metavar="VALUE",
        help="value with which each object begins, as JSON or text (by default null, for counters 0)",
    )
    add(
        "--nil-reads",
        choices=get_args(NilReads),
        default="value",
        help="a read of nil found no value, or says nothing, as in Knossos (%(default)s)",
    )
    add(
        "--expect",
        type=consistency_model,
        choices=EXPECTED,
        metavar="MODEL",
        help=f"consistency model: {ALLOWED} (by default the strongest)",
    )
    SETTINGS["min_ok"].add_to(parser, "min_ok", MIN_OK)
    add(
        "--time-limit",
        type=parse_seconds,
        metavar="TIME",
        help="time for each file, after which the verdict has what is known (by default unlimited)",
    )
    add(
        "--memory-limit",
        type=parse_bytes,
        metavar="SIZE",
        help="memory for each file, such as 500M or 4G; one that needs more is refused, or its verdict has "
        "what is known (by default what is free)",
    )
    add(
        "--jobs",
        type=whole(1, JOBS_MAX),
        default=1,
        metavar="N",
        help="number of files checked in parallel (%(default)s)",
    )
    add(
        "--all",
        action="store_true",
        help="report every kind of anomaly, every key that is not linearizable, and all wrong elements",
    )
    add("--html", type=Path, metavar="OUT", help="draw the verdict of one file as a page")
    add("--svg", type=Path, metavar="OUT", help="draw the verdict of one file as a picture")
    parser.add_argument(
        "--json", action="store_true", help="print a line of JSON for each file, and nothing else"
    )
    ci.add_flags(parser)


def _model(spec: str) -> str:
    try:
        model_of(spec)
    except HistoryError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return spec


def _field(text: str) -> tuple[str, str]:
    name, _, role = text.rpartition("=")
    if not name or not role:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=ROLE, such as Val=value")
    return name, role


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    """Checks each file by itself; one that cannot be read does not stop the others."""
    origins = origins_of(args.files)
    names = [name_of(origin) for origin in origins]
    for name, role in args.field:
        if dict(args.field)[name] != role:
            raise PlanError(
                f"--field gives {name} two roles; for one kind of call only, use TYPE.{name}=ROLE"
            )
    options = file_check(
        len(origins),
        model=args.model,
        checker=args.checker,
        format=args.format,
        failed_cas=args.failed_cas,
        independent=args.independent,
        field=dict(args.field),
        initial=args.initial,
        nil_reads=args.nil_reads,
        expect=args.expect,
        min_ok=getattr(args, "min_ok", MIN_OK),
        time_limit=args.time_limit,
        memory_limit=args.memory_limit,
        jobs=args.jobs,
        all=args.all,
        html=args.html,
        svg=args.svg,
    )
    found = verdicts(options, origins, partial(_progress, names))
    results = []
    for file, verdict in zip(names, found, strict=True):
        results.append((file, verdict))
        _print(file, verdict, args)
    if ci.is_requested(args):
        from stormcellar.harness.report.suites import suite_of_file  # slow import

        ci.publish(args, [suite_of_file(file, verdict) for file, verdict in results])
    if any(isinstance(verdict, str) for _, verdict in results):
        return EXIT_REFUSED
    return EXIT[worst(verdict.status for _, verdict in results if isinstance(verdict, Verdict))]


def _print(file: str, verdict: Verdict | str, args: argparse.Namespace) -> None:
    """`verdict`: an error message if the file cannot be read."""
    if isinstance(verdict, str):
        print_error("harness", verdict)
    if args.json:
        print_json(as_json(file, verdict))
    elif isinstance(verdict, Verdict) and _is_one_plain_line(verdict):
        print_line(one_line(f"{verdict.status.value:<8} {file}  {brief(verdict.summary)}"))
    elif isinstance(verdict, Verdict):
        from stormcellar.harness.report.checked_file import PANELS_MAX, render_check  # slow imports
        from stormcellar.terminal import Console

        render_check(Console(), file, verdict, ALL_PANELS_MAX if args.all else PANELS_MAX)


def _is_one_plain_line(verdict: Verdict) -> bool:
    """Whether Rich is not needed, whose import takes longer than many checks: the output has no colours, and
    there is no counterexample."""
    has_colours = sys.stdout.isatty() or "FORCE_COLOR" in os.environ
    return not has_colours and verdict.status is Status.VALID and not verdict.parts


def as_json(file: str, verdict: Verdict | str) -> dict[str, Any]:
    """A line of `--json`."""
    if isinstance(verdict, str):
        return {"file": file, "status": "refused", "summary": verdict, "verdict": None}
    return {
        "file": file,
        "status": verdict.status.value,
        "summary": verdict.summary,
        "verdict": msgspec.to_builtins(verdict, enc_hook=str),
    }


@contextmanager
def _progress(files: Sequence[str], number: int) -> Iterator[Callable[[Progress], None] | None]:
    """Shows on a terminal which file is checked, and gives a function that shows how far its check is."""
    if not sys.stderr.isatty():
        yield None
        return
    from rich.console import Console  # slow imports
    from rich.markup import escape
    from rich.progress import Progress as Display

    with Display(console=Console(stderr=True), transient=True) as display:
        task = display.add_task("", total=len(files), completed=number)

        def show(progress: Progress) -> None:
            keys = f"{progress.keys_decided} of {progress.keys} keys, {progress.steps:,} steps"
            display.update(task, description=escape(one_line(f"{files[number]}: {keys}")))

        yield show
