"""Tells a waiting user what a search is doing."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from os import getpid
from typing import Final

REDRAW_S: Final = 0.2
LINE_S: Final = 30.0
"""The time between two lines in a log, such as that of a CI job."""
_CLEAR: Final = "\r\x1b[K"


class Progress:
    """In a terminal, it keeps one line up to date, below whatever was printed before. Elsewhere, it prints a
    line now and then. `write` takes text that may lack a line end."""

    def __init__(
        self,
        write: Callable[[str], object],
        is_terminal: bool,
        width: int = 80,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._write = write
        self._is_terminal = is_terminal
        self._width = width
        self._clock = clock
        self._began_s = self._shown_s = clock()
        self._has_line = False
        self._pid = getpid()

    def show(self, text: str) -> None:
        now_s = self._clock()
        if now_s - self._shown_s < (REDRAW_S if self._is_terminal else LINE_S) or getpid() != self._pid:
            return
        self._shown_s, line = now_s, f"stormcellar: {now_s - self._began_s:.0f} s, {text}"
        if self._is_terminal:
            self._write(f"{_CLEAR if self._has_line else chr(10)}{line[: self._width - 1]}")
        else:
            self._write(f"{'' if self._has_line else chr(10)}{line}\n")
        self._has_line = True

    def conclude(self, text: str = "") -> None:
        """Removes the line from a terminal, and prints `text` for good."""
        start = (_CLEAR if self._is_terminal else "") if self._has_line else "\n" * bool(text)
        if start or text:
            self._write(f"{start}{text}{chr(10) * bool(text)}")
        self._has_line = False


_current: ContextVar[Progress | None] = ContextVar("progress", default=None)


@contextmanager
def showing(progress: Progress) -> Iterator[None]:
    token = _current.set(progress)
    try:
        yield
    finally:
        _current.reset(token)
        progress.conclude()


def show(text: str) -> None:
    """Says what is happening now, such as "starting app". It may be called any number of times."""
    if (progress := _current.get()) is not None:
        progress.show(text)


def conclude(text: str) -> None:
    if (progress := _current.get()) is not None:
        progress.conclude(text)
