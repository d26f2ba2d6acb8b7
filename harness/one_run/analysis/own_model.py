"""Models of users: `harness check --model MODULE:CLASS`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from inspect import isclass
from typing import Any, Final

from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.models import Model, model_named
from stormcellar.checkers.models.adapter import adapted
from stormcellar.harness.core.plan.user_class import user_class

ModelSpec = str | Model | type[Model]
"""The name of a built-in model, MODULE:CLASS, or a model or its class."""

_ADVICE: Final = {
    "'Unknown'": "; the answer is UNKNOWN while an operation has not returned, so test `answer is UNKNOWN`",
    "unhashable": "; a state is a number, text or tuple, and a step with several possible states yields them",
}


def is_own(spec: ModelSpec | None) -> bool:
    """Whether it is a user's model, and not a name such as `semaphore:5`."""
    return spec.partition(":")[2].isidentifier() if isinstance(spec, str) else spec is not None


def model_of(spec: ModelSpec) -> Model:
    """The model with this name, or of this class. HistoryError says what is wrong with it."""
    if isinstance(spec, str) and not is_own(spec):
        return model_named(spec)
    try:
        given = user_class(spec) if isinstance(spec, str) else spec
    except (Exception, SystemExit) as error:
        raise HistoryError(f"{spec} cannot be imported: {_described(error)}") from None
    kind: Any = type(given) if isinstance(given, Model) else given
    if not isclass(kind) or not issubclass(kind, Model):
        raise HistoryError(f"{_named(spec)} is not a subclass of Model (docs/how-to/histories.md)")
    with blamed_on(spec):
        kind.name = getattr(kind, "name", kind.__name__)
        kind.summary = getattr(kind, "summary", "")
        model: Model = given if isinstance(given, Model) else kind()
        hash(model.initial)
        if isinstance(model.operations, str) or not all(isinstance(name, str) for name in model.operations):
            raise HistoryError(
                f"the operations of {_named(spec)} are a set of names, not {model.operations!r}"
            )
        return adapted(model)


@contextmanager
def blamed_on(spec: ModelSpec | None) -> Iterator[None]:
    """Turns the exceptions of a user's model into a HistoryError with its file and line."""
    try:
        yield
    except HistoryError:
        raise
    except Exception as error:
        if not is_own(spec):
            raise
        advice = next((text for sign, text in _ADVICE.items() if sign in str(error)), "")
        raise HistoryError(f"the model {_named(spec)} failed: {_described(error)}{advice}") from None


def _named(spec: object) -> str:
    kind = type(spec) if isinstance(spec, Model) else spec
    return kind.__name__ if isclass(kind) else str(spec)


def _described(error: BaseException) -> str:
    from stormcellar.harness.core.runner.client_exceptions import described  # slow import

    return described(error)
