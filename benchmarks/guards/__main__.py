"""Counts the removed guards that Stormcellar notices.

Public bugs are too few to steer the search by, but real projects are full of code that prevents races. This
benchmark removes those guards one at a time: row locks, F() expressions, conditional updates, handlers of
IntegrityError, and update_fields. It chooses a few tests that reach each guard, and asks three questions:

  noticed   The guard's function has an unguarded write that the unchanged project lacks.
  red       --races-since fails with a race or a lost guard in that function.
  proved    --races-accept names a finding that the unchanged project lacks.

  python -m benchmarks.guards list ~/shop --diff
  python -m benchmarks.guards run ~/shop --sample 20 --results shop.json --label before -- .venv/bin/pytest
  python -m benchmarks.guards table shop.json

The command after `--` must start pytest or `manage.py test` without naming any tests. It runs without a
sandbox, in a temporary copy of the folder. It must import the project from that copy, and not from an
editable installation, or the removals have no effect. The benchmark parses the project's files, so its own
Python must be at least as new as the project's. The same command continues after an interruption. To compare
two versions of Stormcellar, run it again with the other version and another --label.

A removal is only "probably found" if the search of the unchanged project was incomplete, and "elsewhere" if
what is new only names other functions. It is not counted if no test reaches the guard, if a test fails
without it, or if we know no faithful removal. Read the table with care:

- Not every removal is a bug, because a lock and an F() may back each other up. List the harmless ones in a
  TOML file for --harmless, with lines such as `"shop/orders/views.py:41" = "The lock above it is enough."`.
- An old race can hide a new one, if both make the same kind of error in one column and function.
- The whole suite may have the partner that a guard needs, but its search also has more in which to get lost.
- A new name could be chance, because each search runs once. Check that the names fit the guard.
"""

from __future__ import annotations

import argparse
import shlex
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path

from benchmarks.guards import listing, table, trial
from benchmarks.guards.listing import Guard
from benchmarks.guards.project import Problem, Project
from benchmarks.guards.results import QUESTIONS, Results, Settings, read


def count(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number from 0")
    return int(text)


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number from 1")
    return int(text)


def parser() -> argparse.ArgumentParser:
    main = argparse.ArgumentParser(
        "python -m benchmarks.guards",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    commands = main.add_subparsers(required=True)

    project = argparse.ArgumentParser(add_help=False)
    project.add_argument("folder", type=Path, help="the project, which is never changed")
    project.add_argument("--sample", type=positive, metavar="N", help="only N random guards (default: all)")
    project.add_argument("--seed", type=int, default=1, help="chooses the sample and the tests (1)")

    command = commands.add_parser("list", parents=[project], help="list the guards")
    command.set_defaults(function=list_guards)
    command.add_argument("--diff", action="store_true", help="also show each removal")

    choice = argparse.ArgumentParser(add_help=False, parents=[project])
    choice.add_argument("--results", type=Path, required=True, help="the file to begin or to continue")
    choice.add_argument(
        "--subfolder", type=Path, default=Path(), help="where in the project the command runs"
    )
    choice.add_argument("--tests", nargs="+", default=[], help="the tests to choose from (default: all)")
    choice.add_argument(
        "--tests-per-guard", type=positive, default=3, metavar="N", help="the most tests that run a guard (3)"
    )
    choice.add_argument(
        "--partners",
        type=count,
        default=2,
        metavar="N",
        help="the most other tests that change its table (2)",
    )
    choice.add_argument("command", nargs="+", help="after --, pytest or manage.py test, without any tests")

    labels = argparse.ArgumentParser(add_help=False)
    labels.add_argument("--harmless", type=Path, help='a TOML file of lines like "PROJECT/GUARD" = "reason"')

    command = commands.add_parser("plan", parents=[choice], help="choose the tests, but do not search")
    command.set_defaults(function=print_plan)

    command = commands.add_parser(
        "run", parents=[choice, labels], help="remove each guard, check that change, and search"
    )
    command.set_defaults(function=run)
    command.add_argument("--label", required=True, help="a name for this version of Stormcellar")
    command.add_argument(
        "--harness",
        type=shlex.split,
        default=[],
        metavar="COMMAND",
        help="starts Stormcellar as a tool (default: it is installed in the project's Python)",
    )
    command.add_argument(
        "--search-time",
        default="",
        metavar="TIME",
        help="the --races-time of each search (default: no limit)",
    )
    command.add_argument("--database", default="", metavar="KIND", help="the --races-db of each command")
    command.add_argument("--only", nargs="+", metavar="GUARD", help="only these guards of the sample")
    command.add_argument("--no-search", action="store_true", help="only check the changes, which is quick")

    command = commands.add_parser(
        "table", parents=[labels], help="print the results of projects and versions side by side"
    )
    command.set_defaults(function=print_table)
    command.add_argument(
        "--first", type=positive, metavar="N", help="only the first N guards that count, in the seed's order"
    )
    command.add_argument("results", type=Path, nargs="+", help="files of `run`")
    return main


def guards_in(folder: Path) -> list[Guard]:
    if not folder.is_dir():
        raise Problem(f"{folder} is not a folder")
    found = listing.guards_in(folder)
    for file in found.unreadable:
        print(f"This Python cannot parse {file}, so its guards are missing.", file=sys.stderr)
    if not found.guards:
        raise Problem(f"{folder} has no guards outside its tests and migrations")
    return found.guards


def list_guards(options: argparse.Namespace) -> None:
    for guard in listing.sample(guards_in(options.folder), options.sample, options.seed):
        if guard.why_not_removable:
            print(f"{guard.name}: {guard.kind}, which cannot be removed, because {guard.why_not_removable}")
            continue
        print(f"{guard.name}: {guard.kind}")
        if options.diff:
            for line in listing.difference(guard, (options.folder / guard.file).read_bytes()):
                print(f"    {line}")


def planned(project: Project, options: argparse.Namespace) -> Results:
    guards = guards_in(options.folder)
    inside = options.folder / options.subfolder
    if options.subfolder.is_absolute() or ".." in options.subfolder.parts or not inside.is_dir():
        raise Problem(f"--subfolder must be the relative path of a folder in {options.folder}")
    if options.results.resolve().is_relative_to(options.folder.resolve()):
        raise Problem(f"--results must lie outside {options.folder}, because the project is never changed")
    settings = Settings(
        sources=trial.digest_of(options.folder, guards),
        tests=options.tests,
        sample=options.sample,
        seed=options.seed,
        tests_per_guard=options.tests_per_guard,
        partners=options.partners,
    )
    results = trial.plan(project, guards, settings, options.results)
    if unusable := results.unusable_tests:
        print(
            f"These tests do not pass in the unchanged project, so they are left out: {', '.join(unusable)}"
        )
    return results


def print_plan(options: argparse.Namespace) -> None:
    for case in planned(Project(options.folder, options.command, options.subfolder), options).cases:
        print(f"{case.guard.name}: {' '.join(case.selection.all) or 'no test'}")


def run(options: argparse.Namespace) -> None:
    project = Project(
        options.folder,
        options.command,
        options.subfolder,
        options.harness,
        options.search_time,
        options.database,
    )
    harmless = harmless_in(options.harmless)
    results = planned(project, options)
    cases = {case.guard.name: case for case in results.cases}
    if unknown := [name for name in options.only or () if name not in cases]:
        raise Problem(f"--only names {unknown[0]}, which is not in the sample")
    for name in options.only or cases:
        case = cases[name]
        if results.name_of(case) in harmless:
            continue
        trial.check(project, results, case, options.label, options.results)
        if not options.no_search:
            trial.search(project, results, case, options.label, options.results)
        print(name)
        for question, answer in QUESTIONS.items():
            print(f"  {question}: {answer(case, results.versions[options.label])}", flush=True)


def harmless_in(path: Path | None) -> dict[str, str]:
    try:
        return tomllib.loads(path.read_text()) if path else {}
    except (OSError, ValueError) as error:
        raise Problem(f"{path} cannot be read: {error}") from None


def print_table(options: argparse.Namespace) -> None:
    projects = [read(path) for path in options.results]
    harmless = harmless_in(options.harmless)
    names = {results.name_of(case) for results in projects for case in results.cases}
    if unknown := sorted(harmless.keys() - names):
        raise Problem(f"{options.harmless} names {unknown[0]}, which is not among these results")
    print("\n".join(table.lines(projects, harmless, options.first)))


def main(arguments: Sequence[str]) -> int:
    options = parser().parse_args(arguments)
    try:
        options.function(options)
    except Problem as problem:
        print(problem, file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
