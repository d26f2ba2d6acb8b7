"""A copy in memory of a folder that no process is using."""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

BLOCK_BYTES: Final = 1 << 16
SAVED_BYTES_MAX: Final = 512 << 20
TICK_NS: Final = 20_000_000
"""Two changes of a file within this time may leave the same timestamp."""
_ZEROS: Final = bytes(BLOCK_BYTES)

Blocks = list[tuple[int, bytes]]


class _Entry(NamedTuple):
    """`link` is the target of a symbolic link, or the first name of a file that has several.
    `attributes` are the extended ones."""

    status: os.stat_result
    blocks: Blocks
    link: str = ""
    attributes: Mapping[str, bytes] = {}


SavedFolder = Mapping[str, _Entry]


class Folder:
    """Saves and restores a folder, without its sockets, and without blocks of zeros, because servers allocate
    large files ahead. Its methods raise OSError.

    A file that nobody has touched is not copied again. On tmpfs, a write to a mapped file may leave no trace,
    so a file also counts as touched if it has been read or mapped."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._known: dict[str, tuple[tuple[int, ...], _Entry]] = {}

    def save(self) -> SavedFolder:
        entries: dict[str, _Entry] = {}
        first_names: dict[int, str] = {}
        size = 0
        for name, found in _walk(self._path):
            status = found.stat(follow_symlinks=False)
            if (known := self._untouched(name, status)) is not None:
                entries[name] = known
            elif found.is_symlink():
                entries[name] = _Entry(status, [], os.readlink(found))
            elif found.is_dir():
                entries[name] = _Entry(status, [], attributes=_attributes(found.path))
            elif found.is_file() and first_names.setdefault(status.st_ino, name) != name:
                entries[name] = _Entry(status, [], first_names[status.st_ino])
            elif found.is_file():
                entries[name] = _Entry(
                    status, _read(found.path, status.st_size), attributes=_attributes(found.path)
                )
                self._remember(name, entries[name])
                size += sum(len(block) for _, block in entries[name].blocks)
            if size > SAVED_BYTES_MAX:
                raise OSError(f"the node's files have more than {SAVED_BYTES_MAX >> 20} MiB")
        return entries

    def restore(self, saved: SavedFolder) -> None:
        """Directories stay in place, because a server may find the shared memory of its predecessor by their
        inodes."""
        missing = dict(saved)
        for name, found in reversed(list(_walk(self._path))):
            if found.is_dir(follow_symlinks=False):
                if name not in saved or not stat.S_ISDIR(saved[name].status.st_mode):
                    os.rmdir(found)
            elif name in saved and self._untouched(name, found.stat(follow_symlinks=False)) is saved[name]:
                del missing[name]
            else:
                os.unlink(found)
        for name, entry in missing.items():
            self._create(name, entry)

    def _create(self, name: str, entry: _Entry) -> None:
        path, (status, blocks, link, attributes) = f"{self._path}/{name}", entry
        if stat.S_ISLNK(status.st_mode):
            os.symlink(link, path)
        elif stat.S_ISDIR(status.st_mode):
            os.makedirs(path, exist_ok=True)
            os.chmod(path, stat.S_IMODE(status.st_mode))
        elif link:
            os.link(f"{self._path}/{link}", path)
        else:
            _write(path, status, blocks)
        if status.st_uid and os.geteuid() == 0:
            os.lchown(path, status.st_uid, status.st_gid)
        if not link:
            _set_attributes(path, attributes, stat.S_IMODE(status.st_mode))
        if stat.S_ISREG(status.st_mode):
            self._remember(name, entry)

    def _remember(self, name: str, entry: _Entry) -> None:
        """Linux only notes an access to a file if the last one is no later than its last change."""
        path, changed_ns = f"{self._path}/{name}", entry.status.st_mtime_ns
        os.utime(path, ns=(changed_ns, changed_ns))
        self._known.pop(name, None)
        is_settled = entry.status.st_nlink == 1 and changed_ns < time.time_ns() - TICK_NS
        if is_settled and not os.statvfs(path).f_flag & os.ST_NOATIME:
            self._known[name] = _stamp(os.stat(path)), entry

    def _untouched(self, name: str, status: os.stat_result) -> _Entry | None:
        stamp, entry = self._known.get(name, ((), None))
        return entry if stamp == _stamp(status) else None


def _stamp(status: os.stat_result) -> tuple[int, ...]:
    return status.st_ino, status.st_nlink, status.st_atime_ns, status.st_mtime_ns, status.st_ctime_ns


def _walk(folder: str, prefix: str = "") -> Iterator[tuple[str, os.DirEntry[str]]]:
    """A directory comes before its contents."""
    for entry in list(os.scandir(folder)):
        yield prefix + entry.name, entry
        if entry.is_dir(follow_symlinks=False):
            yield from _walk(entry.path, f"{prefix}{entry.name}/")


def _attributes(path: str) -> dict[str, bytes]:
    """Leaves out the labels that a security module gives to each file."""
    try:
        names = os.listxattr(path)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    return {name: os.getxattr(path, name) for name in names if not name.startswith("security.")}


def _set_attributes(path: str, attributes: Mapping[str, bytes], mode: int) -> None:
    present = _attributes(path)
    if present == attributes:
        return
    for name in present.keys() | attributes.keys():
        os.chmod(path, mode | stat.S_IWUSR)  # each time, because an access list also sets the mode
        if name in attributes:
            try:
                os.setxattr(path, name, attributes[name])
            except OSError as error:
                if error.errno != errno.ENOTSUP:  # a finding's copy may be on another kind of file system
                    raise
        else:
            os.removexattr(path, name)
    os.chmod(path, mode)


def _read(path: str, size: int) -> Blocks:
    blocks, offset = [], 0
    file = os.open(path, os.O_RDONLY)
    try:
        while offset < size:
            offset = os.lseek(file, offset, os.SEEK_DATA)
            if (block := os.pread(file, BLOCK_BYTES, offset)) != _ZEROS:
                blocks.append((offset, block))
            offset += BLOCK_BYTES
    except OSError as error:
        if error.errno != errno.ENXIO:  # the rest is a hole
            raise
    finally:
        os.close(file)
    return blocks


def _write(path: str, status: os.stat_result, blocks: Blocks) -> None:
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, stat.S_IMODE(status.st_mode))
    try:
        os.ftruncate(file, status.st_size)
        for offset, block in blocks:
            if os.pwrite(file, block, offset) < len(block):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), path)
    finally:
        os.close(file)
