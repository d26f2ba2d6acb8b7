"""Lets the trace context survive where a server starts a request's task in an empty context.

uvicorn 0.39 and some later releases call `contextvars.Context()` for that. The statements of the task would
then belong to no operation, so the search could neither pair nor hold them.
"""

from __future__ import annotations

import contextvars
from typing import Any, Final

from stormcellar.trace_context import traceparent

_REAL: Final = contextvars.Context


class _StandIn(type):
    """The real class cannot have a subclass, so this one only makes and recognizes its instances."""

    def __call__(cls) -> contextvars.Context:
        context = _REAL()
        if cause := traceparent.get():
            context.run(traceparent.set, cause)
        return context

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, _REAL)

    def __getattr__(cls, name: str) -> Any:
        return getattr(_REAL, name)


def install() -> None:
    vars(contextvars)["Context"] = _StandIn("Context", (), {"__module__": "contextvars"})
