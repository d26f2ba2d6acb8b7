"""The part of two dumps around a difference, for showing them side by side."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgspec

from stormcellar.checkers.dumps.trees import ABSENT, Difference, TreePath, is_same

SIDES: Final = "sides"
"""The key in the details of a violation."""
VALUES: Final = "values"
ROWS_MAX: Final = 24
ROWS_BEFORE: Final = 6


class SideRow(NamedTuple):
    """It `is_wrong` if it belongs to the violation. Its neighbours may differ too, and may be allowed to."""

    path: str
    left: str
    right: str
    is_wrong: bool


class Sides(msgspec.Struct, frozen=True):
    """`omitted` is the number of further rows."""

    heads: tuple[str, str]
    rows: tuple[SideRow, ...]
    omitted: int = 0


class Values(msgspec.Struct, frozen=True):
    """The two values that differ at `path`, each as its whole JSON text, or None if it is absent."""

    path: TreePath
    heads: tuple[str, str]
    expected: str | None
    actual: str | None


class DumpPair(NamedTuple):
    """Two dumps that differ at `path`, with a heading for each."""

    heads: tuple[str, str]
    left: Any
    right: Any
    path: TreePath

    def details(self) -> dict[str, Any]:
        return {SIDES: msgspec.to_builtins(self.sides()), VALUES: msgspec.to_builtins(self.values())}

    def values(self) -> Values:
        return Values(self.path, self.heads, _text_at(self.left, self.path), _text_at(self.right, self.path))

    def sides(self) -> Sides:
        """The values at the path and those of its siblings, from shortly before the first wrong one."""
        left, right = self.left, self.right
        for key in self.path[:-1]:
            left, right = _children(left)[key], _children(right)[key]
        leaves = list(_leaves(left, right, self.path[:-1]))
        first = next(place for place, leaf in enumerate(leaves) if self._is_wrong(leaf))
        start = max(0, min(first - ROWS_BEFORE, len(leaves) - ROWS_MAX))
        rows = [
            SideRow("/".join(leaf.path) or "/", *leaf.shown(), self._is_wrong(leaf))
            for leaf in leaves[start : start + ROWS_MAX]
        ]
        return Sides(self.heads, tuple(rows), len(leaves) - len(rows))

    def _is_wrong(self, leaf: Difference) -> bool:
        return leaf.path[: len(self.path)] == self.path and not is_same(leaf.one, leaf.other)


def _text_at(tree: Any, path: TreePath) -> str | None:
    for key in path:
        tree = _children(tree).get(key, ABSENT)
    return None if tree is ABSENT else json.dumps(tree)


def _children(tree: Any) -> dict[str, Any]:
    if isinstance(tree, list):
        return {str(position): item for position, item in enumerate(tree)}
    return tree if isinstance(tree, dict) else {}


def _leaves(left: Any, right: Any, path: TreePath) -> Iterator[Difference]:
    lefts, rights = _children(left), _children(right)
    is_comparable = type(left) is type(right) or left is ABSENT or right is ABSENT
    if not (is_comparable and (lefts or rights)):
        yield Difference(path, left, right)
        return
    for key in lefts | rights:
        yield from _leaves(lefts.get(key, ABSENT), rights.get(key, ABSENT), (*path, key))
