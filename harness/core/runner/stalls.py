"""Stalls of the harness itself, when its machine is suspended or busy with other work.

Latencies during a stall are unknown, so operations are not judged by them, and a note names the longest one.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.harness.core.records.run_dir import append_lines

STALL_MIN_S: Final = 0.5
"""The loop of a run calls `tick` every tenth of a second."""


class Stall(NamedTuple):
    """In seconds since the start of the run."""

    start_s: float
    end_s: float


class StallDetector:
    """Collects in `spans` the times longer than `STALL_MIN_S` between two calls of `tick`, and records each
    in the file `path`. It watches from `start_s` on."""

    def __init__(self, path: Path, start_s: float = 0.0) -> None:
        self.spans: list[Stall] = []
        self._path = path
        self._seen_s = start_s

    def tick(self, now_s: float) -> None:
        if now_s - self._seen_s > STALL_MIN_S:
            self.spans.append(Stall(self._seen_s, now_s))
            append_lines(self._path, self.spans[-1])
        self._seen_s = now_s


def describe_stalls(spans: Sequence[Stall]) -> list[str]:
    """A note for the report, if there were any."""
    if not spans:
        return []
    began_s, ended_s = max(spans, key=lambda span: span[1] - span[0])
    many = "once" if len(spans) == 1 else f"{len(spans)} times, {sum(b - a for a, b in spans):.1f} s in all"
    return [
        f"the harness stalled {many} (for {ended_s - began_s:.1f} s at {began_s:.1f} s), as its machine was "
        "suspended or busy; latencies during that time are unknown"
    ]
