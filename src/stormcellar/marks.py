"""Statements inside the program under test: `sometimes` marks a rare path (docs/how-to/fuzzing.md), and
`always` a condition that must hold (docs/reference/checkers/README.md)."""

from __future__ import annotations

import json
import linecache
import os
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator, Set
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Final

Marks = dict[str, bool]
"""Whether each mark was reached."""

STORE: Final = "stormcellar.store."
_CALL: Final = re.compile(r"""\bsometimes\(\s*(["'])(.+?)\1\s*[,)]""")
_marks: Final[ContextVar[Marks]] = ContextVar("marks", default={})  # noqa: B039 -- for the whole process
_by_key: Final[ContextVar[defaultdict[str, set[str]] | None]] = ContextVar("marks by key", default=None)

ALWAYS: Final = "stormcellar: always failed: "
"""The start of a line in a log. The name, the file and the line number follow as JSON."""
REPORTS_MAX: Final = 100
"""The number of lines that one process writes for one name."""
_failures: Final = Counter[str]()
_log: os.PathLike[str] | None = None


def sometimes(mark: str, *keys: str) -> None:
    """Records that the program has reached this line, so that a search can report the rare paths that it
    never reached. `mark` is a literal string that names the event, such as `"cache miss during failover"`.
    The `keys` that it concerns show which events have met on one key."""
    _marks.get()[mark] = True
    if keys and (by_key := _by_key.get()) is not None:
        for key in keys:
            by_key[key].add(mark)


def always(condition: object, name: str) -> None:
    """Makes the run invalid if `condition` is false. Unlike `assert` it raises nothing, so no handler can
    hide it, and the program continues. It writes a line to standard error, which the harness finds in the
    node's log."""
    if condition:
        return
    _failures[name] += 1
    if _failures[name] <= REPORTS_MAX:
        caller = sys._getframe(1)
        line = f"\n{ALWAYS}{json.dumps([str(name), caller.f_code.co_filename, caller.f_lineno])}\n"
        with suppress(OSError), open(_log or 2, "ab", closefd=_log is not None) as output:
            output.write(line.encode())


@contextmanager
def failures_in(log: os.PathLike[str]) -> Iterator[None]:
    """Makes `always` write into this file meanwhile, for code that runs in the harness' own process."""
    global _log
    _failures.clear()
    before, _log = _log, log
    try:
        yield
    finally:
        _log = before


@contextmanager
def collected() -> Iterator[Marks]:
    """The marks that are declared or reached meanwhile, in this context."""
    marks: Marks = {}
    token = _marks.set(marks)
    try:
        yield marks
    finally:
        _marks.reset(token)


@contextmanager
def collected_by_key() -> Iterator[dict[str, set[str]]]:
    """The marks that are reached for each key meanwhile, in this context."""
    by_key = defaultdict[str, set[str]](set)
    token = _by_key.set(by_key)
    try:
        yield by_key
    finally:
        _by_key.reset(token)


def declare(of_store: bool = False, besides: Set[str] = frozenset()) -> None:
    """Notes all marks in the loaded modules that import `sometimes`: those of the bundled store, or all
    others. The modules `besides` are known to have none."""
    for name in sorted(sys.modules.keys() - besides):
        names = getattr(sys.modules.get(name), "__dict__", {})
        if names.get("sometimes") is sometimes and names["__name__"].startswith(STORE) == of_store:
            source = "".join(linecache.getlines(names.get("__file__") or ""))
            add({mark: False for _, mark in _CALL.findall(source)})


def add(marks: Marks) -> None:
    """Adds the marks of another process."""
    present = _marks.get()
    for mark, is_reached in marks.items():
        present[mark] = is_reached or present.get(mark, False)


def take() -> Marks:
    """The marks since the last call."""
    present = _marks.get()
    marks = present.copy()
    present.clear()
    return marks
