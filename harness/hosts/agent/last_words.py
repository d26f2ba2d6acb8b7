"""Reads the end of a program's log, to find out why the program has exited."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

from stormcellar.harness.hosts.agent.failure_patterns import DEFECT, Meaning  # noqa: F401 (as below)
from stormcellar.harness.hosts.agent.failure_reports import (
    BETWEEN_MAX,
    FailureReport,
    LogScanner,
    reason_of_exit,
    with_place,
)
from stormcellar.harness.hosts.agent.older_panics import (  # noqa: F401 (earlier releases had them here)
    REASON,
    RUST_PANIC,
    TRACEBACK,
    WITHIN_LINE,
    former_panic,
)

TAIL_BYTES = 8000
TAIL_LINES = 3
LINE_CHARS_MAX = 300
PANIC_BYTES = 1 << 20
"""How far from its end a log is searched for a panic, because Go follows one with the stacks of all
threads."""
EXCERPT_LINES = 20
LINES_BEFORE_PANIC = 3
_PYTHON_FRAME = re.compile(r'File "(?:.*/)?(.+)", line (\d+)')
NODE_VERSION = re.compile(r"Node\.js v\d")
"""The last line that Node prints after an uncaught error."""


class LastWords(NamedTuple):
    """`panic` is the message of an uncaught error or a failed assertion, if the log has one. `lines` are the
    lines around it, or else the last ones."""

    panic: str
    lines: list[str]


def last_output(path: Path, start: int) -> str:
    """The last lines of a program's output from byte `start` on, or the reason that it gives for its end."""
    try:
        lines = end_of(path, start, TAIL_BYTES)
    except OSError as error:
        return f"cannot read its log {path}: {error.strerror}"
    if uncaught := uncaught_in_node(lines):
        return uncaught[:LINE_CHARS_MAX]
    reason = reason_in(lines)
    if reason is not None and reason.meaning is not Meaning.REFUSAL:
        return reason.text
    lines = [line.strip()[:LINE_CHARS_MAX] for line in lines if line.strip()]
    return " / ".join(lines[-TAIL_LINES:]) or "no output"


def read_last_words(path: Path, start: int) -> LastWords:
    """The last words in a program's output from byte `start` on."""
    try:
        return last_words(end_of(path, start, PANIC_BYTES))
    except OSError as error:
        return LastWords("", [f"cannot read its log {path}: {error.strerror}"])


def log_size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0


def last_words(output: list[str], between_max: int = BETWEEN_MAX) -> LastWords:
    """See `BETWEEN_MAX`, which should be small if the output is that of several starts."""
    lines = [line.rstrip()[:LINE_CHARS_MAX] for line in output if line.strip()]
    if uncaught := _uncaught_in_python(lines) or uncaught_in_node(lines):
        return LastWords(uncaught, lines[-EXCERPT_LINES:])
    former = former_panic(lines)
    starts = [former[0] - LINES_BEFORE_PANIC if former else len(lines) - EXCERPT_LINES]
    reason = reason_in(output, between_max)
    if reason is None:
        return LastWords("", _excerpts(lines, starts))
    starts.append(sum(bool(line.strip()) for line in output[: reason.position]) - LINES_BEFORE_PANIC)
    return LastWords("" if reason.meaning is Meaning.REFUSAL else reason.text, _excerpts(lines, starts))


def reason_in(output: list[str], between_max: int = BETWEEN_MAX) -> FailureReport | None:
    """The report that names the exit with which this output ends."""
    scanner = LogScanner()
    reports = list(scanner.scan(enumerate(output)))
    return reason_of_exit(reports, scanner.distance, between_max)


def _excerpts(lines: list[str], starts: list[int]) -> list[str]:
    shown: list[str] = []
    end = 0
    for start in sorted(starts):
        if shown and start > end:
            shown.append("...")
        first, end = max(start, end), max(start, 0) + EXCERPT_LINES
        shown += lines[first:end]
    return shown


def uncaught_in_node(lines: list[str]) -> str:
    """The error that has ended Node, or nothing. Node prints the line of code with a caret below it, then the
    error with its stack and its fields, and last its own version."""
    if not any(map(NODE_VERSION.match, lines)):
        return ""
    carets = [number for number, line in enumerate(lines) if set(line.strip()) == {"^"}]
    after = lines[carets[-1] + 1 :] if carets else []
    return next((line.strip() for line in after if line.strip()), "")


def _uncaught_in_python(lines: list[str]) -> str:
    """The exception of a traceback with which the log ends. An earlier one has not ended the program."""
    unindented = [line for line in lines if not line.startswith(" ")]
    if unindented[-2:] != [TRACEBACK, *lines[-1:]]:
        return ""
    frames = _PYTHON_FRAME.findall("\n".join(lines[-EXCERPT_LINES:]))
    is_check = lines[-1].startswith("AssertionError")
    return with_place(lines[-1], ":".join(frames[-1]) if frames and is_check else "")


def end_of(path: Path, start: int, size: int) -> list[str]:
    with path.open("rb") as log:
        log.seek(max(start, log.seek(0, os.SEEK_END) - size))
        return log.read().decode(errors="replace").splitlines()
