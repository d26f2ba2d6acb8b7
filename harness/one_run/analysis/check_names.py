"""Names a failed check, so that different checks get different names, but one with varying ids gets one."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.harness.hosts.agent.failure_reports import SOURCE_LINE, pattern_of, split_place
from stormcellar.harness.one_run.analysis.signature import FailedCheck

NAME_CHARS_MAX: Final = 200
FORMER_CHARS_MAX: Final = 120
PREFIX_WORDS_MAX: Final = 6
_IDS: Final = r"""[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}  # a UUID
    | \b(?=[A-Za-z0-9]{16})(?:[A-Za-z]*\d+(?!\d)){3}[A-Za-z0-9]*  # another random id, such as a ULID
    | 0x[0-9a-fA-F]+ | \b[0-9a-f]{8,}\b | \d+"""
_PARTICULAR: Final = re.compile(
    rf"""(?P<place>(?<![\w.+-]){SOURCE_LINE} | "line":\d+)
    | (?<=\w[ =])(?:"[^\s"]*" | '[^\s':]*')  # a quoted key
    | \b(?=[a-f]*\d)[0-9a-f]{{4,7}}\b | {_IDS}""",
    re.VERBOSE,
)


def name_of_check(text: str) -> str:
    """`text` is that of a `FailureReport`. Where its place identifies the check, its message is left out,
    because that may have any data in it."""
    said, place = split_place(text)
    is_literal = False
    if recognized := pattern_of(said):
        pattern, found = recognized
        is_literal = pattern.is_literal
        is_identified = is_literal or place or re.search(SOURCE_LINE, said)
        if is_identified and found.groupdict().get("varies"):
            said = said[: found.start("varies")] + said[found.end("varies") :]
    elif place and said.startswith("AssertionError"):  # of Python
        said = "AssertionError"
    if not is_literal:
        said = _PARTICULAR.sub(lambda particular: particular["place"] or "N", said)
    return said[:NAME_CHARS_MAX] + place


def name_of_last_words(line: str) -> str:
    """Leaves out the ids of a log line, and its beginning up to the time of day, such as a month's name."""
    words = _PARTICULAR.sub("N", line).split()
    numbered = [at for at, word in enumerate(line.split()[:PREFIX_WORDS_MAX]) if re.search(r"\d:\d\d", word)]
    return " ".join(words[max(numbered, default=-1) + 1 :] or words)[:FORMER_CHARS_MAX]


def failed_check(text: str) -> FailedCheck:
    """`text` is that of a `FailureReport`."""
    message, place = split_place(text)
    source = re.search(SOURCE_LINE, place)
    return FailedCheck(message, source[0].partition(":")[0] if source else "")


def former_name(panic: str) -> str:
    """The name that release 0.5.0 gave to a crash."""
    return re.sub(_IDS, "N", panic, flags=re.VERBOSE)[:FORMER_CHARS_MAX]
