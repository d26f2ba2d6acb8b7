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
        self._has_line = self._has_concluded = False
        self._text = self._task = ""
        self._pid = getpid()

    def show(self, text: str) -> None:
        self._text = self._task = text
        self.tick()

    def detail(self, text: str) -> None:
        """Shows a part of the present task in its place, until it is called without a text."""
        self._text = text or self._task
        self.tick()

    def tick(self) -> None:
        """Shows the last text again if that is due, with the present time."""
        now_s = self._clock()
        if now_s - self._shown_s < (REDRAW_S if self._is_terminal else LINE_S):
            return
        if getpid() != self._pid or not self._text:
            return
        self._shown_s, line = now_s, f"stormcellar: {now_s - self._began_s:.0f} s, {self._text}"
        self._write(self._start() + (line[: self._width - 1] if self._is_terminal else f"{line}\n"))
        self._has_line = True

    def conclude(self, text: str = "") -> None:
        """Removes the line from a terminal, and prints `text` for good."""
        if text:
            self._write(f"{self._start()}{text}\n")
            self._has_concluded = True
        elif self._has_line and self._is_terminal:
            self._write(_CLEAR)
        self._has_line = False

    def _start(self) -> str:
        """What leads to the beginning of an empty line."""
        if self._has_line and self._is_terminal:
            return _CLEAR
        return "" if self._has_line or self._has_concluded else "\n"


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
    """Says what is happening now, such as "aimed try 7". It may be called any number of times."""
    if (progress := _current.get()) is not None:
        progress.show(text)


def detail(text: str) -> None:
    if (progress := _current.get()) is not None:
        progress.detail(text)


def tick() -> None:
    """Called often during long work, so that the progress is shown by the clock."""
    if (progress := _current.get()) is not None:
        progress.tick()


def conclude(text: str) -> None:
    if (progress := _current.get()) is not None:
        progress.conclude(text)
