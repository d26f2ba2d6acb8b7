"""Masks the logs of servers that somebody else runs, before they reach the run's folder.

We do not know those servers' passwords, so we recognize them by their names, as a report does. But the logs
are judged afterwards, so masking must not hide the report of a failure.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from stormcellar.harness.core.records.client_statements import without_statements
from stormcellar.harness.core.records.log_file import LINE_BYTES_MAX, lines_of
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.hosts.agent.failure_reports import LogScanner

_EXCEPTION: Final = re.compile(r"(?:[\w.]+\.[A-Z]\w*|[A-Z]\w*(?:Error|Exception)): ")
_KEY_BEGINS: Final = re.compile(r"-----BEGIN[ A-Z]*PRIVATE KEY-----(?!.*-----END)")
_OF_KEY: Final = re.compile(r"\s*[\w+/=]+\s*")


class CopiedLogs:
    """If the servers `are_shared` with other clients, their statements are left out."""

    def __init__(self, bug_patterns: Sequence[str] = (), are_shared: bool = True) -> None:
        self._masking = Masking(is_database=True)
        self._bug_patterns = bug_patterns
        self._are_shared = are_shared

    def excerpt(self, lines: Iterable[str]) -> list[str]:
        """For the last lines before an exit, which are masked once they have been judged."""
        return list(self._own(lines))

    def copy(self, source: Path, target: Path) -> None:
        """Raises OSError."""
        with target.open("w", encoding="utf-8", errors="surrogateescape", newline="") as file:
            for line in _without_keys(self._own(_beginnings_of_lines(source))):
                file.write(self._masked(line) + "\n")

    def _own(self, lines: Iterable[str]) -> Iterable[str]:
        return without_statements(lines, self._bug_patterns) if self._are_shared else lines

    def _masked(self, line: str) -> str:
        """The eager masking hides any word after a name such as `token`, even the word `failed`."""
        masked = self._masking.configuration(line)
        if masked == line or not self._is_failure(line):
            return masked
        masked = self._masking.message(line)
        return masked if self._is_failure(masked) else self._masking.without_known(line)

    def _is_failure(self, line: str) -> bool:
        return bool(_EXCEPTION.match(line) or list(LogScanner(self._bug_patterns).scan([(0, line)])))


def _beginnings_of_lines(log: Path) -> Iterator[str]:
    """The rest of a very long line is left out, because nothing in it would show that it is a secret."""
    is_new_line = True
    for piece in lines_of(log, LINE_BYTES_MAX):
        if is_new_line:
            yield piece.decode(errors="surrogateescape").removesuffix("\n")
        is_new_line = piece.endswith(b"\n")


def _without_keys(lines: Iterable[str]) -> Iterator[str]:
    """Leaves out the body of a private key, which has several lines."""
    is_in_key = False
    for line in lines:
        if not (is_in_key and _OF_KEY.fullmatch(line)):
            is_in_key = _KEY_BEGINS.search(line) is not None
            yield line
