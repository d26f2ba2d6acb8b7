"""Finds the failures that a program reports in its log, by the table in `failure_patterns.py`."""

from __future__ import annotations

import re
import signal
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

from stormcellar.harness.hosts.agent.failure_patterns import (
    DEFECT,
    PATTERNS,
    RUST_UNWRAPPED,
    SIGNALS,
    FailurePattern,
    Meaning,
)

TEXT_CHARS_MAX = 300
MATCHED_CHARS_MAX = 2000
LINES_BEFORE = 19
LINES_AFTER = 80
BETWEEN_MAX = 10
"""Two reports belong to one crash if at most this many lines, apart from stack traces, lie between them."""
ABORT_LINES_MAX = 40
"""The same for an abort and its reason, which a long advice may follow."""
OWN = FailurePattern(Meaning.BUG, "", "", kind="bug-pattern", lives_on=True)
"""Stands for the `bug_patterns` of a description."""
SOURCE_LINE = r"[\w.+-]+\.(?:c|cc|cpp|cxx|h|hh|hpp|go|rs|zig|java|kt|scala|py|rb|js|erl):\d+"
_FRAME = re.compile(rf"(?<![\w.+-])({SOURCE_LINE})")
_BARE_FRAME = re.compile(r"#\d+ (?:0x\w+ in )?([A-Za-z_][\w:]*)")
_OF_RUNTIME = re.compile(
    r"sanitizer/|compiler-rt/|lib[atl]san\.|__interceptor|__[at]san|/include/c\+\+/|sysdeps/|csu/"
    r"|(?:^\s*|/src/)(?:internal/)?runtime/\S+\.go:|at java\."
)
_PLACED = re.compile(r"(.*?)( \(at [^()]*\))?", re.DOTALL)
_COLOUR = re.compile(r"\x1b\[[\d;]*m")
_HINT = re.compile("|".join(dict.fromkeys(word for each in PATTERNS for word in each.hint.split("|"))))


class FailureReport(NamedTuple):
    """`text` states the failure in one line, with its place if that is known. `position` was given with its
    line, which is the last of `before`. `distance` counts the lines up to it, apart from stack traces."""

    pattern: FailurePattern
    meaning: Meaning
    text: str
    groups: dict[str, str]
    position: int
    distance: int
    before: list[str]
    after: list[str]

    @property
    def signal(self) -> int | None:
        return SIGNALS.get(self.groups.get("signal", ""))

    @property
    def is_defect(self) -> bool:
        return self.meaning in (Meaning.DEFECT, Meaning.BUG)


class LogScanner:
    """Takes a log line by line, in bounded memory. A report is returned a few lines late, once its stack
    trace is there. `own` are regular expressions for further bugs."""

    def __init__(self, own: Sequence[str] = ()) -> None:
        self.distance = 0
        self._own = [re.compile(text) for text in own]
        self._recent: deque[str] = deque(maxlen=LINES_BEFORE + 1)
        self._open: deque[FailureReport] = deque()
        self._previous: FailureReport | None = None
        self._was_plain = False

    def scan(self, lines: Iterable[tuple[int, str]]) -> Iterator[FailureReport]:
        for position, line in lines:
            yield from self.feed(position, line)
        yield from self.finish()

    def feed(self, position: int, line: str) -> Sequence[FailureReport]:
        line = (_COLOUR.sub("", line) if "\x1b" in line else line).rstrip()[:MATCHED_CHARS_MAX]
        self._count(line)
        self._recent.append(line)
        for waiting in self._open:
            waiting.after.append(line)
        report = self._report_in(line.lstrip(), position)
        if report is not None and not self._is_echo(report):
            self._open.append(report)
            self._previous = report
        if self._open and len(self._open[0].after) >= LINES_AFTER:
            return [_completed(self._open.popleft())]
        return ()

    def finish(self) -> list[FailureReport]:
        return [_completed(report) for report in self._open]

    def _count(self, line: str) -> None:
        """A stack trace consists of indented lines and their headings."""
        is_indented = line[:1].isspace()
        if is_indented and self._was_plain:
            self.distance -= 1
        self._was_plain = bool(line) and not is_indented
        if self._was_plain:
            self.distance += 1

    def _report_in(self, line: str, position: int) -> FailureReport | None:
        if not (found := self._match(line)):
            return None
        pattern, groups = found
        recent = list(self._recent)
        return FailureReport(
            pattern, pattern.meaning, groups["text"], groups, position, self.distance, recent, []
        )

    def _match(self, line: str) -> tuple[FailurePattern, dict[str, str]] | None:
        for own in self._own:
            if found := own.search(line):
                return OWN, dict.fromkeys(("text", "message"), line[found.start() :])
        if _HINT.search(line):
            for pattern, hint, whole in _compiled():
                if hint.search(line) and (found := whole.search(line)):
                    return pattern, found.groupdict("")
        return None

    def _is_echo(self, report: FailureReport) -> bool:
        """Whether a handler reports the signal with which the failure before has ended the program."""
        previous = self._previous
        if previous is None or previous.signal or previous.pattern.lives_on:
            return False
        if not report.signal or report.meaning is Meaning.DEATH:
            return False
        between = report.distance - previous.distance
        return report.signal == signal.SIGABRT and between <= ABORT_LINES_MAX


def reason_of_exit(
    reports: Sequence[FailureReport], distance: int, between_max: int = BETWEEN_MAX
) -> FailureReport | None:
    """The report that names an exit at this `distance`. That is the first failed check of the last crash,
    because the others may only follow from it."""
    possible = [
        report
        for report in reports
        if report.meaning is not Meaning.DEATH
        and not (report.pattern.lives_on and distance - report.distance > between_max)
    ]
    panics = [report for report in possible if report.meaning is not Meaning.REFUSAL]
    fatal = [report for report in panics if not report.pattern.lives_on]
    refusals = [report for report in possible if not report.pattern.lives_on]
    crash: list[FailureReport] = []
    for report in fatal or panics or refusals:
        if crash and report.distance - crash[-1].distance > between_max + 1:
            crash.clear()
        crash.append(report)
    return min(crash, key=lambda report: not report.is_defect, default=None)


def is_defect(text: str) -> bool:
    """Whether the `text` of a report states a memory error or a failed assertion."""
    found = pattern_of(split_place(text)[0])
    return bool(DEFECT.search(text)) or (
        found is not None and found[0].meaning in (Meaning.DEFECT, Meaning.BUG)
    )


def signal_in(text: str) -> int | None:
    """The signal that the `text` of a report names, such as 11 in `crashed by signal: 11`."""
    found = pattern_of(split_place(text)[0])
    return SIGNALS.get(found[1].groupdict("").get("signal", "")) if found else None


def pattern_of(text: str) -> tuple[FailurePattern, re.Match[str]] | None:
    """Recognizes the `text` of a report again, after `split_place`."""
    for pattern in PATTERNS:
        if re.search(pattern.hint, text) and (found := re.match(pattern.text, text)):
            return pattern, found
    return None


def with_place(text: str, place: str) -> str:
    return f"{text} (at {place})" if place else text


def split_place(text: str) -> tuple[str, str]:
    """Separates what `with_place` has added."""
    found = _PLACED.fullmatch(text)
    assert found is not None
    return found[1], found[2] or ""


@lru_cache(maxsize=1)
def _compiled() -> list[tuple[FailurePattern, re.Pattern[str], re.Pattern[str]]]:
    return [
        (each, re.compile(each.hint), re.compile(f"{each.prefix}(?P<text>{each.text})")) for each in PATTERNS
    ]


def _completed(report: FailureReport) -> FailureReport:
    """Adds what the following lines say."""
    pattern, groups, text, meaning = report.pattern, report.groups, report.text, report.meaning
    if pattern.continues and report.after and (rest := re.search(pattern.continues, report.after[0])):
        groups["message"] = rest[1].strip()
        text = f"{text.rstrip(':')}: {groups['message']}"
    if meaning is Meaning.PANIC and DEFECT.search(text):
        meaning = Meaning.DEFECT
    elif meaning is Meaning.SUSPECT and DEFECT.search(text):
        meaning = Meaning.BUG
    elif (
        meaning is Meaning.SUSPECT and not report.signal and RUST_UNWRAPPED.search(groups.get("message", ""))
    ):
        meaning = Meaning.PANIC
    places = sorted(set(_tops_of_stacks(report.after)[: pattern.stacks])) if pattern.stacks else []
    if groups.get("file") and "<file>" in pattern.prefix:
        places = [f"{groups['file'].rpartition('/')[2]}:{groups['line']}"]
    elif places and _FRAME.fullmatch(places[0]):
        groups["file"], _, groups["line"] = places[0].rpartition(":")
    if len(text) > TEXT_CHARS_MAX:  # `pattern_of` needs both ends
        text = f"{text[: TEXT_CHARS_MAX - 60]} ... {text[-55:]}"
    return report._replace(meaning=meaning, text=with_place(text, " and ".join(places)))


def _tops_of_stacks(lines: Sequence[str]) -> list[str]:
    """The innermost line of the program's own code in each stack trace, or else its innermost function."""
    tops = []
    for stack in "\n".join(lines).split("\n\n"):
        frames = [line for line in stack.splitlines() if line[:1].isspace() and not _OF_RUNTIME.search(line)]
        own = "\n".join(frames)
        if found := _FRAME.search(own) or _BARE_FRAME.search(own):
            tops.append(found[1])
    return tops
