"""Joins the events of all rounds in the run's own `history.jsonl`, for the programs that read that file."""

from __future__ import annotations

import time
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.runner.recorder import Recorder


class Place(NamedTuple):
    """Where the history of a round lies in the whole one, as in `RoundRecord`."""

    began_s: float
    first_event: int


class WholeHistory:
    """Gives each event its time and position in the whole run, and a process that no earlier round has used.
    The methods raise `RecorderError`."""

    def __init__(self, path: Path, concurrency: int) -> None:
        self.place = Place(0.0, 0)
        """That of the present round."""
        self.recorder = Recorder(path)
        self._concurrency = concurrency
        self._started_s: float | None = None
        self._events = self._last_ns = self._first_process = self._unused_process = 0

    @property
    def elapsed_s(self) -> float:
        return 0.0 if self._started_s is None else time.monotonic() - self._started_s

    def begin_round(self, past_s: float, starts_clock: bool = True) -> None:
        """Called when the round's own history is at the time `past_s`."""
        self.place = Place(round(self.elapsed_s - past_s, 6), self._events)
        if self._started_s is None and starts_clock:
            self._started_s = time.monotonic()
        self._first_process = -(-self._unused_process // self._concurrency) * self._concurrency

    def add(self, op: Op) -> None:
        op = delayed(op, self.place.began_s)
        self._last_ns = max(self._last_ns, op.time)
        process = op.process
        if isinstance(process, int):
            process += self._first_process
            self._unused_process = max(self._unused_process, process + 1)
        self.recorder.write(replace(op, index=self._events, time=self._last_ns, process=process))
        self._events += 1

    def add_quiet(self, events: Iterable[Op]) -> None:
        """The quiet phase changes the keys, too, and a second reading would show that."""
        for op in events:
            self.add(replace(op, final=False))


def delayed(op: Op, by_s: float) -> Op:
    """The event at a later time. The healing of a failpoint has further times in its value."""
    op = replace(op, time=op.time + round(by_s * 1e9))
    if op.process == NEMESIS and isinstance(op.value, dict) and op.value.get("strikes"):
        strikes = [{**strike, "at_s": strike["at_s"] + by_s} for strike in op.value["strikes"]]
        return replace(op, value={**op.value, "strikes": strikes})
    return op
