"""How far a search has got with its budget, for its lines of progress."""

from __future__ import annotations

import math

from stormcellar.checkers.operations import counted


def time_left(left_s: float, runs_left: int | None = None, run_s: float = math.inf) -> str:
    """Names the limit that will end the search first. So far, a run has ended every `run_s` seconds."""
    if left_s <= 0 or (runs_left is not None and runs_left <= 0):
        return "finishing"
    if runs_left is not None and runs_left * run_s < left_s:
        return f"about {span(runs_left * run_s)} left"
    if left_s < math.inf:
        return f"{span(left_s)} left" if runs_left is None else f"at most {span(left_s)} left"
    return "" if runs_left is None else f"{counted(runs_left, 'run')} left"


def span(seconds: float) -> str:
    if seconds < 120:
        return f"{seconds:.0f} s"
    hours, minutes = divmod(round(seconds / 60), 60)
    return f"{hours} h {minutes} min" if hours else f"{minutes} min"
