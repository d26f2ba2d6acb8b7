"""Models whose `step` takes both the request and the answer, or yields several possible states.

The searches know one kind of model, which has one value for each operation and one next state. `adapted`
turns the other kinds into that: the value becomes an `Exchange`, and the state becomes the set of all states
that are still possible.

No call is pure then, because even a read narrows that set. Such a model can still define `with_initial`,
`pure` and `malformed`, and the last two get the request if `step` takes both. It is refused if it defines a
method about a single state, such as `needs`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextvars import ContextVar
from inspect import Parameter, isgeneratorfunction, signature
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.models.model import ILLEGAL, Illegal, Model, State, Value, frozen, show

_compared: Final[ContextVar[Value]] = ContextVar("compared")
"""The value with which `UNKNOWN` was last compared."""


class Unknown:
    """The type of `UNKNOWN`."""

    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, other: object) -> bool:
        _compared.set(other)
        return True

    def __bool__(self) -> bool:
        raise TypeError("this operation has no known answer; test `answer is UNKNOWN` first")

    def __repr__(self) -> str:
        return "UNKNOWN"


UNKNOWN: Final = Unknown()
"""The answer of an operation whose outcome is unknown. It equals every value, because any answer may have
been lost, so a `step` that only compares the answer needs no special case for it."""

_ABOUT_ONE_STATE: Final = ("blind", "leaves", "needs", "becomes")
_ABOUT_ONE_VALUE: Final = (
    "answers",
    "refused",
    "refused_with",
    "not_judged",
    "unanswered",
    "without_nil",
    "misanswered",
    "in_words",
)
"""The parts of `Model` that mean nothing for a step that yields, and for one that takes both."""


class Exchange(NamedTuple):
    """The value of an operation for a model that takes both."""

    request: Value
    answer: Value = None
    is_answered: bool = False


def takes_both(model: Model) -> bool:
    """Whether its step is `step(state, f, request, answer)`."""
    if isinstance(model, Adapter):
        return model.takes_both
    positional = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
    parameters = [each for each in signature(model.step).parameters.values() if each.kind in positional]
    return len(parameters) == 4 and (
        parameters[3].default is Parameter.empty or parameters[3].name == "answer"
    )


def adapted(model: Model) -> Model:
    """The model as the searches need it, which for most models is the model itself. HistoryError if it
    defines something that has no meaning for its kind of step."""
    if isinstance(model, Adapter) or not (takes_both(model) or isgeneratorfunction(model.step)):
        return model
    return Adapter(model)


class Adapter(Model):
    """See `adapted`."""

    def __init__(self, model: Model) -> None:
        self.wrapped = model
        self._yields = isgeneratorfunction(model.step)
        self.takes_both = takes_both(model)
        self.initial = frozenset([model.initial]) if self._yields else model.initial
        vars(self).update(
            name=getattr(model, "name", type(model).__name__),
            summary=getattr(model, "summary", ""),
            operations=model.operations,
            answers=model.answers,
            keyed=model.keyed,
        )
        kind = "takes a request and an answer" if self.takes_both else "yields states"
        for name in _ABOUT_ONE_STATE + _ABOUT_ONE_VALUE * self.takes_both:
            if getattr(type(model), name) != getattr(Model, name):
                raise HistoryError(f"the step of {self.name} {kind}, so its `{name}` is not used; remove it")

    def step(self, state: State, f: str, value: Value) -> State | Illegal:
        if not self._yields:
            return next(iter(self._states(state, f, value)), ILLEGAL)
        return frozenset().union(*(self._states(before, f, value) for before in state)) or ILLEGAL

    def _states(self, state: State, f: str, value: Value) -> set[State]:
        """The states after an operation. A step such as `return answer if answer == state + request else
        ILLEGAL` goes on to use an unknown answer. It is repeated with the value that it compared the answer
        with, because on that path the answer had that value."""
        if not self.takes_both:
            return self._after(state, f, value)
        if value.is_answered:
            return self._after(state, f, value.request, value.answer)
        _compared.set(UNKNOWN)
        try:
            return self._after(state, f, value.request, UNKNOWN)
        except TypeError:
            if _compared.get() is UNKNOWN:
                raise
            return self._after(state, f, value.request, frozen(_compared.get()))

    def _after(self, state: State, f: str, *values: Value) -> set[State]:
        after: Any = self.wrapped.step(state, f, *values)
        return {*(after if self._yields else [after])} - {ILLEGAL}

    def with_initial(self, value: Any) -> Model:
        return adapted(self.wrapped.with_initial(value))

    def pure(self, f: str, value: Value) -> bool:
        """Even a read changes a set of possible states, because it rules some of them out."""
        return not self._yields and self.wrapped.pure(f, value.request)

    def unanswered(self, f: str, value: Value) -> tuple[str, Value] | None:
        if not self.takes_both:
            return self.wrapped.unanswered(f, value)
        return None if self.wrapped.pure(f, value.request) else (f, Exchange(value.request))

    def refused(self, f: str, value: Value) -> tuple[str, Value] | None:
        return self.wrapped.refused(f, value)

    def refused_with(self, f: str, value: Value, error: Any) -> tuple[str, Value] | None:
        return self.wrapped.refused_with(f, value, error)

    def not_judged(self, answered: Mapping[str, Sequence[Value]]) -> Iterable[str]:
        return self.wrapped.not_judged(answered)

    def without_nil(self, f: str, value: Value) -> tuple[str, Value] | None:
        if not self.takes_both:
            return self.wrapped.without_nil(f, value)
        return None if self.wrapped.without_nil(f, value.answer) is None else (f, value)

    def malformed(self, f: str, value: Value) -> str | None:
        return self.wrapped.malformed(f, value.request if isinstance(value, Exchange) else value)

    def misanswered(self, f: str, asked: Value, value: Value) -> str | None:
        return self.wrapped.misanswered(f, asked, value)

    def in_words(self, f: str, value: Value) -> str:
        if not self.takes_both:
            return self.wrapped.in_words(f, value)
        got = f" and got {show(value.answer)}" if value.is_answered else ""
        return self.wrapped.in_words(f, value.request) + got
