"""Finds the imports in Python source. It uses patterns, because parsing a large application takes seconds,
and a mistake here only makes starts slower."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

_STATEMENT: Final = re.compile(
    r"(?:\n([ \t]*)|; *)(?:from +(\.*)([\w.]*) +import +(\([^)]*\)|[^\n;]+)|import +([^\n;]+))"
)
_NAME: Final = re.compile(r"(?:^\(?|,)\s*([\w.]+)")
_COMMENT: Final = re.compile(r"#.*")


class Import(NamedTuple):
    """`level` counts the dots of a relative import. `is_certain`: it is in no function and no condition."""

    name: str
    level: int = 0
    is_certain: bool = False


def imports_in(source: str) -> Iterator[Import]:
    """A name after `from ... import` may be a module, too."""
    for indent, dots, package, names, modules in _STATEMENT.findall(f"\n{source}"):
        if package:
            yield Import(package, len(dots), not indent)
        for name in _NAME.findall(_COMMENT.sub("", names or modules)):
            yield Import(f"{package}.{name}" if package else name, len(dots), bool(modules) and not indent)
