"""Reads the end of a program's log, to find out why the program has exited."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

TAIL_BYTES = 8000
TAIL_LINES = 3
LINE_CHARS_MAX = 300
PANIC_BYTES = 1 << 20
"""How far from its end a log is searched for a panic, because Go follows one with the stacks of all
threads."""
EXCERPT_LINES = 20
LINES_BEFORE_PANIC = 3
REASON = re.compile(
    r"panic: |fatal error: |Exception in thread |PHP (Fatal|Parse) error: |\S+:\d+:in .* \([A-Z][\w:]+\)$"
)
"""The line that explains the end of a Go, Java, PHP or Ruby program, which a long stack trace follows."""
_OF_C = (
    r"Assertion .* failed|Failing assertion: |Invariant failure|\bTRAP: |\bAddressSanitizer: "
    r"|^(?:free|malloc|realloc|munmap_chunk)\(\): |^double free or corruption|^\*\*\* stack smashing detected"
)
"""The assertions of C, InnoDB, MongoDB and PostgreSQL, and the memory errors that glibc or a sanitizer
detects."""
WITHIN_LINE = re.compile(rf"(?<=^thread ).*? (?P<zig>panic: .*)|(?:{_OF_C}|\bPANIC: ).*")
"""The same as `REASON` for Zig, C and PostgreSQL, which put a prefix before it."""
DEFECT = re.compile(
    rf"{_OF_C}|assertion\b.* failed|AssertionError|reached unreachable code|index out of bounds"
    r"|panic: runtime error: |fatal error: (?:fault|unexpected signal|concurrent map)"
    r"|NullPointerException|IndexOutOfBoundsException"
)
"""A panic that a language or its runtime raises for a memory error or a failed assertion. A program that
refuses to continue panics in words of its own."""
RUST_PANIC = re.compile(r"thread '.*'.* (panicked at .*)")
TRACEBACK = "Traceback (most recent call last):"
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
        lines = _end_of(path, start, TAIL_BYTES)
    except OSError as error:
        return f"cannot read its log {path}: {error.strerror}"
    if uncaught := uncaught_in_node(lines):
        return uncaught[:LINE_CHARS_MAX]
    lines = [line.strip()[:LINE_CHARS_MAX] for line in lines if line.strip()]
    reasons = [line for line in lines if REASON.match(line)]
    return " / ".join(reasons[-1:] or lines[-TAIL_LINES:]) or "no output"


def read_last_words(path: Path, start: int) -> LastWords:
    """The last words in a program's output from byte `start` on."""
    try:
        return last_words(_end_of(path, start, PANIC_BYTES))
    except OSError as error:
        return LastWords("", [f"cannot read its log {path}: {error.strerror}"])


def log_size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0


def last_words(output: list[str]) -> LastWords:
    lines = [line.rstrip()[:LINE_CHARS_MAX] for line in output if line.strip()]
    if uncaught := _uncaught_in_python(lines) or uncaught_in_node(lines):
        return LastWords(uncaught, lines[-EXCERPT_LINES:])
    for number in reversed(range(len(lines))):
        if panic := _panic_at(lines, number):
            first = max(0, number - LINES_BEFORE_PANIC)
            return LastWords(panic, lines[first : first + EXCERPT_LINES])
    return LastWords("", lines[-EXCERPT_LINES:])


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
    return lines[-1] if unindented[-2:] == [TRACEBACK, *lines[-1:]] else ""


def _panic_at(lines: list[str], number: int) -> str:
    line = lines[number].strip()
    following = lines[number + 1].strip() if number + 1 < len(lines) else ""
    if REASON.match(line):
        return "" if following == TRACEBACK else line  # a Python program outlives its threads
    if rust := RUST_PANIC.match(line):
        return f"{rust[1]} {following}" if line.endswith(":") else rust[1]
    if found := WITHIN_LINE.search(line):
        return found["zig"] or found[0]
    return ""


def _end_of(path: Path, start: int, size: int) -> list[str]:
    with path.open("rb") as log:
        log.seek(max(start, log.seek(0, os.SEEK_END) - size))
        return log.read().decode(errors="replace").splitlines()
