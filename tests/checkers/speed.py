"""The speed of a campaign, from which you can tell how long a larger one takes."""

from __future__ import annotations

import os


def speed(count: int) -> str:
    """`1,200 per CPU second`, for the time of this process and of its workers that have exited."""
    times = os.times()
    cpu_s = times.user + times.system + times.children_user + times.children_system
    return f"{count / cpu_s:,.0f} per CPU second"
