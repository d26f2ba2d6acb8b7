"""How far the faults of a test can go."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from stormcellar.checkers.history import Op
from stormcellar.harness.one_run.tries import Tried


class Reach(NamedTuple):
    """A scenario `has_rules`, which say what must hold after any fault. A journey has none, so it cannot tell
    what an application may do once it has lost a connection, or when a queue may give up a job.

    One job is interrupted up to `crashes_max` times in a row. `steps_end_ns` is that of the workload."""

    has_rules: bool
    crashes_max: int
    is_simulated: bool = True
    steps_end_ns: Callable[[Sequence[Op]], int | None] = lambda history: None

    def end_ns(self, tried: Tried) -> int:
        """The time in the history up to which the steps belong to the try itself."""
        return self.steps_end_ns(tried.history) or tried.history[-1].time
