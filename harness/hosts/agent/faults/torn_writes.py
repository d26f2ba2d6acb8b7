"""Lets some unsynced pages survive a power failure, as if it had interrupted the kernel's writeback.

The pages are remembered before the failure, and some are written again after it. Asking the kernel to write
them beforehand would not do, because it writes a large folio as a whole, whereas a disk can stop within one.

The journal must be committed in between, so that each file still has the blocks for which its pages were
meant. Any of the overwritten pages may then survive. Pages in new space only survive in order, because ext4
makes new space visible after its data is written. Holes and space that was only allocated are new, but
zeros that a server has written are not, so a log that was filled with them can get a gap.

An append within a file's last block is an exception, because ext4 commits the new size without waiting for
the data. That page always survives. Otherwise our own commit would make logs end in zeros all the time, which
servers such as Redis treat as damage for an operator to repair.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import NamedTuple

from stormcellar.harness.hosts.agent.linux import syscalls

PAGE_BYTES = 4096
CHUNK_BYTES = 64 * PAGE_BYTES
MEMORY_BYTES = 128 << 20
"""No more than this is remembered, from the newest file on. Other unsynced pages are lost."""


class CachedFile(NamedTuple):
    """`pages` are by offset, in order, and may include some that are on the disk already."""

    path: Path
    inode: int
    pages: dict[int, bytes]


def remember(paths: Iterable[Path]) -> list[CachedFile]:
    """Reads the pages that may be unsynced. Nobody may write to these files until the power has failed."""
    files, room = [], MEMORY_BYTES
    for path in sorted(paths, key=os.path.getmtime, reverse=True):
        pages, status = {}, path.stat()
        with path.open("rb", buffering=0) as file:
            for start in range(0, status.st_size, CHUNK_BYTES):
                if room > 0 and syscalls.may_be_dirty(file.fileno(), start, CHUNK_BYTES):
                    chunk = os.pread(file.fileno(), CHUNK_BYTES, start)
                    room -= len(chunk)
                    for offset in range(0, len(chunk), PAGE_BYTES):
                        pages[start + offset] = chunk[offset : offset + PAGE_BYTES]
        if pages:
            files.append(CachedFile(path, status.st_ino, pages))
    return files


def restore_some(cached: CachedFile, random: Random) -> tuple[int, int]:
    """Writes some of the pages that the file has lost. Returns how many survive, and of how many."""
    if not cached.path.exists() or cached.path.stat().st_ino != cached.inode:
        return 0, 0
    status = cached.path.stat()
    with cached.path.open("r+b", buffering=0) as file:
        certain, overwritten, new = [], [], []
        on_disk = _written_blocks(file.fileno(), cached.pages)
        for offset, page in cached.pages.items():
            stored = os.pread(file.fileno(), len(page), offset)
            if stored == page:
                continue
            if offset + PAGE_BYTES >= status.st_size and _lacks_append(stored, page):
                certain.append(offset)
            elif len(stored) == len(page) and offset in on_disk:
                overwritten.append(offset)
            else:
                new.append(offset)
        written = 0
        try:
            for offset in certain + _survivors(overwritten, new, random):
                os.pwrite(file.fileno(), cached.pages[offset], offset)
                written += 1
        except OSError as error:
            if error.errno != errno.ENOSPC:  # a full disk just loses the remaining pages, too
                raise
        if written:
            os.utime(file.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
            os.fsync(file.fileno())
    return written, len(certain) + len(overwritten) + len(new)


def _written_blocks(descriptor: int, offsets: Iterable[int]) -> set[int]:
    """Those of the offsets at which the file's extents have data. A cached page would count as data, too."""
    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
    size = os.fstat(descriptor).st_size
    return {
        offset for offset in offsets if offset < size and os.lseek(descriptor, offset, os.SEEK_HOLE) > offset
    }


def _lacks_append(stored: bytes, page: bytes) -> bool:
    """Whether the disk has the beginning of the page, and then zeros in place of its data."""
    beginning = stored.rstrip(b"\0")
    return bool(beginning) and page.startswith(beginning) and not page.startswith(stored)


def _survivors(overwritten: list[int], new: list[int], random: Random) -> list[int]:
    """Mostly a part of the pages, and otherwise none or all, so that one file can overtake another."""
    total = len(overwritten) + len(new)
    is_torn = total > 1 and random.random() < 0.75
    count = random.randrange(1, total) if is_torn else random.choice((0, total))
    chosen = set(random.sample(overwritten + new, count)).intersection(overwritten)
    return sorted(chosen) + new[: count - len(chosen)]
