"""The syncs of a real server, which `inside/durable.py` stores for a power failure."""

from __future__ import annotations

import os
from typing import Final

from stormcellar.harness.simulator.inside import durable
from stormcellar.harness.simulator.native.page import Page

SYNC_NS: Final = 500_000


class Disk:
    """`kept` is the directory of `durable.py`, or empty if the run has no power failures."""

    def __init__(self, page: Page, home: str, kept: str) -> None:
        self._page = page
        self._home = os.path.realpath(home)
        self._kept = kept
        self._slowness = 1.0
        self._snapshots: dict[int, list[str]] = {}
        """The snapshots of the syncs that have not returned yet, by thread."""
        self._named: dict[str, int] = {}
        """The inode of each path whose name a sync has made durable."""

    @property
    def is_syncing(self) -> bool:
        return bool(self._snapshots)

    def set_state(self, is_full: bool, slowness: float) -> None:
        self._page.disk_is_full, self._slowness = is_full, slowness

    def begin_sync(self, thread: int, path: str, *_: int) -> int:
        """Returns the time at which the sync returns. An empty `path` means all files."""
        self._snapshots[thread] = []
        # A directory outside of the node's own may have private copies in it.
        if self._kept and (not path or path.startswith(f"{self._home}/") or os.path.isdir(path)):
            with_names = self._has_new_name(path)
            self._snapshots[thread] = durable.take_snapshot(self._home, self._kept, path or None, with_names)
        return int(self._page.now + SYNC_NS * self._slowness)

    def end_sync(self, thread: int, *_: object) -> None:
        durable.commit(self._kept, self._snapshots.pop(thread))

    def count_as_synced(self, thread: int, path: str, *_: int) -> None:
        if self._kept:
            durable.keep_contents(self._home, self._kept, path)

    def _has_new_name(self, path: str) -> bool:
        """Whether the sync makes names durable, too. As on ext4, it need not if it syncs an old file, which
        saves listing the thousand files of a database at each commit."""
        if not os.path.isfile(path):
            return True
        before, self._named[path] = self._named.get(path), os.stat(path).st_ino
        return before != self._named[path]
