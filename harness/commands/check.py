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

from stormcellar.checkers.formats import Format, name_of
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.linear import Progress
from stormcellar.checkers.model_names import ALLOWED, EXPECTED
from stormcellar.checkers.models import FailedCas
from stormcellar.checkers.registry import CHECKERS
from stormcellar.checkers.stats import MIN_OK
from stormcellar.checkers.verdict import Status, Verdict, worst
from stormcellar.duration import parse_seconds
from stormcellar.escape import brief, one_line, print_error
from stormcellar.harness.commands.exit_codes import CODES, EXIT_REFUSED
from stormcellar.harness.commands.output import EXIT, print_json, print_line
from stormcellar.harness.core.plan.settings import SHARE_OK, PlanError
from stormcellar.harness.one_run.analysis.check import (
    JOBS_MAX,
    NilReads,
    consistency_model,
    file_check,
    histories_in,
    parse_bytes,
    verdicts,
)
from stormcellar.harness.one_run.analysis.history_file import initial_value
from stormcellar.harness.one_run.analysis.own_model import model_of
from stormcellar.harness.one_run.report import ci
from stormcellar.whole_number import whole

ALL_PANELS_MAX: Final = 50
"""The number of counterexamples that --all prints."""
EXPLAINED_MAX: Final = 3
"""Further invalid files only get one line."""


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Check histories recorded by Stormcellar, Jepsen, Maelstrom, Porcupine and other\n"
        "tools; see docs/reference/history-format.md. The exit code is that of the worst verdict.\n\n"
        "A history in which a kind of operation hardly ever succeeded is vacuous, not\n"
        "valid (see --min-ok). A cas that found another value counts as a success. In\n"
        "other tools' files, so does a kind of operation whose outcomes are all unknown,\n"
        "unless no operation at all was answered."
    )
    parser.usage = "%(prog)s [options] FILE [FILE ...]"
    parser.epilog = CODES
    parser.add_argument(
        "files", nargs="+", metavar="FILE", help="a file, a run's directory, latest, or - for standard input"
    )
    _add_checks(parser.add_argument_group("what to check"))
    _add_reading(parser.add_argument_group("how to read the files"))
    _add_limits(parser.add_argument_group("limits"))
    _add_output(parser.add_argument_group("output"))


def _add_checks(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add(
        "--model",
        type=_model,
        metavar="NAME",
        help="the data type: a name from `harness list models`, or MODULE:CLASS for your own (default: "
        "inferred from the operations)",
    )
    add(
        "--expect",
        type=consistency_model,
        choices=EXPECTED,
        metavar="MODEL",
        help=f"the consistency model that the history must satisfy (default: the strongest); {ALLOWED}",
    )
    add(
        "--consistency-models",
        dest="expect",
        type=_one_model,
        metavar="MODEL",
        help="the same as --expect, as elle-cli and Maelstrom call it",
    )
    add(
        "--checker",
        choices=CHECKERS,
        metavar="NAME",
        help=f"use this checker instead of linearizability: {', '.join(CHECKERS)}",
    )
    add(
        "--initial",
        type=initial_value,
        default=UNSET,
        metavar="VALUE",
        help="the initial value of each object, as JSON or text (default: null, or 0 for counters)",
    )
    add(
        "--total",
        type=initial_value,
        metavar="AMOUNT",
        help="the sum of all balances of a bank (default: the total that most reads found)",
    )
    SHARE_OK.add_to(group, "min_ok", MIN_OK)


def _add_reading(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    formats = [form.value for form in Format]
    add("--format", choices=formats, help="the format of the files (default: inferred from their content)")
    add(
        "--field",
        type=_field,
        action="append",
        default=[],
        metavar="NAME=ROLE",
        help="say what a field of the file means, such as Val=value, Trace=ignore, or Op:0=get for the "
        "code of an operation; can be repeated",
    )
    add(
        "--excerpt",
        action="store_true",
        help="the files lack their beginning, so values may have been written before the first line "
        "(default: inferred from a completion without its invocation)",
    )
    add(
        "--independent",
        action=argparse.BooleanOptionalAction,
        help="read values as [key value] pairs, as jepsen.independent writes them (default: inferred from "
        "their shape)",
    )
    add(
        "--failed-cas",
        choices=get_args(FailedCas),
        help="whether a failed cas proves that the key had another value: never (ignore), always (observe), "
        "or only if its error is mismatch (default: ignore for EDN, observe for Jepsen's logs, mismatch for "
        "JSON lines)",
    )
    add(
        "--nil-reads",
        choices=get_args(NilReads),
        default="value",
        help="what a read of nil means: that the key had no value (value), or nothing at all, as in Knossos "
        "(unknown) (default: %(default)s)",
    )


def _add_limits(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add(
        "--time-limit",
        type=parse_seconds,
        metavar="TIME",
        help="stop checking a file after this long, and report what is known by then (default: no limit)",
    )
    add(
        "--memory-limit",
        type=parse_bytes,
        metavar="SIZE",
        help="stop checking a file that needs more memory than this, such as 500M or 4G, and report what "
        "is known by then (default: the free memory)",
    )
    add(
        "--jobs",
        type=whole(1, JOBS_MAX),
        default=1,
        metavar="N",
        help="check this many files in parallel (default: %(default)s)",
    )


def _add_output(group: argparse._ArgumentGroup) -> None:
    add = group.add_argument
    add(
        "--all",
        action="store_true",
        help="report every kind of anomaly, every key that is not linearizable, and all wrong elements, in "
        "every file",
    )
    add("--html", type=Path, metavar="OUT", help="draw the verdict of one file as a page")
    add("--svg", type=Path, metavar="OUT", help="draw the verdict of one file as a picture")
    add("--json", action="store_true", help="print only one line of JSON for each file")
    ci.add_flags(group)


def _model(spec: str) -> str:
    try:
        model_of(spec)
    except HistoryError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return spec


def _one_model(names: str) -> str:
    if "," in names:
        raise argparse.ArgumentTypeError("a check has one model, so run it with --expect for each of these")
    return consistency_model(names)


def _field(text: str) -> tuple[str, str]:
    name, _, role = text.rpartition("=")
    if not name or not role:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=ROLE, such as Val=value")
    return name, role


def run(args: argparse.Namespace, words: Sequence[str]) -> int:
    """Checks each file by itself; one that cannot be read does not stop the others."""
    origins = histories_in(args.files)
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
        total=args.total,
        excerpt=args.excerpt,
    )
    results: list[tuple[str, Verdict | str]] = []
    violations = 0

    def shows_explanation() -> bool:
        return violations < EXPLAINED_MAX or args.all or args.json

    def explains() -> bool:
        return shows_explanation() or ci.is_requested(args)

    for file, verdict in zip(
        names, verdicts(options, origins, partial(_progress, names), explains), strict=True
    ):
        results.append((file, verdict))
        is_violation = isinstance(verdict, Verdict) and verdict.status is Status.INVALID
        _print(file, verdict, args, is_brief=is_violation and not shows_explanation())
        violations += is_violation
    if violations > EXPLAINED_MAX and not (args.all or args.json):
        print_line(
            f"only the first {EXPLAINED_MAX} of {violations:,} invalid files were explained; for another "
            "one, check it alone, or pass --all or --json"
        )
    if ci.is_requested(args):
        from stormcellar.harness.one_run.report.suites import suite_of_file  # slow import

        ci.publish(args, [suite_of_file(file, verdict) for file, verdict in results])
    if any(isinstance(verdict, str) for _, verdict in results):
        return EXIT_REFUSED
    return EXIT[worst(verdict.status for _, verdict in results if isinstance(verdict, Verdict))]


def _print(file: str, verdict: Verdict | str, args: argparse.Namespace, is_brief: bool) -> None:
    """`verdict`: an error message if the file cannot be read. If it `is_brief`, it only gets one line."""
    if isinstance(verdict, str):
        print_error("harness", verdict)
    if args.json:
        print_json(as_json(file, verdict))
    elif isinstance(verdict, Verdict) and _is_one_plain_line(verdict, is_brief):
        print_line(one_line(f"{verdict.status.value:<8} {file}  {brief(verdict.summary)}"))
    elif isinstance(verdict, Verdict):
        from stormcellar.harness.one_run.report.checked_file import PANELS_MAX, render_check  # slow imports
        from stormcellar.terminal import Console

        panels_max = ALL_PANELS_MAX if args.all else PANELS_MAX
        render_check(Console(), file, verdict, 0 if is_brief else panels_max)


def _is_one_plain_line(verdict: Verdict, is_brief: bool) -> bool:
    """Whether Rich is not needed, whose import takes longer than many checks: the output has no colours, and
    there is no counterexample."""
    has_colours = sys.stdout.isatty() or "FORCE_COLOR" in os.environ
    return not has_colours and (is_brief or (verdict.status is Status.VALID and not verdict.parts))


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
