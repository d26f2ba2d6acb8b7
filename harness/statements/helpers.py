"""Tells an application's own database helpers from the lines that decide what is sent.

Many applications send all statements through one function such as `fetch_one(sql)`. Its line is the innermost
one outside the frameworks, but it is the same for every statement, and so it tells a reader nothing.
"""

from __future__ import annotations

import ast
import linecache
import re
from collections import defaultdict
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from stormcellar.harness.statements.step import Origin, Step

SHAPES_MIN: Final = 3
_SENDING: Final = re.compile(r"\.(?:execute\w*|fetch\w*|scalars?)\((?:\w+\()?(\w+)[,)]")
"""A call whose statement is a variable."""


def skip_helpers(steps: Sequence[Step]) -> None:
    """Makes the origin of each step its innermost line outside of the helpers. A function is a helper if one
    of its lines sends several kinds of statement, which depend on who has called it, or if it gets the
    statement as an argument."""
    sent = defaultdict[Origin, defaultdict[Origin, set[str]]](lambda: defaultdict(set))
    for step in steps:
        if step.origin is not None and not step.is_chatter:
            for line, caller in zip((step.origin, *step.callers), step.callers, strict=False):
                sent[line][caller].add(step.shape)
    helpers = {
        (line.file, line.function)
        for line, by_caller in sent.items()
        if len(kinds := {frozenset(shapes) for shapes in by_caller.values()}) > 1
        if len(frozenset[str]().union(*kinds)) >= SHAPES_MIN
    }
    helpers |= {(line.file, line.function) for line in sent if _sends_argument(line)}
    overrides = set(filter(_is_override, sent))
    for step in steps:
        while step.origin and step.callers:
            if (step.origin.file, step.origin.function) not in helpers and step.origin not in overrides:
                break
            step.origin, *step.callers = step.callers


def _is_override(origin: Origin) -> bool:
    """Whether a model's own `save` or `delete` only passes the call on to its ORM here."""
    name = origin.function
    return name in ("save", "delete") and f"super().{name}(" in linecache.getline(origin.file, origin.line)


@lru_cache(1024)
def _sends_argument(origin: Origin) -> bool:
    """A shrunk run may have only one statement for each helper, so this reads the source."""
    if (call := _SENDING.search(linecache.getline(origin.file, origin.line))) is None:
        return False
    try:
        tree = ast.parse("".join(linecache.getlines(origin.file)))
    except SyntaxError:  # it has been edited since the start
        return False
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    around = [
        function for function in functions if function.lineno <= origin.line <= (function.end_lineno or 0)
    ]
    parameters = [
        node for function in around for node in ast.walk(function.args) if isinstance(node, ast.arg)
    ]
    return any(parameter.arg == call[1] for parameter in parameters)
