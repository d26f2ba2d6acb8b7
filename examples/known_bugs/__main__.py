"""Tests releases of other projects in the simulator. See examples/known_bugs/README.md."""

import argparse
import sys
import tomllib
from pathlib import Path

import hunt
import table
import trial
from releases import HERE, Problem, pytest
from searches import DEFAULT_LIMIT_S


def parser():
    main = argparse.ArgumentParser("python examples/known_bugs", description=__doc__)
    commands = main.add_subparsers(required=True)

    def with_list(name, function, file, text):
        command = commands.add_parser(name, help=text, description=text)
        command.set_defaults(command=function)
        command.add_argument("names", nargs="*", metavar="NAME", help="entries of the list (default: all)")
        command.add_argument("--list", type=Path, default=HERE / file, help=f"the list (default: {file})")
        if function in (make_table, make_hunt):
            command.add_argument(
                "--shrink-time", type=float, default=30, help="CPU seconds for each failure (30)"
            )
        return command

    command = with_list("table", make_table, "bugs.toml", "search for the known bugs, and print the table")
    command.add_argument("--seed", type=int, default=1, help="the first seed of each search (1)")
    command.add_argument("--runs", type=int, default=60, help="the most runs of each bad release (60)")
    command.add_argument("--seeds", type=int, default=50, help="runs of each fixed release (50)")
    command.add_argument(
        "--releases",
        nargs="*",
        choices=("bad", "fixed"),
        default=("bad", "fixed"),
        help="the releases to search; the others keep their earlier results (default: both)",
    )
    command = with_list("trial", make_trial, "blind.toml", "run the default command on both releases")
    command.add_argument("--seeds", type=int, default=1, help="searches of each release (1)")
    command.add_argument(
        "--time", type=float, default=DEFAULT_LIMIT_S, help=f"CPU seconds for each search ({DEFAULT_LIMIT_S})"
    )
    with_list("check", make_check, "blind.toml", "install both releases, and run their tests without faults")
    command = with_list("hunt", make_hunt, "hunt.toml", "search the current releases for new bugs")
    command.add_argument(
        "--time",
        type=float,
        default=600,
        help="CPU seconds for each project, with those of earlier hunts (600)",
    )
    command = commands.add_parser("test", help="run pytest --chaos with the releases that you name")
    command.set_defaults(command=run_test)
    command.add_argument("requirements", help="for example kombu==5.3.7,celery==5.4.0")
    command.add_argument("arguments", nargs=argparse.REMAINDER, help="a test, and options of pytest")
    return main


def chosen(options, kind):
    try:
        entries = {name: kind(**fields) for name, fields in tomllib.loads(options.list.read_text()).items()}
    except (OSError, ValueError, TypeError) as error:
        raise Problem(f"{options.list} cannot be read: {error}") from None
    if unknown := [name for name in options.names if name not in entries]:
        raise Problem(f"{options.list} has no {unknown[0]}; it has {', '.join(entries)}")
    return {name: entries[name] for name in options.names or entries}


def make_table(options):
    bugs = chosen(options, table.Bug)
    table.measure(bugs, options)
    return 0 if table.report(bugs) else 1


def make_trial(options):
    bugs = chosen(options, table.Bug)
    trial.measure(bugs, options.seeds, options.time)
    return 0 if trial.report(bugs) else 1


def make_check(options):
    return 0 if trial.check(chosen(options, table.Bug)) else 1


def make_hunt(options):
    projects = chosen(options, hunt.Project)
    for project in projects.values():
        hunt.hunt(project, options)
    return 0 if hunt.report(projects) else 1


def run_test(options):
    return pytest(options.requirements.split(","), options.arguments).wait()


if __name__ == "__main__":
    options = parser().parse_args()
    try:
        sys.exit(options.command(options))
    except Problem as problem:
        print(problem, file=sys.stderr)
        sys.exit(2)
