"""Sets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from stormcellar.checkers.models.model import ILLEGAL, Illegal, Model, State, Truth, Value, counted, show

SHOWED: Final = "showed"
"""A read restricted to a few elements: an internal operation for counterexamples. The value has the elements
present and those absent."""


class Set(Model):
    """A set. `add` and `remove` are always legal. `contains` has the value [element nil], and the answer
    [element true] or [element false]; `read` returns the whole set in any order, where nil is the empty set.
    The state is a frozenset."""

    name = "set"
    summary = "add, remove, contains (answered [element true]) and read (of the whole) of a set"
    operations = frozenset({"add", "remove", "contains", "read"})
    answers = frozenset({"contains", "read"})
    initial: State = frozenset()

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        if f == "add":
            return state if value in state else state | {value}
        if f == "remove":
            return state - {value} if value in state else state
        if f == "contains":
            element, answer = value
            return state if answer is None or (element in state) == bool(answer) else ILLEGAL
        if f == SHOWED:
            present, absent = value
            return state if state.issuperset(present) and state.isdisjoint(absent) else ILLEGAL
        return state if frozenset(value or ()) == state else ILLEGAL

    def pure(self, f: str, value: Value) -> bool:
        return f in ("contains", "read", SHOWED)

    def needs(self, f: str, value: Value) -> State | Illegal:
        return frozenset(value or ()) if f == "read" else ILLEGAL

    def not_judged(self, answered: Mapping[str, Sequence[Value]]) -> Iterator[str]:
        if count := sum(answer is None for _, answer in answered["contains"]):
            yield f"the nil answers of {counted(count, 'contains', 'contains')}"
        if count := sum(len(set(read)) < len(read) for read in answered["read"] if read):
            yield f"the repeated elements in {counted(count, 'read')}"

    def malformed(self, f: str, value: Value) -> str | None:
        if f == "contains" and not (
            isinstance(value, tuple)
            and len(value) == 2
            and (isinstance(value[1], Truth) or value[1] in (None, 0, 1))
        ):
            return f"the value of a contains is [element nil], or answered [element true], not {show(value)}"
        if f == "read" and not (value is None or isinstance(value, tuple)):
            return f"a read of a set must return a list, not {show(value)}"
        return None

    def in_words(self, f: str, value: Value) -> str:
        if f == "contains":
            return f"found {show(value[0])} {'present' if value[1] else 'absent'}"
        if f == SHOWED:
            parts = zip(("with", "without"), value, strict=True)
            return "read it " + " and ".join(
                f"{word} {show(element)}" for word, elements in parts for element in elements
            )
        return {"add": "added", "remove": "removed", "read": "read"}[f] + f" {show(value)}"
