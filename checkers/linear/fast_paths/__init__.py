"""Step 3, fast paths: polynomial algorithms for objects with unique values, which identify the calls that
wrote them; and special searches for objects with many calls of unknown outcome.

Read `decision.py` first, and then `unique.py`.

    decision          the result of a fast path
    unique            registers; details in the modules unique_*
    sets, logs
    queues, stacks, priority_queues, with lifetimes and unknown_removals
    counters, with subset_sums; revisions, with compactions, for etcd
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module
from typing import Final

from stormcellar.checkers.linear.fast_paths.decision import Decision, FastPath, Impossibility
from stormcellar.checkers.linear.problem import Call, cut
from stormcellar.checkers.models import MODELS, Etcd, Model


def _on_demand(module: str, name: str) -> FastPath:
    """Imports a fast path when it is used, because a check only needs that of its own model."""

    def decide(calls: Sequence[Call], model: Model) -> Decision | None:
        fast_path: FastPath = getattr(import_module(f"{__name__}.{module}"), name)
        return fast_path(calls, model)

    return decide


FAST_PATHS: Final[dict[str, FastPath]] = {
    "register": _on_demand("unique", "unique_values"),
    "cas-register": _on_demand("unique", "unique_values"),
    "kv": _on_demand("unique", "unique_values"),
    "set": _on_demand("sets", "set_of_elements"),
    "fifo-queue": _on_demand("queues", "fifo_queue"),
    "unordered-queue": _on_demand("queues", "unordered_queue"),
    "stack": _on_demand("stacks", "stack"),
    "priority-queue": _on_demand("priority_queues", "priority_queue"),
    "append-log": _on_demand("logs", "append_log"),
}
"""By the model's name."""
FOR_UNKNOWN_OUTCOMES: Final[dict[str, FastPath]] = {
    "counter": _on_demand("counters", "counter"),
    "etcd": _on_demand("revisions", "etcd"),
}
FEW_UNKNOWN: Final = 4
"""With at most so many optional calls the general search is quick, and it finds a minimal counterexample."""


def try_fast_paths(calls: Sequence[Call], model: Model) -> Decision | None:
    """None if the model has no fast path, or if it does not decide. Only for built-in models: a user's model
    may have the same name."""
    if type(model) is not MODELS.get(model.name):
        return None
    if model.name in FOR_UNKNOWN_OUTCOMES and sum(call.end is None for call in calls) > FEW_UNKNOWN:
        return FOR_UNKNOWN_OUTCOMES[model.name](calls, model)
    if model.name not in FAST_PATHS:
        return None
    decision = FAST_PATHS[model.name](calls, model)
    return decision if decision is not None and (decision.order is not None or decision.core) else None


def known_reason(blocked: Call, calls: Sequence[Call], model: Model) -> Impossibility | None:
    """The rule of the model that a call has broken, if one can be named. A minimal
    counterexample would not show it, because a call that names a revision is also impossible by itself."""
    if type(model) is not Etcd:
        return None
    from stormcellar.checkers.linear.fast_paths.revisions import broken_rule  # on demand, too

    return broken_rule(blocked, cut(calls, blocked, model), model)
