"""Shows on standard error how far a long command has come, and the time that it still needs."""

from __future__ import annotations

import shutil
import sys
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from stormcellar.store.cli.reports import duration_text

TERMINAL_S: Final = 1.0
LOG_S: Final = 10.0
"""The time before the first report and between the others, on a terminal and elsewhere."""
SAMPLES: Final = 30
"""The estimate uses the speed during this many reports."""
CLEAR_LINE: Final = "\r\x1b[K"


class Progress:
    """A line that is rewritten on a terminal until you `close` it. A quick command prints nothing."""

    def __init__(self, activity: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._activity = activity
        self._clock = clock
        self._is_terminal = sys.stderr is not None and sys.stderr.isatty()
        self._interval_s = TERMINAL_S if self._is_terminal else LOG_S
        self._due_at = clock() + self._interval_s
        self._samples: deque[tuple[float, float]] = deque(maxlen=SAMPLES)
        self._is_shown = False

    def report(self, share: float | None, detail: str) -> None:
        """`share` is the part of the work that is done, or None if the whole is not known."""
        now = self._clock()
        if share is not None and (not self._samples or share < self._samples[-1][1]):  # a pass begins
            self._samples.clear()
            self._samples.append((now, share))
        if now < self._due_at:
            return
        self._due_at = now + self._interval_s
        parts = [detail] if share is None else [detail, *self._estimate(now, share)]
        line = f"kv: {self._activity}: {', '.join(parts)}"
        if self._is_terminal:
            self._is_shown = True
            _print(CLEAR_LINE + line[: shutil.get_terminal_size().columns - 1])
        else:
            _print(line + "\n")

    def close(self) -> None:
        if self._is_shown:
            _print(CLEAR_LINE)

    def _estimate(self, now: float, share: float) -> list[str]:
        began_at, began_with = self._samples[0]
        self._samples.append((now, share))
        parts = [f"{min(int(100 * share), 99)}%"]
        if began_with < share < 1:
            left_s = (1 - share) * (now - began_at) / (share - began_with)
            parts.append(f"about {duration_text(max(1, round(left_s)))} left")
        return parts


def _print(text: str) -> None:
    """A command does not fail because nobody reads its progress."""
    if sys.stderr is not None:
        with suppress(OSError):
            print(text, end="", file=sys.stderr, flush=True)
