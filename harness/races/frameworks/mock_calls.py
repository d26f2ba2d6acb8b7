"""Tells from the source what the call of a mock, a fake or a signal stands for.

A mock does not say what it replaces, but the calling line does. We follow that line to a library that we
know, or to a function of the project, which is whatever its own calls are. If that leads nowhere, it matters
how the call is made: whoever discards a result has called for the sake of an effect.

An extra call is a race if it reaches an effect that we know, if its result is discarded, or if its tests
assert the number of calls and both requests have committed. It is only listed if it may just read, passes
a fixed text as a metric does, or may be undone by the request that loses. It is a lesser difference if it
only reaches logging, clocks, caches or locks, repeats an idempotency key, or belongs to a retry loop.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from typing import Final, Literal, NamedTuple

from stormcellar.harness.races.frameworks import known
from stormcellar.harness.races.frameworks.meanings import (
    Function,
    Meaning,
    Meanings,
    ancestors,
    file_of,
    last_name,
    parent_of,
)
from stormcellar.harness.races.model.messages import CallEnd, Effect
from stormcellar.harness.races.model.own_files import is_own_file
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

DEPTH_MAX: Final = 3
"""How many of the project's functions we follow from a mocked one."""
Purpose = Literal["effect", "lock", "harmless", "unknown"]

_meanings = Meanings()


class MockCall(NamedTuple):
    """What we know about the call of a mock at a `line` of a `file`. It `has_label` if its first argument is
    a fixed text, and `is_report` if the whole call has the form of a metric or of a line for a log. `block`
    has the lines of the `with` that it opens."""

    name: str
    purpose: Purpose
    file: str = ""
    line: int = 0
    uses_result: bool = False
    has_label: bool = False
    is_report: bool = False
    block: range = range(0)
    is_signal: bool = False

    @property
    def may_be_lock(self) -> bool:
        return self.purpose == "lock" or (self.purpose == "unknown" and bool(self.block))


def described(call: Effect) -> MockCall:
    """Reads the source of a call. Its name is empty if it only works an object, as `__enter__` does."""
    if call.end is None:
        return MockCall(call.name, "effect")
    file, line, _ = call.end
    if call.kind == "lock":
        return MockCall("", "lock", file, line)
    if call.kind == "block":
        return _of_block(file, line)
    site, name = _calls(file).get(call.end[1:]), name_of_effect(call)
    if site is None:
        return MockCall(name, "unknown", file, line, uses_result=not call.is_deferred)
    if call.kind == "signal":
        return MockCall(name, "unknown", file, site.lineno, not _discards_result(site, ()), is_signal=True)
    meaning = _meanings.of(site.func) if is_own_file(file) else Meaning(f"?.{name}")
    purpose = "harmless" if _is_unlock(site) else _purpose_of_call(site, meaning, DEPTH_MAX)
    discards = call.is_deferred or (is_own_file(file) and _discards_result(site, call.outer_ends))
    opened = (
        parent_of(item) if isinstance(item := parent_of(site), ast.withitem) and _may_lock(item) else None
    )
    label, is_report = _label_of(site), _is_report(site, meaning)
    return MockCall(name, purpose, file, site.lineno, not discards, bool(label), is_report, _lines_of(opened))


def name_of_effect(call: Effect) -> str:
    """The name under which a call is counted: that of its mock, or else the text of its callee."""
    if call.end is None:
        return call.name
    own_name = re.sub(r"^mock(\.|$)|\(\)", "", call.name).strip(".")
    if own_name.endswith("__") or call.kind in ("lock", "block"):
        return ""
    site = _calls(call.end[0]).get(call.end[1:])
    return own_name or (_dotted(site.func) if site else "")


@cache
def counted_in(test_file: str) -> frozenset[str]:
    """The last names of the mocks whose number of calls a file of tests asserts."""
    names = set[str]()
    for node in _meanings.file(test_file).nodes:
        if isinstance(node, ast.Attribute) and f"?.{node.attr}" in known.CALL_COUNTS:
            variable = last_name(node.value)
            names |= {variable, *_patched_as(variable, node)}
    return frozenset(names)


def _patched_as(variable: str, use: ast.AST) -> Iterator[str]:
    """The attributes that the function or class around a use patches with the mock in this variable."""
    for node in (
        each
        for scope in ancestors(use)
        if isinstance(scope, Function | ast.ClassDef)
        for each in ast.walk(scope)
    ):
        patches: list[ast.expr] = []
        match node:
            case ast.withitem(value, target) | ast.Assign([target], value) if (
                target and last_name(target) == variable
            ):
                patches = [value]
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                parameters = [each.arg for each in node.args.args if each.arg != "self"]
                decorators = [each for each in reversed(node.decorator_list) if "patch" in _dotted(each)]
                patches = [
                    each for name, each in zip(parameters, decorators, strict=False) if name == variable
                ]
        for text in (each for patch in patches for each in ast.walk(patch) if isinstance(each, ast.Constant)):
            yield str(text.value).rpartition(".")[2]


def _of_block(file: str, line: int) -> MockCall:
    """Describes the entry into a context manager that a test has replaced."""
    for node in _meanings.file(file).nodes:
        if isinstance(node, ast.With | ast.AsyncWith) and node.lineno <= line < node.body[0].lineno:
            managers = [_meanings.of_callee(item.context_expr) for item in node.items if _may_lock(item)]
            purposes = {_purpose(each, DEPTH_MAX) for each in managers}
            purpose: Purpose = (
                "lock" if "lock" in purposes else "unknown" if "unknown" in purposes else "harmless"
            )
            return MockCall("", purpose, file, line, block=_lines_of(node))
    return MockCall("", "unknown", file, line)


def _may_lock(item: ast.withitem) -> bool:
    """Whether a context manager may be a lock. One that we do not know is none if it yields a resource."""
    meaning = _meanings.of_callee(item.context_expr)
    is_open = item.optional_vars is None and meaning.name not in known.WITHOUT_LOCKS
    return is_open or _purpose(meaning, DEPTH_MAX) == "lock"


def _is_unlock(call: ast.Call) -> bool:
    """Whether it releases an object that its file acquires, as the protocol of Python's locks has it."""
    owner, _, method = _dotted(call.func).rpartition(".")
    others = _calls(file_of(call).path).values()
    return method == "release" and any(_dotted(each.func) == f"{owner}.acquire" for each in others)


def _purpose_of_call(call: ast.Call, callee: Meaning, depth: int) -> Purpose:
    """What a call is for. On an unknown object, only its form shows a lock, since `escrow.lock(cents)` is
    none."""
    if any(keyword.arg in known.LOCK_KEYWORDS for keyword in call.keywords) and not callee.definition:
        return "lock"
    purpose = _purpose(callee, depth)
    has_form = isinstance(parent_of(call), ast.withitem) or (last_name(call) == "acquire" and not call.args)
    return "unknown" if purpose == "lock" and callee.is_unknown and not has_form else purpose


def _purpose(callee: Meaning, depth: int) -> Purpose:
    """A function of the project has an effect if any of its calls has one. It is harmless if all of them
    are, or if it only checks its arguments. A stub says nothing."""
    if callee.name in known.EFFECTS:
        return "effect"
    if callee.name in known.OTHER_LOCKS or callee.name in known.ROW_LOCKS:
        return "lock"
    if callee.name in known.HARMLESS:
        return "harmless"
    if not (depth and isinstance(callee.definition, Function)):
        return "unknown"
    nodes = [node for statement in callee.definition.body for node in ast.walk(statement)]
    calls = {node: _meanings.of(node.func) for node in nodes if isinstance(node, ast.Call)}
    purposes = {
        _purpose_of_call(call, meaning, depth - 1)
        for call, meaning in calls.items()
        if meaning.name in known.HARMLESS
        or not (meaning.name in known.PURE or isinstance(parent_of(call), ast.Raise))
    }
    if any(isinstance(node, ast.Raise) and isinstance(parent_of(node), ast.If) for node in nodes):
        purposes.add("harmless")
    ranked: tuple[Purpose, ...] = "effect", "lock", "unknown", "harmless"
    return next((purpose for purpose in ranked if purpose in purposes), "unknown")


def _discards_result(call: ast.Call, outer_ends: tuple[CallEnd, ...]) -> bool:
    """Whether nothing uses the result. One that is only returned is followed to the `outer_ends`."""
    user = next(node for node in ancestors(call) if not isinstance(node, ast.Await))
    if isinstance(user, ast.Return | ast.Lambda) and outer_ends:
        outer = _calls(outer_ends[0][0]).get(outer_ends[0][1:])
        return outer is not None and _discards_result(outer, outer_ends[1:])
    return isinstance(user, ast.Expr)


def _label_of(call: ast.Call) -> str:
    """The fixed text with which its arguments begin, if any."""
    match call.args:
        case [ast.Constant(str(text)) | ast.JoinedStr([ast.Constant(str(text)), *_]), *_]:
            return text
    return ""


def _is_report(call: ast.Call, callee: Meaning) -> bool:
    """Whether it passes nothing but a label, or passes a text in the way of `logging` or StatsD."""
    if not (label := _label_of(call)):
        return False
    has_values = any(
        isinstance(node, ast.Name) for each in (*call.args, *call.keywords) for node in ast.walk(each)
    )
    is_format = bool(call.args[1:] and re.search(r"%[sdr]", label))
    return is_format or callee.name in known.REPORTING or not (has_values or call.args[1:])


def _lines_of(block: ast.AST | None) -> range:
    return range(block.lineno, (block.end_lineno or 0) + 1) if isinstance(block, ast.stmt) else range(0)


@cache
def _calls(file: str) -> dict[tuple[int | None, int | None], ast.Call]:
    """The calls of a file, by the line and the column at which they end."""
    nodes = _meanings.file(file).nodes
    return {(node.end_lineno, node.end_col_offset): node for node in nodes if isinstance(node, ast.Call)}


def _dotted(node: ast.expr) -> str:
    if isinstance(node, ast.Attribute):
        return f"{_dotted(node.value)}.{node.attr}".lstrip(".")
    if isinstance(node, ast.Call):
        return _dotted(node.func)
    return node.id if isinstance(node, ast.Name) and node.id != "self" else ""
