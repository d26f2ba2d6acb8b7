"""Measures what `pytest --races` costs in a project, beside its plain tests.

  python -m benchmarks.races_cost ~/shop -- .venv/bin/pytest tests/test_orders.py

The command after `--` runs in a temporary copy of the folder, so it needs a Python in which Stormcellar and
the project's dependencies are installed. The tests run once to compile the project, once to be measured, and
once with --races. The copy has no accepted findings, no results of earlier searches and an empty cache. The
figure for the flag includes the run of the tests with which it begins.

  CPU time        Linux's task clock for the command and all its descendants, including the database. It
                  needs root, or a kernel.perf_event_paranoid of at most 2.
  peak memory     The largest sum of the processes' proportional set sizes, in which shared pages count once.
                  It is sampled every few seconds, so a short peak can be missed.
  tries, replays  The numbers in the search's closing lines. A replay is one request that it has sent.
  causes          The failed test cases that the search adds to JUnit's report. Server errors and half-done
                  changes are not among them. A faster search is only better if it finds as many.
  until a cause   The CPU time when the finding that stands for the cause is first printed.
"""

from __future__ import annotations

import argparse
import math
import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple
from xml.etree import ElementTree

from benchmarks.process_tree import Measurement, NoTaskClock, measure
from benchmarks.project_copy import command_for_copy, environment_for_copy, fresh_copy

OUTPUT_LINES: Final = 30


class Problem(Exception):
    """There is nothing to measure. The message is for the user."""


class Cause(NamedTuple):
    """A cause that fails the search. When it is proved, its `headline` is printed, or in release 0.3 its
    `name`."""

    name: str
    headline: str

    def is_shown_by(self, line: str) -> bool:
        return f"Found {self.name}: " in line or line.endswith(self.headline)


class Cost(NamedTuple):
    plain: Measurement
    search: Measurement
    causes: list[Cause]

    def count_of(self, singular: str, plural: str) -> int | None:
        """A number from the search's closing lines. It is None if this version does not print it."""
        pattern = rf"The search made .*?\b(\d[\d,]*) (?:{singular}|{plural})\b"
        numbers = re.findall(pattern, self.search.output)
        return int(numbers[-1].replace(",", "")) if numbers else None

    def time_to(self, cause: Cause) -> float:
        """The CPU seconds until it was first printed, or until the end if only JUnit has it."""
        times = (line.cpu_s for line in self.search.lines if cause.is_shown_by(line.text))
        return next(times, self.search.cpu_s)


def cost_of(folder: Path, command: Sequence[str], options: Sequence[str]) -> Cost:
    """The tests run once before they are measured, so that neither measurement has to compile the project."""
    if not folder.is_dir():
        raise Problem(f"{folder} is not a folder")
    words = command_for_copy(command, folder)
    with fresh_copy(folder) as copy:
        report, cache = (copy.with_name(f"{copy.name}-{name}") for name in ("junit.xml", "cache"))
        environment = environment_for_copy() | {"XDG_CACHE_HOME": str(cache), "PYTHONUNBUFFERED": "1"}
        _expect(measure(words, copy, environment), {0}, "The plain tests")
        plain = _expect(measure(words, copy, environment), {0}, "The plain tests")
        search = measure([*words, "--races", *options, f"--junitxml={report}"], copy, environment)
        return Cost(plain, _expect(search, {0, 1}, "The search"), causes_in(report))


def _expect(measurement: Measurement, exit_codes: set[int], subject: str) -> Measurement:
    if measurement.exit_code not in exit_codes:
        output = "\n".join(line.text for line in measurement.lines[-OUTPUT_LINES:])
        raise Problem(f"{output}\n{subject} exited with {measurement.exit_code}, so there is no figure.")
    return measurement


def causes_in(report: Path) -> list[Cause]:
    causes = []
    for case in ElementTree.parse(report).iter("testcase"):
        failure = case.find("failure")
        if failure is not None and case.get("classname") == "races" and case.get("name") != "search":
            causes.append(Cause(case.get("name", ""), (failure.text or "").partition("\n")[0]))
    return causes


def rows(cost: Cost) -> Iterator[tuple[str, str]]:
    def seconds(cpu_s: float) -> str:
        return f"{cpu_s:.1f} CPU s, {cpu_s / cost.plain.cpu_s:.1f} times the plain tests"

    def number(count: float | None) -> str:
        return "not printed" if count is None else f"{count:,.0f}"

    replays = cost.count_of("replay", "replays")
    yield "plain tests", f"{cost.plain.cpu_s:.1f} CPU s"
    yield "with `--races`", seconds(cost.search.cpu_s)
    if ledger := [line for line in cost.search.lines if line.text.startswith("The tests write at")]:
        yield "until the unguarded writes", seconds(ledger[0].cpu_s)
    yield "peak memory", f"{cost.search.memory_mb:,.0f} MB"
    yield "tries", number(cost.count_of("try", "tries"))
    yield "replays", number(replays)
    yield "causes", number(len(cost.causes))
    if times := sorted(map(cost.time_to, cost.causes)):
        yield "replays for each cause", number(None if replays is None else replays / len(times))
        yield "until the first cause", seconds(times[0])
        yield "until half of the causes", seconds(times[math.ceil(len(times) / 2) - 1])


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        "python -m benchmarks.races_cost",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("folder", type=Path, help="the project, which is never changed")
    parser.add_argument(
        "--option", action="append", default=[], help="only for the search, as in --option=--races-db=sqlite"
    )
    parser.add_argument("--log", type=Path, help="a file for the search's output, with the time of each line")
    parser.add_argument("command", nargs="+", help="after --, the command that runs the tests with pytest")
    options = parser.parse_args(arguments)
    try:
        cost = cost_of(options.folder, options.command, options.option)
        print("| measure | value |\n|---|---|")
        for name, value in rows(cost):
            print(f"| {name} | {value} |")
        print()
        for cause in sorted(cost.causes, key=cost.time_to):
            print(f"{cost.time_to(cause):6.1f} s  {cause.headline}")
        if options.log:
            options.log.write_text("".join(f"{line.cpu_s:6.1f} {line.text}\n" for line in cost.search.lines))
    except (Problem, NoTaskClock, OSError) as problem:
        print(problem, file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
