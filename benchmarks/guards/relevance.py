"""Tells whether the name of a finding can stand for the harm of a guard's removal."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Final

from benchmarks.guards.listing import Guard

PROTECT_CALLEES: Final = ("row lock", "except IntegrityError")
"""These guards also protect the writes of the functions that they call. The others are a single write."""
_WRONG_VALUE: Final = re.compile(r"\.(?P<column>\w+) (overwritten|too high|too low)$")
_LACKS_MODULE: Final = re.compile(r"\w+$|_*[A-Z]")


def concerns(name: str, guard: Guard) -> bool:
    """Takes a name such as `race: items.stock too low in shop.views.order > Item.sell`. After "for", it may
    have the function that has decided on the write, or a route."""
    subject, _, functions = name.rpartition(" in ")
    stack, *others = functions.split(" for ")
    stacks = [stack.split(" > "), *([other] for other in others if " " not in other)]
    return _is_its_harm(subject, guard) and any(_is_its_write(each, guard) for each in stacks)


def _is_its_harm(subject: str, guard: Guard) -> bool:
    """No guard prevents the harm of a crash, and `update_fields` only protects the columns that it omits."""
    if not subject.startswith(("race: ", "error: ", "twice: ", "helper: ")):
        return False
    if guard.kind != "update_fields":
        return True
    wrong = _WRONG_VALUE.search(subject)
    return wrong is not None and guard.columns.isdisjoint(
        {wrong["column"], wrong["column"].removesuffix("_id")}
    )


def _is_its_write(stack: list[str], guard: Guard) -> bool:
    """A guard that is a single write must come last, apart from the overrides of `save()`."""
    for position in _positions_in_module(stack, guard.file):
        is_its_function = not guard.function or f".{stack[position]}".endswith(f".{guard.function}")
        is_last = all(callee.endswith((".save", ".asave")) for callee in stack[position + 1 :])
        if is_its_function and (is_last or guard.kind in PROTECT_CALLEES):
            return True
    return False


def _positions_in_module(stack: list[str], file: str) -> Iterator[int]:
    """A name only repeats the module when that changes."""
    path = PurePosixPath(file)
    module = path.parent.name if path.stem == "__init__" else path.stem
    is_inside = False
    for position, function in enumerate(stack):
        if not _LACKS_MODULE.match(function):
            is_inside = module in function.split(".")[:-1]
        if is_inside:
            yield position
