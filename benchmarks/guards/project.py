"""Runs a project's tests, each time in a fresh copy: with probes at its guards, or with a search."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

import msgspec

from benchmarks.guards.listing import Guard, with_probes, without
from benchmarks.guards.selection import Traced
from benchmarks.project_copy import ACCEPTED, command_for_copy, environment_for_copy, fresh_copy

PROBE: Final = Path(__file__).with_name("guard_probe.py")
OUTPUT_LINES: Final = 30


class Problem(Exception):
    """The measurement cannot continue. The message is for the user."""


class Search(msgspec.Struct, frozen=True):
    """The result of `pytest --races-accept`. `names` has every finding that would fail `pytest --races`.

    `is_whole` is false if the search has said that it left something out, and `output` has its last lines."""

    exit_code: int
    names: list[str]
    failed_tests: list[str]
    is_whole: bool
    output: list[str]

    @property
    def has_broken_off(self) -> bool:
        return self.exit_code not in (0, 5) and not (self.exit_code == 1 and self.failed_tests)


@dataclass(frozen=True)
class Project:
    """`command` starts pytest in the `folder`, and names no tests. A `search_time` limits each search."""

    folder: Path
    command: Sequence[str]
    search_time: str = ""

    def trace(self, guards: Sequence[Guard], tests: Sequence[str]) -> list[Traced]:
        """Runs the tests once, to see which of them reach each guard."""
        with fresh_copy(self.folder) as copy:
            names = {guard.name for guard in guards}
            for file in {guard.file for guard in guards}:
                _overwrite(copy / file, with_probes(file, (copy / file).read_bytes(), names))
            plugins = copy.with_name(f"{copy.name}-plugins")
            plugins.mkdir()
            shutil.copy(PROBE, plugins)
            traces = plugins / "traces.jsonl"
            path = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(plugins)]))
            done = self._run(copy, ["-p", PROBE.stem, *tests], PYTHONPATH=path, GUARD_PROBE_FILE=str(traces))
            if done.returncode not in (0, 1) or not traces.exists():
                output = "\n".join(done.stdout.splitlines()[-OUTPUT_LINES:])
                raise Problem(f"{output}\nThe tests could not be run; they exited with {done.returncode}.")
            return msgspec.json.Decoder(Traced).decode_lines(traces.read_bytes())

    def search(self, tests: Sequence[str], is_strict: bool, removed: Guard | None = None) -> Search:
        """Accepts the findings, because only then does the search name them all, and postpone no try.

        A failing test stops the command before the search, whose findings would then mean nothing."""
        with fresh_copy(self.folder) as copy:
            if removed:
                _overwrite(copy / removed.file, without(removed, (copy / removed.file).read_bytes()))
            report = copy.with_name(f"{copy.name}-junit.xml")
            options = ["--races-accept", "--exitfirst", f"--junitxml={report}"]
            if is_strict:
                options.append("--races-strict")
            if self.search_time:
                options.append(f"--races-time={self.search_time}")
            done = self._run(copy, [*options, *tests])
            failed_tests, is_whole = _read_report(report)
            output = done.stdout.splitlines()[-OUTPUT_LINES:]
            return Search(done.returncode, _accepted_names(copy), failed_tests, is_whole, output)

    def _run(
        self, copy: Path, arguments: Sequence[str], **variables: str
    ) -> subprocess.CompletedProcess[str]:
        try:
            return subprocess.run(
                [*command_for_copy(self.command, self.folder), *arguments],
                cwd=copy,
                env=environment_for_copy() | variables,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                errors="replace",
            )
        except OSError as error:
            raise Problem(f"{self.command[0]} could not be started: {error.strerror}") from None


def _overwrite(path: Path, text: str) -> None:
    """Also works if the original was read-only."""
    path.unlink()
    path.write_text(text, encoding="utf-8")


def _accepted_names(copy: Path) -> list[str]:
    lines = [line for file in copy.rglob(ACCEPTED) for line in file.read_text(encoding="utf-8").splitlines()]
    return sorted({line.partition("#")[0].strip() for line in lines} - {""})


def _read_report(path: Path) -> tuple[list[str], bool]:
    """The project's tests that have failed, and whether JUnit's test case `search` has passed."""
    failed_tests, is_whole = [], False
    cases = ElementTree.parse(path).iter("testcase") if path.exists() else ()
    for case in cases:
        outcomes = {child.tag for child in case} & {"failure", "error", "skipped"}
        if case.get("classname") != "races":
            if outcomes - {"skipped"}:
                failed_tests.append(case.get("name", ""))
        elif case.get("name") == "search":
            is_whole = not outcomes
    return failed_tests, is_whole
