"""The ways in which one step of a node can fail, which docs/reference/faults/steps.md describes."""

from __future__ import annotations

from typing import Final

from stormcellar.harness.statements.node_steps import FROM_SERVICE, REPLY, SYNC, TO_SERVICE

STEP_FAULTS: Final = ("step", "power-step")
HOLDS: Final = ("hold", "hold-after")
LOG: Final = "log."
"""The beginning of the name of a log line."""
WATCH: Final = "watch"
"""In place of a failure: only lists the steps."""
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
}
"""The same for real nodes, where a hold stops only the thread that takes the step."""
REAL_STEPS: Final = ("sync.", "rename.", "unlink.", "truncate.", "log.")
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
