"""Free disk space: when a node lives on its reserve, and how deletions give space back.

A deletion is itself a write, and its space only returns when the engine merges it with the old record. The
engine would not do that before much more has been written, so on the reserve we ask for those compactions.
They need room for their output, which is why commits leave a part of the reserve alone.
"""

from __future__ import annotations

import math
import shutil
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

ROOMY_BYTES: Final = 1 << 30
CHECK_S: Final = 0.1
"""While the disk has so much space above the reserve, it is checked this often, and else before each
commit."""
REST_FACTOR: Final = 4
REST_MIN_S: Final = 0.5
"""After a compaction, the next one waits this many times as long, and at least this time."""


class FreeSpace:
    """The free space on the disk of `directory`."""

    def __init__(self, directory: Path, reserve_bytes: int) -> None:
        self._directory = directory
        self._reserve = reserve_bytes
        self._free = 0
        self._valid_until = 0.0
        self._is_on_reserve = False

    def bytes(self) -> int:
        if time.monotonic() >= self._valid_until:
            self._free = shutil.disk_usage(self._directory).free
            if self._free >= self._reserve + ROOMY_BYTES:
                self._valid_until = time.monotonic() + CHECK_S
        return self._free

    def forget(self) -> None:
        """Makes the next call ask the disk."""
        self._valid_until = 0.0

    def is_on_reserve(self, waiting_bytes: int) -> bool:
        """Whether less than the reserve is left after `waiting_bytes`. To avoid flapping, that state only
        ends a quarter above the reserve."""
        needed = self._reserve + self._reserve // 4 if self._is_on_reserve else self._reserve
        self._is_on_reserve = self.bytes() - waiting_bytes < needed
        return self._is_on_reserve


class Reclaimer:
    """Calls `compact` in a thread, so that deletions continue meanwhile. Set `has_garbage` after a write."""

    def __init__(self, compact: Callable[[], None]) -> None:
        self.has_garbage = True
        self._compact = compact
        self._rests_until = -math.inf
        self.idle = threading.Lock()
        """Held during a compaction. Whoever closes the engine has to hold it."""

    def start_if_rested(self) -> None:
        if time.monotonic() >= self._rests_until:
            self.start()

    def start(self) -> bool:
        """Starts a compaction if that may free some space. Returns whether one is running."""
        if self.has_garbage and self.idle.acquire(blocking=False):
            self.has_garbage = False
            threading.Thread(target=self._run, name="compaction", daemon=True).start()
            return True
        return self.idle.locked()

    def _run(self) -> None:
        began = time.monotonic()
        try:
            self._compact()
        finally:
            now = time.monotonic()
            self._rests_until = now + max(REST_MIN_S, REST_FACTOR * (now - began))
            self.idle.release()
