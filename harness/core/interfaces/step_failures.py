"""The ways in which one step of a node can fail, which docs/reference/faults/steps.md describes."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from stormcellar.harness.statements.node_steps import FROM_SERVICE, REPLY, SYNC, TO_SERVICE
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

LifePhase = Literal["first start", "recovery", "work", "tasks", "shutdown"]


class Failpoint(NamedTuple):
    """A failure that is injected into a single node. It strikes at the `nth` such `step` in a `phase` of the
    node's life. With `after`, a step only counts if it follows that one. Without a `step`, the node is killed
    at the end of the phase."""

    phase: LifePhase
    failure: str
    step: str = ""
    after: str = ""
    nth: int = 1


class CallError(NamedTuple):
    """The `result` that a call gets, its `origin` in production, and the beginnings of the `steps` that can
    have it."""

    result: str
    origin: str
    steps: tuple[str, ...]


CRASH: Final = "crash-before"
STOP: Final = "stop"
NO_DESCRIPTORS: Final = "no-descriptors"
SHORT_WRITE: Final = "short-write"
OPEN: Final = "open."
READ: Final = "read."
COSTLY_STEPS: Final = ("write.", "create.", OPEN, READ)
"""These are only traced in a run that names one of them."""
FILE_STEPS: Final = ("sync.", "rename.", "unlink.", "truncate.", *COSTLY_STEPS)
ERRORS: Final = {
    "io-error": CallError("EIO", "a failing disk or a network volume", FILE_STEPS),
    "no-space": CallError("ENOSPC", "a disk that is full for a moment", ("write.", "create.")),
    NO_DESCRIPTORS: CallError("EMFILE", "a burst of connections", ("create.", "truncate.", OPEN)),
    SHORT_WRITE: CallError("a short write and ENOSPC", "a disk that is full for a moment", ("write.",)),
}
MAY_END_NODE: Final = (STOP, *ERRORS)
"""The failures after which a node may exit by itself. A run only has them if it names them."""
STEP_FAULTS: Final = ("step", "power-step")
HOLDS: Final = ("hold", "hold-after")
LOG: Final = "log."
"""The beginning of the name of a log line."""
WATCH: Final = "watch"
"""In place of a failure: only lists the steps."""
WATCH_ALL: Final = f"{WATCH}=all"
FAILURES: Final[dict[str, tuple[str, ...]]] = {
    "forget": ("crash", "cut"),
    "crash-after": ("crash",),
    "crash-before": ("crash",),
    "strand": ("crash", "cut"),
    "crash-all": ("crash",),
    "lose": ("loss",),
    "hold": ("delay",),
}
"""With the harm that each does, in the order in which a search tries them."""
REAL_FAILURES: Final[dict[str, tuple[str, ...]]] = {
    "crash-before": ("crash",),
    "crash-after": ("crash",),
    "hold": ("delay",),
    "hold-after": ("delay",),
    **dict.fromkeys(MAY_END_NODE, ("crash",)),
}
"""The same for real nodes, where a hold stops only the thread that takes the step."""
REAL_STEPS: Final = (*FILE_STEPS, LOG)
"""The name of a real node's step begins with one of these."""
OCCASIONS: Final[dict[str, tuple[str, ...]]] = {
    "": (),
    "restart": ("crash",),
    "isolation": ("cut",),
    "outage": ("crash",),
}
"""The faults that bring about the steps of elections and recovery."""


def failures_of(step: str) -> list[str]:
    """Maelstrom's services never crash, and no partition cuts them off, so programs may rely on them."""
    if step.startswith(FROM_SERVICE):
        return ["hold"]
    if step.startswith(TO_SERVICE):
        return ["crash-after", "crash-before", "crash-all", "hold"]
    if step.startswith(SYNC):
        return ["crash-after", "crash-before", "crash-all"]
    return [failure for failure in FAILURES if not (failure == "forget" and step.endswith(REPLY))]


def real_failures_of(step: str) -> list[str]:
    """All of them if the `step` is empty."""
    return [
        each
        for each in REAL_FAILURES
        if not step or each not in ERRORS or step.startswith(ERRORS[each].steps)
    ]
