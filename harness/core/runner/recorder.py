"""Writes the history during the run, so that a run which is killed can still be analyzed.

Each line is one event in JSON. It is synced to disk within a second, provided that `record` or `tick` is
called. A separate thread writes and syncs, so that neither the event loop nor virtual time waits for the
disk. After an error in writing the file is truncated to its last whole line.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

from msgspec.json import Encoder

from stormcellar.checkers.history import Op
from stormcellar.errors import Failed

FLUSH_S: Final = 0.5
"""The interval between flushes: half a second, so that one that waits for the previous one is in time,
too."""


class RecorderError(Failed):
    """The history cannot be written; the message names the file and the reason."""


class Recorder:
    """`history` has all events so far, also after an error in writing. `clock` is in seconds."""

    def __init__(self, path: Path, clock: Callable[[], float] = time.monotonic) -> None:
        self.path = path
        self.history: list[Op] = []
        self._clock = clock
        self._encode = Encoder(order="deterministic").encode
        self._lines: list[bytes] = []
        self._due = clock() + FLUSH_S
        self._digest = sha256()
        self._written_bytes = 0
        self._flushing: Future[None] | None = None
        try:
            self._file: int | None = os.open(
                path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644
            )
        except OSError as error:
            raise self._failed(error) from error
        self._writer = ThreadPoolExecutor(max_workers=1, thread_name_prefix="recorder")

    @property
    def digest(self) -> str:
        """The SHA-256 of the file, in hex; complete after `close`."""
        return self._digest.hexdigest()

    def record(self, op: Op) -> None:
        """Raises `RecorderError` if earlier events could not be written."""
        self.history.append(op)
        self.write(op)

    def write(self, op: Op) -> None:
        """The same without keeping the event in `history`."""
        try:
            self._lines.append(self._encode(op))
        except (TypeError, ValueError) as error:
            raise RecorderError(
                f"operation {op.index} ({op.f}) cannot be written as JSON: {error}"
            ) from error
        if self._clock() >= self._due:
            self._flush()

    def tick(self) -> None:
        """Writes the events that are due. Called regularly, for the last events before a pause."""
        if self._clock() >= self._due:
            self._flush()

    def close(self) -> None:
        """Writes the remaining events, and waits until they are on disk. May be called twice."""
        if self._file is None:
            return
        try:
            self._settled()
            self._write(self._taken())
        except OSError as error:
            raise self._failed(error) from error
        finally:
            self._writer.shutdown()
            os.close(self._file)
            self._file = None

    def _flush(self) -> None:
        try:
            if self._flushing is not None and not self._flushing.done():
                return
            self._settled()
        except OSError as error:
            raise self._failed(error) from error
        self._due = self._clock() + FLUSH_S
        if self._lines:
            self._flushing = self._writer.submit(self._write, self._taken())

    def _settled(self) -> None:
        """Waits for the current flush, if any, and raises its exception."""
        if self._flushing is not None:
            self._flushing.result()

    def _taken(self) -> bytes:
        lines, self._lines = self._lines, []
        return b"".join([line + b"\n" for line in lines])

    def _write(self, data: bytes) -> None:
        assert self._file is not None
        rest = memoryview(data)
        try:
            while rest:
                rest = rest[os.write(self._file, rest) :]
            os.fsync(self._file)
        except OSError:
            with suppress(OSError):  # such as a device; readers tolerate a torn last line
                os.ftruncate(self._file, self._written_bytes)
            raise
        self._written_bytes += len(data)
        self._digest.update(data)

    def _failed(self, error: OSError) -> RecorderError:
        return RecorderError(f"the history {self.path} cannot be written: {error.strerror}")
