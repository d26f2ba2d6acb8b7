"""The guards in the spellings of SQLAlchemy, and their removals.

`n = Model.n + 1` is what Django writes with `F()`, so it counts as that kind. SQLAlchemy has no
`update_fields`, because it only ever writes the columns that were changed.
"""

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
    chain_of,
    expression,
    last_name,
    nodes,
    refusal,
)

CONDITIONS: Final = {"where", "filter", "filter_by"}


def sites(module: Module) -> Iterator[Site]:
    yield from _row_locks(module)
    yield from _assigned_expressions(module)
    yield from _expressions_in_updates(module)
    yield from _conditional_queries(module)
    yield from _conditional_statements(module)


def _row_locks(module: Module) -> Iterator[Site]:
    for call, method in module.method_calls("with_for_update"):
        line = method.end_lineno or call.lineno
        yield Site("row lock", line, call, partial(module.replace, call, method.value))
    for call, _ in module.method_calls("get", "get_one", "refresh"):
        for keyword in call.keywords:
            if keyword.arg == "with_for_update" and ast.unparse(keyword.value) not in ("False", "None"):
                yield Site("row lock", keyword.lineno, call, partial(module.replace, keyword))


def _own_columns(name: str, value: ast.expr) -> list[ast.Attribute]:
    """The `Model.name` and `table.c.name` that take part in arithmetic in the new value of a column."""
    columns = []
    for operation in nodes(value, ast.BinOp):
        for operand in (operation.left, operation.right):
            if isinstance(operand, ast.Attribute) and operand.attr == name:
                owner = last_name(operand.value)
                if owner == "c" or owner[:1].isupper():
                    columns.append(operand)
    return columns


def _assigned_expressions(module: Module) -> Iterator[Site]:
    """`row.n = Model.n + 1`, and `values["n"] = Model.n + 1`."""

    def compute_in_python(columns: list[ast.Attribute], instance: ast.expr) -> None:
        for column in columns:
            column.value = instance

    for assignment in module.nodes(ast.Assign):
        match assignment.targets:
            case [ast.Attribute(value=instance, attr=name)] if not last_name(instance)[:1].isupper():
                if columns := _own_columns(name, assignment.value):
                    remove = partial(compute_in_python, columns, instance)
                    yield Site("F()", assignment.lineno, assignment, remove)
            case [ast.Subscript(slice=ast.Constant(value=str(name)))] if _own_columns(name, assignment.value):
                reason = "its statement does not show where it is written"
                yield Site("F()", assignment.lineno, assignment, refusal(reason))


def _expressions_in_updates(module: Module) -> Iterator[Site]:
    """All expressions of one `values()` or `Query.update()` are one guard."""
    for call, method in module.method_calls("values", "update", "on_conflict_do_update"):
        values = [value for name, value in _new_values(call) if _own_columns(name, value)]
        if values:
            yield Site("F()", values[0].lineno, call, partial(_read_first, module, call, method, values))


def _new_values(call: ast.Call) -> Iterator[tuple[str, ast.expr]]:
    for keyword in call.keywords:
        yield keyword.arg or "", keyword.value
    for argument in (*call.args, *(keyword.value for keyword in call.keywords)):
        if isinstance(argument, ast.Dict):
            for key, value in zip(argument.keys, argument.values, strict=True):
                if key is not None:
                    yield str(key.value) if isinstance(key, ast.Constant) else last_name(key), value


def _read_first(module: Module, call: ast.Call, method: ast.Attribute, values: list[ast.expr]) -> None:
    """The read raises an error if several rows match, so the tests fail instead of writing a wrong value."""
    if method.attr == "on_conflict_do_update":
        raise NotRemovable("it is part of an upsert")
    if method.attr == "update":
        for value in values:
            read = expression("{query}.with_entities({value}).scalar()", query=method.value, value=value)
            module.replace(value, read)
        return
    statement = _whole_chain(module, call)
    execution = _execution_of(module, statement)
    selects = [
        expression("_select_for({update}, {value})", update=statement, value=value) for value in values
    ]
    module.define(stand_ins._select_for, before=call)
    for value, select in zip(values, selects, strict=True):
        result = _executed(module, select, like=execution)
        module.replace(value, expression("{result}.scalar_one_or_none()", result=result))


def _conditional_queries(module: Module) -> Iterator[Site]:
    """`if query.filter(...).update({...}):`"""

    def check_first(call: ast.Call, method: ast.Attribute) -> None:
        module.define(stand_ins._query_that_matches_now, before=call)
        method.value = expression("_query_that_matches_now({query})", query=method.value)

    for call, method in module.method_calls("update"):
        if call.args and module.methods_behind(method.value) & CONDITIONS and module.is_checked(call):
            line = method.end_lineno or call.lineno
            yield Site("conditional update", line, call, partial(check_first, call, method))


def _conditional_statements(module: Module) -> Iterator[Site]:
    """`if session.execute(update(Model).where(...).values(...)).rowcount:`"""
    for call, _ in module.method_calls("execute"):
        methods = module.methods_behind(call.args[0]) if call.args else set()
        if "update" in methods and methods & CONDITIONS and _has_checked_rowcount(module, call):
            yield Site(
                "conditional update", call.lineno, call, partial(_check_before_execution, module, call)
            )


def _has_checked_rowcount(module: Module, execution: ast.Call) -> bool:
    for result in module.uses_of(execution):
        count = module.parent(result)
        is_getattr = called_name(count) == "getattr" and "'rowcount'" in ast.unparse(count)
        is_rowcount = is_getattr or last_name(count) == "rowcount"
        if isinstance(count, ast.expr) and is_rowcount and module.is_checked(count):
            return True
    return False


def _check_before_execution(module: Module, execution: ast.Call) -> None:
    statement = execution.args[0]
    if isinstance(statement, ast.Name):
        statement, *later = module.values_of(statement)
        if later:
            raise NotRemovable("its statement is built in several steps")
    _refuse_unless_whole(statement)
    keys = _executed(module, expression("_select_for({update})", update=statement), like=execution)
    unconditional = _without_conditions(statement)
    module.define(stand_ins._select_for, before=execution)
    module.define(stand_ins._limited_to, before=execution)
    execution.args[0] = expression("_limited_to({update}, {keys})", update=unconditional, keys=keys)


def _without_conditions(chain: ast.expr) -> ast.expr:
    match chain:
        case ast.Call(func=ast.Attribute(value=inner, attr=name)):
            if name in CONDITIONS:
                return _without_conditions(inner)
            return ast.Call(ast.Attribute(_without_conditions(inner), name), chain.args, chain.keywords)
    return chain


def _whole_chain(module: Module, call: ast.Call) -> ast.Call:
    """The last call of the chain of methods to which `call` belongs."""
    while isinstance(method := module.parent(call), ast.Attribute):
        outer = module.parent(method)
        if not (isinstance(outer, ast.Call) and outer.func is method):
            break
        call = outer
    return call


def _refuse_unless_whole(statement: ast.expr) -> None:
    calls, _ = chain_of(statement)
    if "update" not in map(called_name, calls):
        raise NotRemovable("its statement is built in several steps")


def _execution_of(module: Module, statement: ast.Call) -> ast.Call:
    _refuse_unless_whole(statement)
    match [module.parent(use) for use in module.uses_of(statement)]:
        case [ast.Call(func=ast.Attribute(attr="execute")) as execution]:
            return execution
    raise NotRemovable("its function does not simply execute the statement once")


def _executed(module: Module, statement: ast.expr, like: ast.Call) -> ast.expr:
    """The result of `statement` in the session of another execution."""
    is_async = isinstance(module.parent(like), ast.Await)
    template = "await {execute}({statement})" if is_async else "{execute}({statement})"
    return expression(template, execute=like.func, statement=statement)
