"""Reads from a project's source who refers to a function, and whether a function may hold a lock.

A reference is only certain if no other function can be meant. Only a call, a decorator or a `with` can take
a lock, and `frameworks/known.py` says which of them do.
"""

from __future__ import annotations

import ast
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Set
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.harness.races.frameworks import known
from stormcellar.harness.races.frameworks.meanings import (
    Function,
    Meanings,
    SourceFile,
    ancestors,
    file_of,
    last_name,
    parent_of,
)
from stormcellar.harness.races.model.messages import Frame
from stormcellar.harness.races.model.own_files import is_test_code
from stormcellar.harness.races.planning.source_locks import SourceLocks, code_of
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

_SKIPPED_FOLDERS: Final = re.compile(r"\..*|.*-packages|node_modules|__pycache__|migrations|build|dist|docs")


@dataclass(frozen=True)
class Definition:
    """A function of the project, or a method of its `owner`."""

    node: Function
    meanings: Meanings

    @property
    def file(self) -> str:
        return file_of(self.node).path

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def owner(self) -> ast.ClassDef | None:
        return parent if isinstance(parent := parent_of(self.node), ast.ClassDef) else None

    @property
    def is_nested(self) -> bool:
        return isinstance(parent_of(self.node), Function)

    @property
    def lines(self) -> range:
        first = min(each.lineno for each in (self.node, *self.node.decorator_list))
        return range(first, (self.node.end_lineno or first) + 1)

    @property
    def is_entry(self) -> bool:
        """Whether it is a view, a task or a command."""
        if self._is_decorated_with(known.ENTRY_DECORATORS) or self.overrides(known.COMMAND_HANDLERS):
            return True
        bases = self.meanings.library_bases(self.owner)
        return self.name in known.HANDLERS and any(base in known.ENTRY_CLASSES for base in bases)

    @property
    def is_hook(self) -> bool:
        """Whether it may be called without its name, as by a signal, or by a framework that it extends."""
        extends = any(last_name(node) == "super" for node in ast.walk(self.node))
        return self.name.startswith("__") or extends or self._is_decorated_with(known.HOOK_DECORATORS)

    @property
    def signals(self) -> list[str]:
        """The names of the signals to which its decorators connect it."""
        signals: list[ast.expr] = []
        for decorator in self.node.decorator_list:
            callee = decorator.func if isinstance(decorator, ast.Call) else decorator
            name = self.meanings.of(callee).name
            if isinstance(callee, ast.Attribute) and name in known.SIGNAL_CONNECTORS:
                signals.append(callee.value)
            elif isinstance(decorator, ast.Call) and decorator.args and name in known.SIGNAL_RECEIVERS:
                signals += getattr(decorator.args[0], "elts", decorator.args[:1])
        return list(map(last_name, signals))

    @property
    def has_commit(self) -> bool:
        return any(isinstance(node, ast.Call) and last_name(node) == "commit" for node in ast.walk(self.node))

    @property
    def is_wrapper(self) -> bool:
        return self.is_nested and self.node.args.vararg is not None

    def overrides(self, methods: known.Names) -> bool:
        """Whether it takes the place of one of these methods of a library's classes."""
        return any(f"{base}.{self.name}" in methods for base in self.meanings.library_bases(self.owner))

    def accepts(self, call: ast.Call) -> bool:
        """Whether a call of this method could have that many arguments."""
        own = self.node.args
        if (
            own.vararg
            or own.kwarg
            or self.node.decorator_list
            or any(each.arg is None for each in call.keywords)
        ):
            return True
        given, most = len(call.args) + len(call.keywords), len(own.posonlyargs + own.args) - 1
        has_stars = any(isinstance(each, ast.Starred) for each in call.args)
        return has_stars or most - len(own.defaults) <= given <= most + len(own.kwonlyargs)

    def is_given_rows_by(self, caller: Definition) -> bool:
        """Whether its caller passes it anything. If not, it finds its own work, which its caller cannot have
        claimed."""
        parameters = {node.arg for node in ast.walk(self.node.args) if isinstance(node, ast.arg)}
        is_sibling = self.owner is not None and self.owner is caller.owner
        return bool(parameters - {"self"} if is_sibling else parameters)

    def new_rows_in(self, call: ast.Call) -> frozenset[str]:
        """The classes of the rows that this function has created, and then gives to a call of its own, as the
        receiver or as an argument."""
        given = [getattr(call.func, "value", None), *call.args, *(each.value for each in call.keywords)]
        return frozenset(self._created_as(each.id) for each in given if isinstance(each, ast.Name)) - {""}

    def _created_as(self, variable: str) -> str:
        """The class of the new row that a variable holds, if it never holds anything else. That is `Order`
        for `Order.objects.create(...)`, and for an `Order(...)` that is added to a session."""
        bindings = file_of(self.node).bindings.get((self.node, variable), ())
        assignment = parent_of(bindings[0]) if len(bindings) == 1 else None
        if not isinstance(assignment, ast.Assign):
            return ""
        match assignment.value.value if isinstance(assignment.value, ast.Await) else assignment.value:
            case ast.Call(func=ast.Attribute(ast.Attribute(model, "objects"), "create" | "acreate")):
                return last_name(model)
            case ast.Call(func=model) if isinstance(self.meanings.of(model).definition, ast.ClassDef):
                return (
                    last_name(model)
                    if any(self._adds(node, variable) for node in ast.walk(self.node))
                    else ""
                )
        return ""

    def _adds(self, node: ast.AST, variable: str) -> bool:
        """Whether a node adds the variable to what may be a session of SQLAlchemy."""
        match node:
            case ast.Call(func=ast.Attribute(_, "add") as method, args=[ast.Name(name)]) if name == variable:
                return self.meanings.of(method).is_unknown or self.meanings.of(method).name in known.ORMS
        return False

    def _is_decorated_with(self, names: known.Names) -> bool:
        return any(self.meanings.of_callee(each).name in names for each in self.node.decorator_list)


class Reference(NamedTuple):
    """A place that leads to a function. Its `caller` is None outside of any function, and may make the call
    as late as in its `last_line`. It `is_entry` if it lets a framework call the function without a lock.
    `new_rows` has the classes of the rows that the caller has just created for the call."""

    frame: Frame
    caller: Definition | None
    is_certain: bool
    last_line: int
    is_entry: bool = False
    new_rows: frozenset[str] = frozenset()


class Sources:
    """The code below `root` and the `loaded` files, without the tests. A file is parsed once it is needed."""

    def __init__(self, root: Path, loaded: Iterable[str], of_tests: Set[str]) -> None:
        self._meanings = Meanings()
        self._locks = SourceLocks(
            self._meanings, lambda name: [each.node for each in self._definitions(name)]
        )
        self._files: dict[str, SourceFile] = {}
        self._mentioning = defaultdict[str, list[SourceFile]](list)
        self._defining = defaultdict[str, list[SourceFile]](list)
        self._functions: dict[SourceFile, list[Definition]] = {}
        self._references: dict[Definition, list[Reference]] = {}
        for path in sorted({*_python_files(root), *loaded} - of_tests):
            if not is_test_code(path):
                self._files[path] = file = self._meanings.file(path)
                for word in set(re.findall(r"\w+", file.text)):
                    self._mentioning[word].append(file)
                for name in set(re.findall(r"\b(?:def|class) (\w+)", file.text)):
                    self._defining[name].append(file)

    def around(self, frame: Frame) -> Definition | None:
        """The innermost function that has this line."""
        functions = self._functions_in(self._files[frame[0]]) if frame[0] in self._files else []
        return next((each for each in reversed(functions) if frame[1] in each.lines), None)

    def references(self, function: Definition) -> list[Reference]:
        """The places that lead to a function, apart from those within it."""
        if function not in self._references:
            files = [self._files[function.file]] if function.is_nested else self._mentioning[function.name]
            found = [reference for file in files for reference in self._references_in(file, function)]
            found += [reference for name in function.signals for reference in self._senders_of(name)]
            if function.owner and function.overrides(known.SAVERS):
                found += self._savers_of(function.owner)
            self._references[function] = [each for each in found if each.caller != function]
        return self._references[function]

    def hooks_after_admins_save(self) -> set[Definition]:
        """The hooks that Django's admin calls after it has saved a row, unless the project certainly calls
        them from elsewhere, too."""
        named = [each for name in known.AFTER_ADMINS_SAVE for each in self._definitions(name)]
        hooks = {each for each in named if self._derives_from(each.owner, known.ADMINS)}
        return {
            hook
            for hook in hooks
            if all(each.caller in hooks for each in self.references(hook) if each.is_certain)
        }

    def dotted_path_of(self, function: Definition) -> Frame | None:
        """The place of a text that may name the function for a library, as the value of a setting does."""
        path = re.compile(rf"\w+(\.\w+)*[.:]{function.name}")
        for file in self._mentioning[function.name]:
            for node in file.nodes:
                if isinstance(node, ast.Constant) and path.fullmatch(str(node.value)):
                    return file.path, node.lineno, ""
        return None

    def may_lock(
        self,
        caller: Definition,
        line: int,
        callee: Definition | None,
        with_row_locks: bool = True,
        with_claims: bool = True,
    ) -> bool:
        """Whether the caller may have taken a lock, or claimed a row, when it reaches this line. A view may
        also get its locked row from its class."""
        nodes = [node for node in code_of(caller.node) if getattr(node, "lineno", 0) <= line]
        for member in self._members(caller.owner) if caller.owner else ():
            is_earlier = not isinstance(member, Function) or member.name in known.BEFORE_HANDLERS
            if is_earlier and member is not caller.node:
                nodes += code_of(member)
        if self._locks.may_enclose(caller.node, line):
            return True
        with_claims &= callee is None or callee.is_given_rows_by(caller)
        skipped = {caller.node, (callee or caller).node}
        return self._locks.are_taken_in(nodes, skipped, with_row_locks, with_claims)

    def is_atomic(self, frame: Frame) -> bool:
        """Whether the line lies within Django's `atomic`, as a decorator or as a block."""
        if (function := self.around(frame)) is None:
            return False
        around: list[ast.AST] = [
            *function.node.decorator_list,
            *(function.owner.decorator_list if function.owner else ()),
        ]
        for node in ast.walk(function.node):
            if isinstance(node, ast.With) and node.lineno <= frame[1] <= (node.end_lineno or 0):
                around += node.items
        nodes = (
            node for each in around for node in ast.walk(each) if isinstance(node, ast.Name | ast.Attribute)
        )
        return any(self._meanings.of(node).name in known.TRANSACTIONS for node in nodes)

    def _functions_in(self, file: SourceFile) -> list[Definition]:
        """The functions of a file, the outer ones first."""
        if file not in self._functions:
            nodes = (node for node in file.nodes if isinstance(node, Function))
            self._functions[file] = [Definition(node, self._meanings) for node in nodes]
        return self._functions[file]

    def _definitions(self, name: str) -> list[Definition]:
        files = self._defining.get(name, ())
        return [each for file in files for each in self._functions_in(file) if each.name == name]

    def _members(self, owner: ast.ClassDef) -> list[ast.AST]:
        """The decorators, the bases and the body of a class, and of its ancestors in the project."""
        classes = self._meanings.lineage(owner)
        return [member for each in classes for member in (*each.decorator_list, *each.bases, *each.body)]

    def _derives_from(self, owner: ast.AST | None, bases: known.Names) -> bool:
        own = self._meanings.library_bases(owner) if isinstance(owner, ast.ClassDef) else ()
        return any(base in bases for base in own)

    # References --------------------------------------------------------------------------------------

    def _references_in(self, file: SourceFile, function: Definition) -> Iterator[Reference]:
        imports = (node for node in file.nodes if isinstance(node, ast.alias) and node.name == function.name)
        names = {function.name, *(alias.asname for alias in imports)}
        for node in file.nodes:
            if isinstance(node, ast.Name | ast.Attribute) and last_name(node) in names:
                is_certain = self._means(node, function) if isinstance(node.ctx, ast.Load) else None
            elif isinstance(node, ast.Constant) and node.value == function.name:
                is_certain = self._spells(node, function)
            else:
                continue
            if is_certain is not None:
                yield from self._followed(node, is_certain)

    def _reference(self, node: ast.expr, is_certain: bool) -> Reference:
        """The reference that a node makes. Whatever is not called at once may be called anywhere below."""
        path, line, parent = file_of(node).path, node.end_lineno or node.lineno, parent_of(node)
        if (caller := self.around((path, line, ""))) is None:
            return Reference((path, line, "the module"), None, is_certain, line)
        reference = Reference((path, line, caller.name), caller, is_certain, caller.lines[-1])
        if isinstance(parent, ast.Call) and node is parent.func:
            return reference._replace(
                last_line=parent.end_lineno or line, new_rows=caller.new_rows_in(parent)
            )
        return reference

    def _followed(self, node: ast.expr, is_certain: bool) -> list[Reference]:
        """The references for a node that names a function. If it only registers the function, as in a table
        or for a signal, the calls come from those who use the table or send the signal."""
        reference, parent = self._reference(node, is_certain), parent_of(node)
        if isinstance(parent, ast.Attribute) and isinstance(parent.ctx, ast.Store):
            return []  # such as `close.short_description = ...`
        is_called = isinstance(parent, ast.Call) and node is parent.func
        for outer in () if is_called or not is_certain else ancestors(node):
            callee = self._meanings.of(outer.func).name if isinstance(outer, ast.Call) else ""
            if callee in known.ROUTERS:
                return [reference._replace(is_entry=True)]
            if isinstance(outer, ast.Call) and callee in known.SIGNAL_CONNECTORS:
                signal = last_name(getattr(outer.func, "value", outer))
                return self._senders_of(signal) or [reference._replace(is_certain=False)]
            if isinstance(outer, ast.Assign | ast.AnnAssign) and reference.caller is None:
                return self._users_of(outer, reference)
        is_script = any(isinstance(outer, ast.If) and _is_main(outer) for outer in ancestors(node))
        return [reference._replace(is_entry=is_certain and is_script)]

    def _users_of(self, table: ast.Assign | ast.AnnAssign, own: Reference) -> list[Reference]:
        """The references through a variable of a module or a class, such as the `actions` of an admin."""
        name = last_name(table.targets[0] if isinstance(table, ast.Assign) else table.target)
        scope = parent_of(table)
        if isinstance(scope, ast.ClassDef) and self._derives_from(scope, known.ENTRY_CLASSES):
            is_entry = self._writes_unlocked(scope, table)
            return [own._replace(frame=(*own.frame[:2], scope.name), is_entry=is_entry)]
        uses = [node for node in _uses(file_of(table), name) if scope in list(ancestors(node))]
        return [self._reference(node, _takes_from(node)) for node in uses] or [own]

    def _writes_unlocked(self, view: ast.ClassDef, table: ast.AST | None = None) -> bool:
        """Whether a view that is a class may write, and takes no lock in any method, since we do not know in
        which order its framework calls them. The functions in a `table` only run instead of each other."""
        code = [node for member in self._members(view) if member is not table for node in code_of(member)]
        return not (self._derives_from(view, known.READING_VIEWS) or self._locks.are_taken_in(code, set()))

    def _senders_of(self, signal: str) -> list[Reference]:
        files = () if signal in known.MODEL_SIGNALS else self._mentioning.get(signal, ())
        sending = {name for names in known.SIGNAL_SENDERS.values() for name in names}
        methods = [parent_of(node) for file in files for node in _uses(file, signal)]
        return [
            self._reference(method, is_certain=True)
            for method in methods
            if isinstance(method, ast.Attribute) and method.attr in sending
        ]

    def _savers_of(self, owner: ast.ClassDef) -> Iterator[Reference]:
        """The places that use the class of a serializer or a form. One that saves nothing only shows data."""
        for file in self._mentioning[owner.name]:
            for node in _uses(file, owner.name):
                if (meaning := self._meanings.of(node)).definition not in (owner, None):
                    continue
                is_certain = meaning.definition is owner or len(self._defining[owner.name]) == 1
                reference = self._reference(node, is_certain)
                view = next((each for each in ancestors(node) if isinstance(each, ast.ClassDef)), None)
                is_chosen = isinstance(parent_of(node), ast.Assign | ast.Return)
                if view and is_chosen and self._derives_from(view, known.ENTRY_CLASSES):
                    is_entry = is_certain and self._writes_unlocked(view)
                    yield Reference((file.path, node.lineno, view.name), None, is_certain, 0, is_entry)
                elif caller := reference.caller:
                    saves = "save" in map(last_name, ast.walk(caller.node))
                    yield reference._replace(is_certain=is_certain and saves, last_line=caller.lines[-1])

    def _spells(self, text: ast.Constant, function: Definition) -> bool | None:
        """Whether a text certainly names the function, as in an admin's `actions`. Is None if it does not."""
        scope = next((each for each in ancestors(text) if isinstance(each, Function | ast.ClassDef)), None)
        if scope is function.owner and self._derives_from(scope, known.ENTRY_CLASSES):
            return True
        return False if file_of(text) in self._mentioning["getattr"] else None

    def _means(self, node: ast.Name | ast.Attribute, function: Definition) -> bool | None:
        """Whether a variable or an attribute certainly is the function. Is None if it is something else."""
        meaning = self._meanings.of(node)
        if meaning.definition is function.node:
            return True
        if isinstance(meaning.definition, Function):
            return False if self._is_inherited(function, meaning.definition) else None
        alike = self._definitions(function.name)
        if isinstance(node, ast.Name):
            is_imported = meaning.name.endswith(f".{function.name}") and meaning.name not in known.PURE
            return alike == [function] if is_imported and function.owner is None else None
        if function.name in known.SHARED_METHODS:
            return False if meaning.is_unknown and self._may_call(node, function) else None
        if function.owner is None and any(each.owner for each in alike):
            return None
        return alike == [function]

    def _may_call(self, node: ast.Attribute, method: Definition) -> bool:
        """Whether a call on an unknown object fits a method, in a file that knows its class or its module."""
        if method.owner is None or (
            isinstance(call := parent_of(node), ast.Call) and not method.accepts(call)
        ):
            return False
        return any(
            file_of(node) in self._mentioning[name] for name in (method.owner.name, Path(method.file).stem)
        )

    def _is_inherited(self, function: Definition, other: Function) -> bool:
        """Whether a function overrides the other one, so that a call of that may reach it."""
        return function.owner is not None and parent_of(other) in self._meanings.lineage(function.owner)


def _python_files(root: Path) -> Iterator[str]:
    for folder, folders, names in os.walk(root):
        if "pyvenv.cfg" in names or "conda-meta" in folders:
            folders.clear()
            continue
        folders[:] = [name for name in folders if not _SKIPPED_FOLDERS.fullmatch(name)]
        yield from (os.path.join(folder, name) for name in names if name.endswith(".py"))


def _uses(file: SourceFile, name: str) -> Iterator[ast.expr]:
    """The variables and attributes of this name that are read."""
    for node in file.nodes:
        if (
            isinstance(node, ast.Name | ast.Attribute)
            and isinstance(node.ctx, ast.Load)
            and last_name(node) == name
        ):
            yield node


def _takes_from(table: ast.AST) -> bool:
    """Whether this use of a table gets at its functions, and does not just ask for their names."""
    if isinstance(parent := parent_of(table), ast.Attribute):
        return parent.attr in ("get", "values", "items")
    return isinstance(parent, ast.Subscript) or getattr(parent, "func", None) is table


def _is_main(condition: ast.If) -> bool:
    return any(
        isinstance(node, ast.Constant) and node.value == "__main__" for node in ast.walk(condition.test)
    )
