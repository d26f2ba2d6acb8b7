"""Notices that a disk hangs. It has a thread of its own, because the node may be stuck in a commit."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import Final

from stormcellar.store.logs import event
from stormcellar.store.persistence.disk import Disk

LOOK_S: Final = 0.5
LOOKS: Final = 10
"""A disk hangs if so many looks in a row find that it has work, and has finished none. They are counted
instead of the time, so that a pause of the whole process is not blamed on the disk."""

_log = logging.getLogger(__name__)


class HangWatch:
    """Watches `disk` until `close`. While the node itself is stuck on a disk that hangs, the thread calls
    `stand_in`, which may take until the node continues."""

    def __init__(self, disk: Disk, stand_in: Callable[[], None]) -> None:
        self._disk = disk
        self._stand_in = stand_in
        self._stuck_at: int | None = None
        """The disk's count of responses when it last hung."""
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="hang watch", daemon=True)
        self._thread.start()

    @property
    def hangs(self) -> bool:
        return self._stuck_at == self._disk.responses

    def close(self) -> None:
        self._closing.set()
        self._thread.join()

    def _run(self) -> None:
        looks, responses = 0, self._disk.responses
        while not self._closing.wait(LOOK_S):
            if self._disk.responses != responses or not self._disk.is_busy:
                if looks >= LOOKS:
                    event(_log, logging.INFO, "disk-continues")
                looks, responses = 0, self._disk.responses
                continue
            looks += 1
            if looks == LOOKS:
                self._stuck_at = responses
                event(_log, logging.ERROR, "disk-hangs", for_s=LOOKS * LOOK_S)
            if self.hangs and self._disk.blocks_node:
                self._stand_in()
