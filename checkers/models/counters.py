"""Counters."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.models.model import ILLEGAL, Illegal, Model, State, Value, counted, frozen, show

ADD_AND_GET: Final = "add-and-get"


class Counter(Model):
    """A number. The value of `add` is the amount, which may be negative; `fetch-and-increment` adds one and
    returns the number *before*; `add-and-get` has the value [amount, number after it]. `amount`: that of
    every `add`, if it is always the same. A read of nil counts as 0, because many stores create a counter
    only with its first addition."""

    name = "counter"
    summary = "add, read, fetch-and-increment (answered with the number before) and add-and-get of one number"
    operations = frozenset({"add", "read", "fetch-and-increment", ADD_AND_GET})
    answers = frozenset({"read", "fetch-and-increment"})

    def __init__(self, initial: int = 0, amount: int | None = None) -> None:
        self.initial = initial
        self.amount = amount

    def with_initial(self, value: Value) -> Model:
        wrong = self.malformed("add", frozen(value))
        if wrong is not None:
            raise HistoryError(f"a counter begins with a whole number, not {show(frozen(value))}")
        return Counter(value, self.amount)

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        if f == "add":
            return state + value
        if f == ADD_AND_GET:
            after = state + value[0]
            return after if value[1] in (None, after) else ILLEGAL
        if f == "read":
            return state if (value or 0) == state else ILLEGAL
        return state + 1 if value == state else ILLEGAL

    def pure(self, f: str, value: Value) -> bool:
        return f == "read" or (f == "add" and value == 0)

    def leaves(self, f: str, value: Value) -> State | Illegal:
        if f == ADD_AND_GET:
            return ILLEGAL if value[1] is None else value[1]
        return value + 1 if f == "fetch-and-increment" and value is not None else ILLEGAL

    def needs(self, f: str, value: Value) -> State | Illegal:
        if f == ADD_AND_GET:
            return ILLEGAL if value[1] is None else value[1] - value[0]
        if f == "read":
            return value or 0
        return ILLEGAL if f == "add" or value is None else value

    def unanswered(self, f: str, value: Value) -> tuple[str, Value] | None:
        if f == ADD_AND_GET:
            return "add", value[0]
        return ("add", 1) if f == "fetch-and-increment" else super().unanswered(f, value)

    def not_judged(self, answered: Mapping[str, Sequence[Value]]) -> Iterator[str]:
        if count := sum(number is None for _, number in answered[ADD_AND_GET]):
            yield f"the nil answers of {counted(count, ADD_AND_GET, ADD_AND_GET)}"

    def malformed(self, f: str, value: Value) -> str | None:
        if f == ADD_AND_GET:
            if isinstance(value, tuple) and len(value) == 2 and type(value[0]) is int:
                return self.malformed("read", value[1])
            return f"the value of an {f} is [amount, number], not {show(value)}"
        if f == "add" and self.amount not in (None, value):
            return f"each add adds {self.amount}, not {show(value)}"
        if (isinstance(value, int) and not isinstance(value, bool)) or (value is None and f != "add"):
            return None
        return f"the value of {'an' if f == 'add' else 'a'} {f} is a whole number, not {show(value)}"

    def in_words(self, f: str, value: Value) -> str:
        if f == "fetch-and-increment":
            return f"incremented it from {show(value)}"
        if f == ADD_AND_GET:
            return f"added {show(value[0])} and got {show(value[1])}"
        return f"added {show(value)}" if f == "add" else f"read {show(value)}"
