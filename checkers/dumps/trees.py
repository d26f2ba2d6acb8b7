"""Compares two dumps, which are trees of JSON values."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator
from enum import Enum
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

OUTLINED_CHARS_MAX: Final = 42
SHOWN_CHARS_MAX: Final = 160
UNSUPPORTED: Final = "(not supported)"
"""The value of a part that the server lacks."""

TreePath = tuple[str, ...]


class Absent(Enum):
    ABSENT = "absent"


ABSENT: Final = Absent.ABSENT


class Difference(NamedTuple):
    path: TreePath
    one: Any
    other: Any

    @property
    def growth(self) -> int:
        """Negative if the `other` side lacks an entry or some elements, and positive if it has more."""
        if self.one is ABSENT or self.other is ABSENT:
            return 1 if self.one is ABSENT else -1
        if isinstance(self.one, list) and isinstance(self.other, list):
            return len(self.other) - len(self.one)
        return 0

    def shown(self) -> tuple[str, str]:
        """Both values as text. Long ones begin shortly before the place where they differ."""
        one, other = ("absent" if value is ABSENT else json.dumps(value) for value in (self.one, self.other))
        same = next((at for at, (a, b) in enumerate(zip(one, other, strict=False)) if a != b), 0)
        start = same - SHOWN_CHARS_MAX // 4 if same > SHOWN_CHARS_MAX * 3 // 4 else 0
        return _excerpt(one, start), _excerpt(other, start)

    def outlined(self) -> tuple[str, str]:
        """Like `shown`, but does not spell out a large object that has come or gone as a whole."""
        one, other = self.shown()
        if self.other is ABSENT and isinstance(self.one, dict) and len(one) > OUTLINED_CHARS_MAX:
            return "{…}", other
        if self.one is ABSENT and isinstance(self.other, dict) and len(other) > OUTLINED_CHARS_MAX:
            return one, "{…}"
        return one, other


def differences(one: Any, other: Any, path: TreePath = ()) -> Iterator[Difference]:
    """The deepest places at which the trees differ. Lists of different lengths differ as a whole."""
    if one == other:
        return
    if isinstance(one, dict) and isinstance(other, dict):
        for key in one | other:
            yield from differences(one.get(key, ABSENT), other.get(key, ABSENT), (*path, key))
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        for position, items in enumerate(zip(one, other, strict=True)):
            yield from differences(*items, (*path, str(position)))
    else:
        yield Difference(path, one, other)


def is_below(path: TreePath, pattern: str) -> bool:
    """Whether the shell pattern matches the path or one of its parents. A `*` also matches slashes."""
    text = "/".join(path)
    return fnmatchcase(text, pattern) or fnmatchcase(text, f"{pattern}/*")


def generalized(path: TreePath, words: Collection[str]) -> str:
    """The path with `*` for the names that commands have chosen, so that it is the same in each namespace.
    Such a name has a digit, or is one of the commands' `words`."""
    return "/".join("*" if key in words or any(map(str.isdigit, key)) else key for key in path) or "/"


def is_empty(tree: Any) -> bool:
    if isinstance(tree, dict):
        return all(map(is_empty, tree.values()))
    return tree in (None, "", [], UNSUPPORTED)


def _excerpt(text: str, start: int) -> str:
    end = start + SHOWN_CHARS_MAX
    return f"{'...' if start else ''}{text[start:end]}{'...' if len(text) > end else ''}"
