"""An empty context keeps the trace context, and is otherwise what Python makes."""

import contextvars

from stormcellar.harness.simulator.inside import contexts
from stormcellar.trace_context import traceparent


def test_only_the_cause_survives(monkeypatch):
    monkeypatch.setattr(contextvars, "Context", contextvars.Context)  # so that it is put back
    contexts.install()
    other = contextvars.ContextVar("other", default="unset")

    def receive():
        traceparent.set("cause")
        other.set("set")
        return contextvars.Context()

    context = contextvars.copy_context().run(receive)
    assert isinstance(context, contextvars.Context)
    assert contextvars.Context.run(context, lambda: (traceparent.get(), other.get())) == ("cause", "unset")
    assert not contextvars.Context()
