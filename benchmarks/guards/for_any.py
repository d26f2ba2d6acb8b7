"""The guards that look the same with every ORM: handlers of `IntegrityError`, and row locks in SQL."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import partial
from typing import Final

from benchmarks.guards.syntax import Module, Site, called_name, last_name

ERROR: Final = "IntegrityError"
LOCK: Final = re.compile(r"\sFOR (NO KEY )?UPDATE( OF \w+(, ?\w+)*)?( NOWAIT| SKIP LOCKED)?(?=\s*(\)|;|$))")


def sites(module: Module) -> Iterator[Site]:
    yield from _handlers(module)
    yield from _locks_in_sql(module)


def _handlers(module: Module) -> Iterator[Site]:
    """A test runs such a guard if it enters the `try`, because only a race may ever reach the handler."""
    for block in module.nodes(ast.Try):
        for handler in block.handlers:
            caught = handler.type.elts if isinstance(handler.type, ast.Tuple) else [handler.type]
            for error in filter(None, caught):
                if last_name(error) == ERROR:
                    drop_handler = partial(_drop_handler, module, block, handler)
                    remove = partial(module.replace, error) if len(caught) > 1 else drop_handler
                    yield Site("except IntegrityError", handler.lineno, block, remove)
    for call in module.nodes(ast.Call):
        for error in call.args:
            if called_name(call) == "suppress" and last_name(error) == ERROR:
                yield Site("except IntegrityError", call.lineno, call, partial(module.replace, error))


def _drop_handler(module: Module, block: ast.Try, handler: ast.ExceptHandler) -> None:
    block.handlers.remove(handler)
    if block.handlers:
        return
    block.body, block.orelse = [*block.body, *block.orelse], []
    if not block.finalbody:
        module.replace(block, *block.body)


def _locks_in_sql(module: Module) -> Iterator[Site]:
    for constant in module.nodes(ast.Constant):
        is_docstring = isinstance(module.parent(constant), ast.Expr)
        if isinstance(constant.value, str) and LOCK.search(constant.value) and not is_docstring:
            unlocked = ast.Constant(LOCK.sub("", constant.value))
            yield Site("row lock", constant.lineno, constant, partial(module.replace, constant, unlocked))
