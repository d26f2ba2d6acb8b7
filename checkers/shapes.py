"""The shapes that a checker expects of values, so that it can refuse a history before it relies on them.

A checker describes a value once, and demands that shape where it first reads the value:

    TRANSFER = Fields({"from": TEXT, "to": TEXT, "amount": NUMBER})
    demand_request(operation, TRANSFER)

The `HistoryError` names the event, the operation, the wrong part and what is allowed there. Do not catch a
`TypeError` instead, because that would blame the history for the checker's own bugs, too.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from math import isfinite
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import HistoryError, OpPair
from stormcellar.checkers.models.model import frozen, show

AMOUNT_MAX: Final = 10**100
"""Sums and products of smaller numbers still fit into a float."""
_LISTS: Final = (list, tuple)


class Misfit(NamedTuple):
    """A part of a value that does not have its shape. `name` is empty for the whole value."""

    part: Any
    allowed: str
    name: str = ""

    def within(self, name: str) -> Misfit:
        """The same, with the name that the enclosing value has for it, unless it has a closer one."""
        return self if self.name else self._replace(name=name)


class Shape(ABC):
    """A set of allowed values."""

    @abstractmethod
    def misfit(self, value: Any) -> Misfit | None:
        """The first wrong part of the value, or None if it has this shape."""


@dataclass(frozen=True, slots=True)
class Simple(Shape):
    """The values that pass a test. `words` describe them, as in "must be a number"."""

    words: str
    accepts: Callable[[Any], bool]

    def misfit(self, value: Any) -> Misfit | None:
        return None if self.accepts(value) else Misfit(value, self.words)


@dataclass(frozen=True, slots=True)
class Either(Shape):
    """The `usual` shape, or an exception such as nil."""

    usual: Shape
    exception: Simple

    def misfit(self, value: Any) -> Misfit | None:
        found = self.usual.misfit(value)
        if found is None or self.exception.accepts(value):
            return None
        return found if found.name else Misfit(value, f"{found.allowed} or {self.exception.words}")


@dataclass(frozen=True, slots=True)
class ListOf(Shape):
    """A list of any length. `name` is the word for one element."""

    name: str
    element: Shape

    def misfit(self, value: Any) -> Misfit | None:
        if not isinstance(value, _LISTS):
            return Misfit(value, "a list")
        for element in value:
            if found := self.element.misfit(element):
                return found.within(f"each {self.name}")
        return None


@dataclass(frozen=True, slots=True)
class MapOf(Shape):
    """A map with any keys. `name` is the word for one of its values."""

    name: str
    element: Shape

    def misfit(self, value: Any) -> Misfit | None:
        if not isinstance(value, dict):
            return Misfit(value, "a map")
        for element in value.values():
            if found := self.element.misfit(element):
                return found.within(f"each {self.name}")
        return None


@dataclass(frozen=True, slots=True)
class Row(Shape):
    """A list with these `parts` in their order, of which the last `optional` ones may be left out."""

    parts: Mapping[str, Shape]
    optional: int = 0

    def misfit(self, value: Any) -> Misfit | None:
        most = len(self.parts)
        if not isinstance(value, _LISTS) or not most - self.optional <= len(value) <= most:
            names = list(self.parts)
            forms = [f"[{', '.join(names[:count])}]" for count in range(most - self.optional, most + 1)]
            return Misfit(value, " or ".join(forms))
        for (name, shape), part in zip(self.parts.items(), value, strict=False):
            if found := shape.misfit(part):
                return found.within(f"the {name}")
        return None


@dataclass(frozen=True, slots=True)
class Fields(Shape):
    """A map with named fields. It may have others, too."""

    required: Mapping[Any, Shape]
    optional: Mapping[Any, Shape] = field(default_factory=dict)

    def misfit(self, value: Any) -> Misfit | None:
        if not isinstance(value, dict) or not self.required.keys() <= value.keys():
            names = ", ".join(map(show, self.required))
            return Misfit(value, f"a map with {names}" if names else "a map")
        for fields in (self.required, self.optional):
            for name, shape in fields.items():
                if name in value and (found := shape.misfit(value[name])):
                    return found.within(f"the field {show(name)}")
        return None


def is_number(value: Any) -> bool:
    """Booleans, NaN and infinity are not numbers."""
    return type(value) is int or (type(value) is float and isfinite(value))


ANYTHING: Final = Simple("anything", lambda _: True)
NIL: Final = Simple("nil", lambda value: value is None)
TEXT: Final = Simple("a text", lambda value: isinstance(value, str))
LIST: Final = Simple("a list", lambda value: isinstance(value, _LISTS))
WHOLE: Final = Simple("a whole number", lambda value: type(value) is int)
NUMBER: Final = Simple("a number", is_number)
AMOUNT: Final = Simple(
    "a number of at most 100 digits", lambda value: type(value) in (int, float) and abs(value) < AMOUNT_MAX
)
"""A number that a checker calculates with, and does not only compare."""


def demand_request(operation: OpPair, shape: Shape) -> None:
    """Raises `HistoryError` unless the value of the invocation has that shape."""
    if found := shape.misfit(operation.invoke.value):
        raise _refusal(operation.start, f"invokes {operation.f}", operation, operation.invoke.value, found)


def demand_answer(operation: OpPair, shape: Shape) -> None:
    """Raises `HistoryError` unless the value of the completion has that shape."""
    if found := shape.misfit(operation.answer):
        raise refusal_of_answer(operation, found)


def demand_value(operation: OpPair, shape: Shape) -> None:
    """Raises `HistoryError` unless `operation.value`, which may come from either event, has that shape."""
    if operation.value is operation.invoke.value:
        demand_request(operation, shape)
    else:
        demand_answer(operation, shape)


def refusal_of_answer(operation: OpPair, found: Misfit) -> HistoryError:
    """The error for a part of a completion whose shape depends on other operations."""
    return _refusal(operation.end, f"completes {operation.f}", operation, operation.answer, found)


def _refusal(event: int | None, does: str, operation: OpPair, value: Any, found: Misfit) -> HistoryError:
    text = f"event {event}: process {operation.process} {does} with {show(frozen(value))}, but "
    if not found.name:
        return HistoryError(f"{text}the value must be {found.allowed}")
    return HistoryError(f"{text}{found.name} must be {found.allowed}, not {show(frozen(found.part))}")
