"""Explains a failed `assert` with the values of its parts, as pytest does.

Rules run in simulated processes and under `harness run`, where pytest rewrites nothing. So we compile their
methods again, with each part of an assertion stored in a hidden local variable: `assert f(x) == 1` becomes
`assert (a := f(b := x)) == 1`. Nothing is evaluated twice. When an assertion fails, its values are turned
into text at once, because a `finally` clause or another client may change them before they are reported.
"""

from __future__ import annotations

import ast
import copy
import inspect
import linecache
import reprlib
import sys
import textwrap
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from traceback import walk_tb
from types import CodeType, FrameType, FunctionType, TracebackType
from typing import Any, Final, NamedTuple

from stormcellar.harness.core.runner.client_exceptions import place_in
from stormcellar.harness.definitions.database.node import Node

_UNSET: Final = ...
"""The value of a part that `and` or `or` has skipped."""
_KEPT: Final = (ast.Call, ast.Subscript, ast.Attribute, ast.Name, ast.BinOp, ast.Await)
_COMPREHENSIONS: Final = (ast.ListComp, ast.SetComp, ast.DictComp)
PARTS_MAX: Final = 8
_TEXTS: Final = "@texts"
"""The hidden variable with the values of the failed assertion as text."""

_repr = reprlib.Repr()
_repr.maxstring = _repr.maxother = 160
_repr.maxlist = _repr.maxtuple = _repr.maxdict = _repr.maxset = 12


class Explained(NamedTuple):
    """`place` is the file and line, `message` the assertion's own message or else its source, and `lines` the
    text for the report. `values` are those of the message and of the assertion's parts."""

    place: str
    message: str
    lines: list[str]
    values: list[Any]


class _Assertion(NamedTuple):
    """`test` is the rewritten expression, and `sources` has the source of each hidden variable."""

    statement: ast.Assert
    source: str
    sources: dict[str, str]


class _Rewriter(ast.NodeTransformer):
    def __init__(self, text: str) -> None:
        self.assertions: list[_Assertion] = []
        self._text = text

    def visit_Assert(self, node: ast.Assert) -> list[ast.stmt]:
        sources: dict[str, str] = {}
        source = ast.get_source_segment(self._text, node, padded=True) or ast.unparse(node)
        node.test = self._keep(node.test, sources)
        self.assertions.append(_Assertion(node, textwrap.dedent(source), sources))
        capture = ast.parse(f"__import__('sys').modules[{__name__!r}]._texts()", mode="eval").body
        has_none = ast.Compare(
            ast.NamedExpr(ast.Name(_TEXTS, ast.Store()), capture), [ast.Is()], [ast.Constant(None)]
        )
        capturing = ast.Assert(ast.BoolOp(ast.Or(), [node.test, has_none]), node.msg)
        for part in (capturing, capturing.test, *ast.walk(has_none)):
            ast.copy_location(part, node)
        targets: list[ast.expr] = [ast.Name(name, ast.Store()) for name in sources]
        reset = [ast.copy_location(ast.Assign(targets, ast.Constant(_UNSET)), node)] if targets else []
        return [*reset, capturing]

    def _keep(self, node: ast.expr, sources: dict[str, str], is_called: bool = False) -> ast.expr:
        if isinstance(node, ast.Lambda | ast.GeneratorExp | ast.NamedExpr | ast.JoinedStr):
            return node
        name = f"@{len(sources)}"
        if is_kept := isinstance(node, _KEPT + _COMPREHENSIONS) and not is_called:
            sources[name] = ast.unparse(node)
        for field, value in () if isinstance(node, _COMPREHENSIONS) else ast.iter_fields(node):
            if isinstance(value, ast.expr):
                setattr(node, field, self._keep(value, sources, field == "func"))
            elif isinstance(value, list):
                value[:] = [
                    self._keep(each, sources) if isinstance(each, ast.expr) else each for each in value
                ]
        return ast.copy_location(ast.NamedExpr(ast.Name(name, ast.Store()), node), node) if is_kept else node


def _texts() -> dict[str, str]:
    """Called by an assertion that is failing."""
    variables = list(sys._getframe(1).f_locals.items())
    return {name: _repr.repr(value) for name, value in variables if name[0] == "@" and _is_data(value)}


@cache
def _rewritten(file: str, text: str) -> tuple[CodeType | None, list[_Assertion]]:
    rewriter = _Rewriter(text)
    try:
        tree = ast.fix_missing_locations(rewriter.visit(ast.parse(text)))
        return compile(tree, file, "exec", dont_inherit=True, optimize=0), rewriter.assertions
    except SyntaxError:  # the file has changed since it was imported
        return None, []


def _of_file(file: str) -> tuple[CodeType | None, list[_Assertion]]:
    linecache.checkcache(file)
    return _rewritten(file, "".join(linecache.getlines(file)))


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _codes(constant)


def explaining(function: Callable[..., Any]) -> Callable[..., Any]:
    """Returns the function with assertions that `explain` can take apart, or else the function itself, for
    example if its source is not available."""
    if not isinstance(function, FunctionType):
        return function
    old = function.__code__
    module, _ = _of_file(old.co_filename)
    identity = old.co_qualname, old.co_firstlineno, old.co_freevars
    for new in _codes(module) if module else ():
        if (new.co_qualname, new.co_firstlineno, new.co_freevars) == identity:
            made = FunctionType(new, function.__globals__, None, function.__defaults__, function.__closure__)
            made.__kwdefaults__ = function.__kwdefaults__
            return made
    return function


def explain_helpers(kind: type, declared: Collection[str]) -> None:
    """Lets `explain` take apart the assertions of the other methods of a scenario, too."""
    for name, function in inspect.getmembers(kind, inspect.isfunction):
        if name not in declared:
            function.__code__ = explaining(function).__code__


def is_in_message(frame: FrameType, position: tuple[int, int]) -> bool:
    """Whether this line and column belong to the message of an `assert`, which has therefore failed."""
    assertion = _at(frame.f_code.co_filename, position[0])
    text = assertion.statement.msg if assertion else None
    return text is not None and position >= (text.lineno, text.col_offset)


def _at(file: str, line: int) -> _Assertion | None:
    around = (
        each
        for each in _of_file(file)[1]
        if each.statement.lineno <= line <= (each.statement.end_lineno or line)
    )
    return next(around, None)


def explain(error: BaseException, at: TracebackType | None = None) -> Explained:
    """Explains the check that has failed `at` this step of a traceback, by default the error's last one."""
    frame, line = (at.tb_frame, at.tb_lineno) if at else list(walk_tb(error.__traceback__))[-1]
    file = frame.f_code.co_filename
    place, assertion = place_in(file, line).short, _at(file, line)
    source = assertion.source if assertion else linecache.getline(file, line).strip()
    message = str(error)
    found = [f"{type(error).__name__}: {message}"] if message else []
    values: dict[str, Any] = {}
    if assertion is not None:
        captured = frame.f_locals.get(_TEXTS, {})
        texts = {name: captured[name] for name in assertion.sources if name in captured}
        values = {name: frame.f_locals[name] for name in texts}
        found += _with_values(assertion, texts) if values else []
    lines = [f">   {each}" for each in source.splitlines()]
    lines += [f"E   {each}" for text in found or ["AssertionError"] for each in text.splitlines()]
    return Explained(place, message or source, lines, [*error.args, *values.values()])


def _is_data(value: Any) -> bool:
    """Whether showing the value tells the reader anything."""
    if (
        value is _UNSET
        or isinstance(value, Node)
        or callable(value)
        or inspect.ismodule(value)
        or inspect.isawaitable(value)
    ):
        return False
    return any("__repr__" in vars(kind) for kind in type(value).__mro__[:-1])


def _with_values(assertion: _Assertion, texts: Mapping[str, str]) -> list[str]:
    """The assertion with the values of its outermost parts, and a line for each part."""

    class Filled(ast.NodeTransformer):
        def visit_NamedExpr(self, node: ast.NamedExpr) -> ast.expr:
            name = node.target.id
            shown = texts.get(name, assertion.sources.get(name))
            return node if shown is None else ast.Name(shown)

    test = ast.unparse(Filled().visit(copy.deepcopy(assertion.statement.test)))
    parts = dict.fromkeys(f"{text} = {assertion.sources[name]}" for name, text in texts.items())
    return [f"assert {test}", *[f" +  where {part}" for part in list(parts)[:PARTS_MAX]]]
