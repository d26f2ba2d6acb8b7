"""Compares two dumps, which are trees of JSON values."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator
from enum import Enum
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

import msgspec

from stormcellar.known_secrets import without_secrets

OUTLINED_CHARS_MAX: Final = 42
SHOWN_CHARS_MAX: Final = 160
UNSUPPORTED: Final = "(not supported)"
"""The value of a part that the server lacks."""
_CANONICAL: Final = msgspec.json.Encoder(order="sorted")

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
        one, other = without_secrets(one), without_secrets(other)  # an excerpt could cut through one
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


def is_same(one: Any, other: Any) -> bool:
    """Whether two trees have the same values with the same types. Unlike for Python, `true`, `1` and `1.0`
    differ, and so do `0.0` and `-0.0`. The order of a dict does not count."""
    return one is other or (one == other and _CANONICAL.encode(one) == _CANONICAL.encode(other))


def is_within(smaller: Any, larger: Any, slack: float = 0) -> bool:
    """Whether the second value can result from the first by growing: a number rises, an entry appears,
    or a list gains elements and keeps the order of the others. A number may also fall by `slack`."""
    if smaller is ABSENT or is_same(smaller, larger):
        return True
    if type(smaller) is not type(larger):
        return False
    if isinstance(smaller, list):
        remaining = iter(larger)
        return all(any(is_same(element, candidate) for candidate in remaining) for element in smaller)
    return type(smaller) in (int, float) and bool(smaller - larger <= slack)


def differences(one: Any, other: Any, path: TreePath = ()) -> Iterator[Difference]:
    """The deepest places at which the trees differ. Lists of different lengths differ as a whole."""
    if is_same(one, other):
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
