"""The guards in the spellings of Django's ORM, and their removals."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from functools import partial
from typing import Final

from benchmarks.guards import stand_ins
from benchmarks.guards.syntax import (
    Module,
    NotRemovable,
    Site,
    called_name,
    expression,
    nodes,
    refusal,
)

UPDATES: Final = ("update", "aupdate")
READS: Final = {
    *("filter", "exclude", "get", "annotate", "alias", "aggregate", "order_by", "values", "values_list"),
    *("Q", "asc", "desc", "Index", "UniqueConstraint", "CheckConstraint", "GeneratedField", "Window"),
}
"""An `F()` inside one of these calls is not written anywhere."""


def sites(module: Module) -> Iterator[Site]:
    yield from _row_locks(module)
    yield from _expressions(module)
    yield from _conditional_updates(module)
    yield from _update_fields(module)


def _row_locks(module: Module) -> Iterator[Site]:
    def unlock(call: ast.Call, method: ast.Attribute) -> None:
        module.replace(call, expression("{rows}.all()", rows=method.value))

    for call, method in module.method_calls("select_for_update"):
        yield Site("row lock", method.end_lineno or call.lineno, call, partial(unlock, call, method))


def _expressions(module: Module) -> Iterator[Site]:
    """All `F()` of one write are one guard."""
    first_lines: dict[ast.AST, int] = {}
    for call in module.nodes(ast.Call):
        if called_name(call) == "F" and (write := _write_of(module, call)):
            first_lines[write] = min(call.lineno, first_lines.get(write, call.lineno))
    for write, line in first_lines.items():
        match write:
            case ast.Call(func=ast.Attribute() as method):
                remove = partial(_read_before_update, module, write, method)
            case ast.Assign(targets=[ast.Attribute(value=instance)]):
                remove = partial(_compute_in_python, module, write, instance)
            case _:
                yield Site("F()", line, write, refusal("its statement does not show where it is written"))
                continue
        yield Site("F()", line, write, remove)


def _write_of(module: Module, call: ast.Call) -> ast.AST | None:
    """The `update()` around an `F()`, or else its statement. It is None if the `F()` is part of a read."""
    statement = module.statement_of(call)
    outers = []
    for outer in module.ancestors(call):
        if outer is statement:
            break
        outers.append(outer)
    is_read = False
    for inner, outer in zip([call, *outers], outers, strict=False):
        if isinstance(outer, ast.Call) and called_name(outer) in UPDATES and inner is not outer.func:
            return outer
        is_read = is_read or called_name(outer) in READS
    return None if is_read else statement


def _read_before_update(module: Module, call: ast.Call, method: ast.Attribute) -> None:
    _refuse_unless_plain(call)
    module.define(stand_ins._read_then_update, before=call)
    call.func, call.args = ast.Name(stand_ins._read_then_update.__name__), [method.value]


def _compute_in_python(module: Module, assignment: ast.Assign, instance: ast.expr) -> None:
    """Turns `row.n = F("n") + 1` into `row.n = row.n + 1`."""
    for call in nodes(assignment.value, ast.Call):
        if called_name(call) != "F":
            continue
        for outer in module.ancestors(call):
            if outer is assignment:
                break
            if not isinstance(outer, ast.BinOp):
                raise NotRemovable("it is inside a function of the database, which Python cannot compute")
        module.replace(call, expression("getattr({instance}, {name})", instance=instance, name=call.args[0]))


def _conditional_updates(module: Module) -> Iterator[Site]:
    def check_first(call: ast.Call, method: ast.Attribute) -> None:
        _refuse_unless_plain(call)
        module.define(stand_ins._rows_that_match_now, before=call)
        method.value = expression("_rows_that_match_now({rows})", rows=method.value)

    for call, method in module.method_calls(*UPDATES):
        is_conditional = not module.methods_behind(method.value).isdisjoint({"filter", "exclude"})
        if is_conditional and not call.args and module.is_checked(call):
            line = method.end_lineno or call.lineno
            yield Site("conditional update", line, call, partial(check_first, call, method))


def _refuse_unless_plain(call: ast.Call) -> None:
    if called_name(call) == "aupdate":
        raise NotRemovable("it uses the asynchronous ORM")
    if call.args:
        raise NotRemovable("this update() is not a queryset's")


def _update_fields(module: Module) -> Iterator[Site]:
    """An override of `save()` that only passes on its caller's `update_fields` is no guard of its own."""
    for call, method in module.method_calls("save", "asave"):
        is_override = getattr(module.scope_of(call), "name", "") == method.attr
        for keyword in call.keywords:
            is_passed_on = is_override and ast.unparse(keyword.value) == "update_fields"
            if keyword.arg == "update_fields" and not is_passed_on:
                columns = frozenset(str(field.value) for field in nodes(keyword, ast.Constant))
                yield Site("update_fields", keyword.lineno, call, partial(module.replace, keyword), columns)
