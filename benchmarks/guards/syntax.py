"""A parsed module that can be navigated upwards and edited, and the sites of guards in it."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Literal, TypeVar

Kind = Literal["row lock", "F()", "conditional update", "except IntegrityError", "update_fields"]
Function = ast.FunctionDef | ast.AsyncFunctionDef
Node = TypeVar("Node", bound=ast.AST)


class NotRemovable(Exception):
    """We know no edit that removes this guard and nothing else. The message says why."""


@dataclass(frozen=True)
class Site:
    """A guard in a module. `remove` edits that module, or raises `NotRemovable`."""

    kind: Kind
    line: int
    node: ast.AST
    remove: Callable[[], None]
    columns: frozenset[str] = frozenset()


def refusal(reason: str) -> Callable[[], None]:
    """The `remove` of a guard that cannot be removed."""

    def refuse() -> None:
        raise NotRemovable(reason)

    return refuse


class Module:
    def __init__(self, source: str | bytes) -> None:
        self.tree = ast.parse(source)
        self._parents = {child: node for node in ast.walk(self.tree) for child in ast.iter_child_nodes(node)}

    def text(self) -> str:
        return ast.unparse(self.tree) + "\n"

    def nodes(self, kind: type[Node]) -> list[Node]:
        return [node for node in self._parents if isinstance(node, kind)]

    def method_calls(self, *names: str) -> Iterator[tuple[ast.Call, ast.Attribute]]:
        """Each call of a method with one of these names, and the attribute that it calls."""
        for call in self.nodes(ast.Call):
            if isinstance(call.func, ast.Attribute) and call.func.attr in names:
                yield call, call.func

    def parent(self, node: ast.AST) -> ast.AST:
        return self._parents[node]

    def ancestors(self, node: ast.AST) -> Iterator[ast.AST]:
        """The nearest comes first."""
        while node in self._parents:
            node = self._parents[node]
            yield node

    def statement_of(self, node: ast.AST) -> ast.stmt:
        return next(outer for outer in (node, *self.ancestors(node)) if isinstance(outer, ast.stmt))

    def scope_of(self, node: ast.AST) -> Function | ast.Module:
        return next((outer for outer in self.ancestors(node) if isinstance(outer, Function)), self.tree)

    def function_around(self, node: ast.AST) -> str:
        """Its name, such as `Order.pay`. That of a nested function lacks the outer ones."""
        scope = self.scope_of(node)
        if isinstance(scope, ast.Module):
            return ""
        owner = self.parent(scope)
        return f"{owner.name}.{scope.name}" if isinstance(owner, ast.ClassDef) else scope.name

    def values_of(self, name: ast.Name) -> list[ast.expr]:
        """Everything that the surrounding function assigns to this variable."""
        assignments = nodes(self.scope_of(name), ast.Assign)
        return [assignment.value for assignment in assignments if _variable(assignment) == name.id]

    def uses_of(self, value: ast.expr) -> list[ast.expr]:
        """The places where a value arrives: the reads of its variable, or else the value itself."""
        if isinstance(outer := self.parent(value), ast.Await):
            value = outer
        variable = _variable(self.parent(value))
        if variable is None:
            return [value]
        names = nodes(self.scope_of(value), ast.Name)
        return [name for name in names if name.id == variable and isinstance(name.ctx, ast.Load)]

    def is_checked(self, value: ast.expr) -> bool:
        """Whether a condition depends on this value, or the caller gets it."""
        for use in self.uses_of(value):
            outer = self.parent(use)
            if isinstance(outer, ast.Compare | ast.BoolOp | ast.UnaryOp | ast.Return):
                return True
            if getattr(outer, "test", None) is use or called_name(outer) == "bool":
                return True
        return False

    def methods_behind(self, value: ast.expr) -> set[str]:
        """The names of the calls that have built a value, also by way of local variables."""
        names: set[str] = set()
        waiting, seen = [value], set()
        while waiting:
            calls, root = chain_of(waiting.pop())
            names.update(map(called_name, calls))
            if isinstance(root, ast.Name) and root.id not in seen:
                seen.add(root.id)
                waiting += self.values_of(root)
        return names

    def replace(self, old: ast.AST, *new: ast.AST) -> None:
        """Only an element of a list, such as a statement, can be replaced by several nodes or by none."""
        parent = self.parent(old)
        for field, value in ast.iter_fields(parent):
            if value is old:
                (only,) = new
                setattr(parent, field, only)
            elif isinstance(value, list) and old in value:
                position = value.index(old)
                value[position : position + 1] = new
        self._parents.update(dict.fromkeys(new, parent))

    def define(self, function: Callable[..., object], before: ast.AST) -> None:
        """Copies one of our functions into the module, so that its statements count as the project's own."""
        *_, outermost, _module = before, *self.ancestors(before)
        self.replace(outermost, *ast.parse(inspect.getsource(function)).body, outermost)


def nodes(root: ast.AST, kind: type[Node]) -> list[Node]:
    return [node for node in ast.walk(root) if isinstance(node, kind)]


def last_name(node: ast.AST) -> str:
    """`F` for both `F` and `models.F`, and an empty string for anything but a name."""
    if isinstance(node, ast.Attribute):
        return node.attr
    return node.id if isinstance(node, ast.Name) else ""


def called_name(node: ast.AST) -> str:
    return last_name(node.func) if isinstance(node, ast.Call) else ""


def chain_of(value: ast.expr) -> tuple[list[ast.Call], ast.expr]:
    """The calls of `a.b().c()`, the last one first, and the `a` with which the chain begins."""
    calls = []
    while isinstance(value, ast.Call | ast.Attribute):
        if isinstance(value, ast.Call):
            calls.append(value)
            value = value.func
        else:
            value = value.value
    return calls, value


def expression(template: str, **parts: ast.expr) -> ast.expr:
    """Parses a template such as `{rows}.all()`, with copies of the parts in it."""
    texts = {name: f"({ast.unparse(part)})" for name, part in parts.items()}
    return ast.parse(template.format(**texts), mode="eval").body


def _variable(statement: ast.AST) -> str | None:
    match statement:
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            return name
        case ast.NamedExpr(target=ast.Name(id=name)):
            return name
    return None
