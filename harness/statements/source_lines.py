"""Reads from the application's source what a line knows about the statement that it sends."""

from __future__ import annotations

import ast
import linecache
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.harness.statements import syntax
from stormcellar.harness.statements.step import Origin

_Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda

_SENDING: Final = re.compile(r"execute\w*|fetch\w*|scalars?")
_QUERYING: Final = re.compile(rf"{_SENDING.pattern}|text|select|query|get\w*|insert|update|delete")
_CHANGING: Final = re.compile(r"execute\w*|a?update")
_TABLE: Final = re.compile(r'\b(?:FROM|JOIN|INTO|UPDATE)\s+(?:[\w"`]+\.)?["`]?(\w+)', re.IGNORECASE)
_VAGUE: Final = re.compile(
    r"(column|connection|count|created|data|deleted|document|entit(y|ie)|entr(y|ie)|error|field|filter|id"
    r"|instance|item|key|limit|list|log|model|modified|name|object|offset|option|page|pk|quer(y|ie)|record"
    r"|request|response|result|row|schema|session|set|table|transaction|type|updated|uuid|value|version"
    r"|\w+_(id|at))s?"
)
"""Names that generic code uses, too. They do not show that a function knows a table or a column."""


class SourceLine(NamedTuple):
    """A line within a `function`, whose name includes its classes.

    It `is_wrapper` if it calls what its caller has passed, as a decorator or Django's `execute_wrapper` does.
    It `passes_on` if it is that, or sends a statement that it was given, or is the call of `super()` in a
    model's own `save`. It `names_subject` if it queries a certain model or sends a certain constant.

    `nouns` and `members` are the words of the whole function that may name a table or a column."""

    function: str
    is_wrapper: bool
    passes_on: bool
    names_subject: bool
    nouns: frozenset[str]
    members: frozenset[str]

    def knows_statement(self, shape: str) -> bool:
        """Whether its function names a table or a column of the statement."""
        has_column = not self.members.isdisjoint(_words_of(shape))
        return self.names_subject or has_column or self.knows_table(nouns_of(shape))

    def knows_table(self, nouns: Collection[str]) -> bool:
        return not self.nouns.isdisjoint(nouns)


@lru_cache(4096)
def source_line(origin: Origin) -> SourceLine | None:
    """Returns None if the line is not within a Python function that we can read."""
    around = _nodes_around(origin)
    functions = [node for node in around if isinstance(node, _Function)]
    if not functions:
        return None
    named = [
        node for node in around if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
    ]
    given = {node.arg for each in functions for node in ast.walk(each.args) if isinstance(node, ast.arg)}
    calls = [node for node in around if isinstance(node, ast.Call)]
    is_wrapper = any(_name_of(call.func) in given - {"self", "cls"} for call in calls)
    passes_on = any(_sent_name(call) in given or _is_override(call, origin.function) for call in calls)
    subjects = {name for call in calls for name in _subjects(call)} - given
    scope = next((node for node in reversed(functions) if not isinstance(node, ast.Lambda)), functions[-1])
    classes = [node.name for node in named if isinstance(node, ast.ClassDef)]
    return SourceLine(
        ".".join(node.name for node in named) or origin.function,
        is_wrapper,
        is_wrapper or passes_on,
        any(name[:1].isupper() for name in subjects),
        frozenset(map(stem, [*classes, *_nouns(scope)])),
        frozenset(word.lower() for word in _telling(_members(scope))),
    )


@lru_cache(4096)
def caught_around(origin: Origin) -> frozenset[str]:
    """The names of the exceptions that a `try` or a `suppress` around the line catches."""
    caught: list[ast.expr] = []
    for node in _nodes_around(origin):
        if isinstance(node, _Function):
            caught = []
        elif isinstance(node, ast.Try) and node.body[0].lineno <= origin.line <= (
            node.body[-1].end_lineno or 0
        ):
            caught += [handler.type for handler in node.handlers if handler.type]
        elif isinstance(node, ast.With):
            calls = [item.context_expr for item in node.items if isinstance(item.context_expr, ast.Call)]
            caught += [error for call in calls if _verb_of(call) == "suppress" for error in call.args]
    nodes = [node for error in caught for node in ast.walk(error)]
    return frozenset([*filter(None, map(_name_of, nodes)), *_attributes(nodes)])


@lru_cache(4096)
def discards_row_count(origin: Origin) -> bool:
    """Whether the line is a statement that only sends an update, and does nothing with its row count."""
    statements = [node for node in _nodes_around(origin) if isinstance(node, ast.stmt)]
    if not (statements and isinstance(statement := statements[-1], ast.Expr)):
        return False
    call = statement.value.value if isinstance(statement.value, ast.Await) else statement.value
    return isinstance(call, ast.Call) and bool(_CHANGING.fullmatch(_verb_of(call)))


@lru_cache(4096)
def method_called_at(file: str, line: int, column: int) -> tuple[str, str]:
    """The object's name and the method of the call that ends there, as in `announce.delay(key)`. Each is
    empty if the source does not show it."""
    for node in _nodes_around(Origin(file, line, "")):
        if isinstance(node, ast.Call) and (node.end_lineno, node.end_col_offset) == (line, column):
            owner = getattr(node.func, "value", None)
            return getattr(owner, "attr", "") or _name_of(owner), _verb_of(node) if owner else ""
    return "", ""


@lru_cache(4096)
def nouns_of(shape: str) -> frozenset[str]:
    """The words by which code may refer to the tables of a statement. The model of `shop_order_lines` may be
    called `OrderLine`, and its variable `line`."""
    return frozenset(noun for table in _TABLE.findall(shape) for noun in _endings(table))


@lru_cache(1024)
def module_of(file: str) -> str:
    """The dotted name of a file within its packages. It is the same wherever the project lies."""
    path = Path(file)
    names = [] if path.stem == "__init__" else [path.stem]
    for folder in path.parents:
        if not (folder / "__init__.py").exists():
            break
        names.insert(0, folder.name)
    return ".".join(names)


@lru_cache(4096)
def _words_of(shape: str) -> frozenset[str]:
    """Without the keywords that ORMs write in capitals."""
    return frozenset(word.lower() for word in re.findall(r"\w+", shape) if not word.isupper())


def _endings(table: str) -> Iterator[str]:
    parts = table.split("_")
    return filter(None, (stem("".join(parts[start:])) for start in range(len(parts))))


def stem(word: str) -> str:
    """Is equal for `OrderEntry`, `order_entries` and Django's `orderentry_set`."""
    return re.sub(r"(ies|y|[es]+)$", "", word.lower().removesuffix("_set").replace("_", ""))


@lru_cache(64)
def _tree(file: str) -> ast.Module:
    return syntax.parse("".join(linecache.getlines(file)))


def _nodes_around(origin: Origin) -> list[ast.AST]:
    """The nodes that include the line, the outer ones first."""
    nodes: list[ast.AST] = [_tree(origin.file)]
    for node in nodes:
        nodes += [
            child
            for child in ast.iter_child_nodes(node)
            if getattr(child, "lineno", 0) <= origin.line <= getattr(child, "end_lineno", origin.line)
        ]
    return nodes


def _name_of(node: ast.AST | None) -> str:
    return node.id if isinstance(node, ast.Name) else ""


def _verb_of(call: ast.Call) -> str:
    return call.func.attr if isinstance(call.func, ast.Attribute) else _name_of(call.func)


def _first_argument(call: ast.Call) -> ast.expr | None:
    return next(iter(call.args), None)


def _sent_name(call: ast.Call) -> str:
    """The variable with the statement, as in `execute(sql)` or `execute(text(sql))`."""
    if not _SENDING.fullmatch(_verb_of(call)):
        return ""
    sent = _first_argument(call)
    return _name_of(_first_argument(sent) if isinstance(sent, ast.Call) and _name_of(sent.func) else sent)


def _is_override(call: ast.Call, function: str) -> bool:
    is_saving = function in ("save", "asave", "delete", "adelete")
    return is_saving and bool(re.fullmatch(rf"super\(.*\)\.{function}", ast.unparse(call.func)))


def _subjects(call: ast.Call) -> Iterator[str]:
    """The name of what a call queries, as in `select(Order)` or `Order.objects.get()`."""
    if _QUERYING.fullmatch(_verb_of(call)):
        yield _name_of(_first_argument(call))
    for node in ast.walk(call.func):
        if isinstance(node, ast.Attribute) and node.attr in ("objects", "query"):
            yield _name_of(node.value)


def _telling(words: Iterable[str]) -> list[str]:
    return [word for word in words if not _VAGUE.fullmatch(word.lstrip("_"))]


def _nouns(function: _Function) -> list[str]:
    """Its variables, models and attributes, and the tables of its SQL."""
    nodes = list(ast.walk(function))
    tables = [table for text in _texts(nodes) for table in _TABLE.findall(text)]
    return [*_telling([*filter(None, map(_name_of, nodes)), *_attributes(nodes)]), *tables]


def _members(function: _Function) -> Iterator[str]:
    nodes = list(ast.walk(function))
    yield from _attributes(nodes)
    yield from (text for text in _texts(nodes) if text.isidentifier())
    yield from (node.arg.partition("__")[0] for node in nodes if isinstance(node, ast.keyword) and node.arg)


def _attributes(nodes: Sequence[ast.AST]) -> list[str]:
    """Without the methods that are called, such as `count()`."""
    called = {node.func for node in nodes if isinstance(node, ast.Call)}
    return [node.attr for node in nodes if isinstance(node, ast.Attribute) and node not in called]


def _texts(nodes: Sequence[ast.AST]) -> Iterator[str]:
    """Without docstrings."""
    unused = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in unused:
            yield node.value
