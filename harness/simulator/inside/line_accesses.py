"""Reads from Python source which variables each line uses, and which of them it may change."""

from __future__ import annotations

import ast
from typing import Final, NamedTuple

READING_METHODS: Final = frozenset(
    {"copy", "count", "get", "index", "items", "keys", "most_common", "values"}
)
"""Any other method of a list, a dictionary or a set counts as a change."""
CHANGING_FUNCTIONS: Final = ("heap", "insort", "shuffle")
"""The beginnings of the standard library's functions that change their first argument."""


class LineAccess(NamedTuple):
    """`path` is a name with its attributes, such as `("self", "items")`. The line `assigns` to it, as in
    `self.items = []`, or `mutates` the collection that it holds, as in `self.items.append(item)`."""

    path: tuple[str, ...]
    assigns: bool = False
    mutates: bool = False


def accesses_by_line(source: str) -> dict[int, list[LineAccess]]:
    """Raises SyntaxError."""
    accesses: dict[int, list[LineAccess]] = {}
    nodes = list(ast.walk(ast.parse(source)))
    mutated = {_collection_of(target) for node in nodes if (target := _mutated_by(node))}
    for node in nodes:
        if isinstance(node, ast.Name | ast.Attribute) and (path := _path(node)):
            access = LineAccess(path, not isinstance(node.ctx, ast.Load), node in mutated)
            accesses.setdefault(node.lineno, []).append(access)
    return accesses


def _mutated_by(node: ast.AST) -> ast.expr | None:
    match node:
        case ast.Subscript(ctx=ast.Store() | ast.Del()):
            return node.value
        case ast.Attribute(ctx=ast.Store() | ast.Del(), value=ast.Subscript()):
            return node.value
        case ast.AugAssign():
            return node.target
        case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name), args=[first, *_]) if name.startswith(
            CHANGING_FUNCTIONS
        ):
            return first
        case ast.Call(func=ast.Attribute(value=owner, attr=name)) if name not in READING_METHODS:
            return owner
    return None


def _collection_of(node: ast.expr) -> ast.expr:
    """A change of `rooms[name]` counts as a change of `rooms`, because we cannot evaluate the key."""
    while isinstance(node, ast.Subscript):
        node = node.value
    return node


def _path(node: ast.expr) -> tuple[str, ...]:
    if isinstance(node, ast.Name):
        return (node.id,)
    if isinstance(node, ast.Attribute) and (owner := _path(node.value)):
        return (*owner, node.attr)
    return ()
