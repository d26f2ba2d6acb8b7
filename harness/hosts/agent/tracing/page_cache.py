"""Loses the pages of a failed sync, as ext4 does (Rebello and others, USENIX ATC 2020).

Linux marks the pages that it could not write as clean, so a later sync succeeds without them. They stay
readable until they are evicted. Then the file keeps its size, but has its older contents there, or zeros.
A page that is written again before that reaches the disk as a whole.

If we cannot tell what a call does to a file, all its pages count as written, which is always possible.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from stormcellar.harness.hosts.agent.tracing.calls import Step, open_file
from stormcellar.harness.hosts.agent.tracing.kernel import read_memory

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
FILES_MAX = 64
PAGES_MAX = 1024
"""Of each file."""
PIECES_MAX = 1024
PLAIN_WRITES = ("write", "pwrite", "writev", "pwritev")
FILE_SYNCS = ("fsync", "fdatasync")


@dataclass
class _File:
    """`dirty` and `failed` have what the disk holds for each such page, by its offset. `informed` is the
    process that has got the error, with its descriptor."""

    descriptor: int
    dirty: dict[int, bytes] = field(default_factory=dict)
    failed: dict[int, bytes] = field(default_factory=dict)
    informed: tuple[int, int] | None = None


class PageCache:
    """Follows the unsynced pages of a node's files. It must see each write, truncation and sync."""

    def __init__(self) -> None:
        self._files: dict[int, _File] = {}
        """By inode. We keep them open, so they may be renamed or removed."""

    def on_call(self, thread: int, call: str, arguments: Sequence[int], step: Step, fails: bool) -> None:
        """Called before the kernel carries it out."""
        if step.kind not in ("write", "truncate", "sync"):
            return
        try:
            if call in PLAIN_WRITES:
                self._on_write(thread, call, arguments)
            elif call in FILE_SYNCS:
                self._on_sync(thread, arguments[0], fails)
            else:
                self._forget(os.stat(step.path).st_ino)
        except (OSError, struct.error):  # also for a sync of everything, which has no path
            self.close()

    def evict(self) -> dict[str, list[int]]:
        """Drops the pages of the failed sync. Returns the offsets of those that have changed, by path."""
        lost: dict[str, list[int]] = {}
        for file in self._files.values():
            if not os.fstat(file.descriptor).st_nlink:
                continue
            for offset, stored in sorted(file.failed.items()):
                cached = os.pread(file.descriptor, PAGE_BYTES, offset)
                page = stored.ljust(PAGE_BYTES, b"\0")[: len(cached)]
                if page != cached:
                    with suppress(OSError):
                        os.pwrite(file.descriptor, page, offset)
                        lost.setdefault(os.readlink(f"/proc/self/fd/{file.descriptor}"), []).append(offset)
        self.close()
        return lost

    def close(self) -> None:
        for inode in list(self._files):
            self._forget(inode)

    def _on_write(self, thread: int, call: str, arguments: Sequence[int]) -> None:
        opened = open_file(thread, arguments[0])
        inode = opened.status.st_ino
        start = opened.status.st_size if opened.flags & os.O_APPEND else opened.start_of(call, arguments)
        offsets = range(start - start % PAGE_BYTES, start + _length(thread, call, arguments), PAGE_BYTES)
        if opened.flags & (os.O_DSYNC | os.O_DIRECT):
            self._forget(inode)
            return
        if inode not in self._files:
            if len(self._files) >= FILES_MAX:
                return
            self._files[inode] = _File(os.open(opened.link, os.O_RDWR))
        file = self._files[inode]
        file.failed = {offset: stored for offset, stored in file.failed.items() if offset not in offsets}
        for offset in offsets[: PAGES_MAX - len(file.dirty)]:
            if offset not in file.dirty:
                file.dirty[offset] = os.pread(file.descriptor, PAGE_BYTES, offset)

    def _on_sync(self, thread: int, descriptor: int, fails: bool) -> None:
        """Linux reports a failure to each open descriptor of the file, and we only to one. So a sync of
        another one, which succeeds here, must not lose anything."""
        inode = open_file(thread, descriptor).status.st_ino
        if inode not in self._files:
            return
        file, caller = self._files[inode], (_process_of(thread), descriptor)
        if fails:
            file.failed, file.dirty, file.informed = file.dirty, {}, caller
        elif caller != file.informed:
            self._forget(inode)

    def _forget(self, inode: int) -> None:
        if inode in self._files:
            os.close(self._files.pop(inode).descriptor)


def _length(thread: int, call: str, arguments: Sequence[int]) -> int:
    if not call.endswith("v"):
        return arguments[2]
    vector = read_memory(thread, arguments[1], 16 * max(0, min(arguments[2], PIECES_MAX)))
    return sum(size for _, size in struct.iter_unpack("qq", vector))


def _process_of(thread: int) -> int:
    with open(f"/proc/{thread}/status", "rb") as status:
        return next(int(line.split()[1]) for line in status if line.startswith(b"Tgid:"))
