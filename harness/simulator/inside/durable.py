"""The durable state of a node's directory, to which a power failure returns it.

The state lives in a directory of its own, called `kept` here. A sync takes a snapshot when it begins and
commits the snapshot when it returns, so a power failure in between loses the data. As on ext4, a sync makes
the contents of one file durable, and the names of all files.

    pending/KEY.VERSION   snapshots of syncs that have not returned
    synced/KEY/VERSION    committed snapshots, of which the highest version counts
    links/INODE           hard links, which keep the file system from reusing the inode of a synced file

A key is an inode number, `names` for the listing of the directory, or `all` for the contents of all files.
The last is one bundle, because a database has a thousand files.
"""

from __future__ import annotations

import json
import marshal
import os
import stat
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from stormcellar.harness.simulator.inside.kernel import real_monotonic_ns

PAGE_BYTES = 4_096
DESCRIPTORS = "/proc/self/fd/"
NAMES, ALL = "names", "all"


class Entry(NamedTuple):
    """A name below the node's directory. `target` is empty unless it is a symbolic link."""

    path: str
    inode: int
    mode: int
    modified_ns: int
    target: str
    owner: int
    group: int


def listing(home: str, below: str = "") -> list[Entry]:
    """Lists everything below `home`, each directory before its contents."""
    entries = []
    with suppress(FileNotFoundError, PermissionError):
        for name in sorted(os.listdir(f"{home}/{below}")):
            with suppress(FileNotFoundError):  # a thread of a C library has just removed it
                found = os.lstat(path := f"{home}/{below}{name}")
                target = os.readlink(path) if stat.S_ISLNK(found.st_mode) else ""
                times_and_owner = found.st_mtime_ns, target, found.st_uid, found.st_gid
                entries.append(Entry(below + name, found.st_ino, found.st_mode, *times_and_owner))
                entries += listing(home, f"{below}{name}/") if stat.S_ISDIR(found.st_mode) else []
    return entries


def take_snapshot(home: str, kept: str, file: str | None, with_names: bool = True) -> list[str]:
    """Copies a file, or all files if it is None, and usually all names. Returns the argument for `commit`."""
    # Processes take turns, so the machine's clock orders their snapshots in the same way in every run.
    version, contents = real_monotonic_ns(), {}
    entries = listing(home) if with_names or file is None else []
    if file is None:
        contents[ALL] = marshal.dumps(
            _held(kept, [f"{home}/{entry.path}" for entry in entries if stat.S_ISREG(entry.mode)]), 2
        )
    else:
        contents |= {str(inode): data for inode, data in _held(kept, [file]).items()}
    if with_names:
        contents[NAMES] = json.dumps(entries).encode()
    for key, data in contents.items():
        Path(kept, "pending", f"{key}.{version}").write_bytes(data)
    return [f"{key}.{version}" for key in contents]


def _held(kept: str, paths: Iterable[str]) -> dict[int, bytes]:
    """The contents of the regular files among these, by inode. Their inodes are not reused from now on."""
    contents, device = {}, os.stat(kept).st_dev
    for path in paths:
        with suppress(FileNotFoundError):  # the file has no name any more
            status = os.stat(path)
            if stat.S_ISREG(status.st_mode) and status.st_dev == device:
                with suppress(FileExistsError):
                    # With a directory descriptor, `link` follows the symbolic links in /proc/self/fd.
                    os.link(path, f"{kept}/links/{status.st_ino}", src_dir_fd=0)
                contents[status.st_ino] = _read(path)
    return contents


def _read(path: str) -> bytes:
    """Uses the program's own descriptor if it can, because closing another one would release the program's
    locks on the file (fcntl(2)), on which SQLite relies."""
    if path.startswith(DESCRIPTORS):
        with suppress(OSError):  # it is open only for writing
            return os.pread(int(path.removeprefix(DESCRIPTORS)), os.stat(path).st_size, 0)
    with open(path, "rb", buffering=0) as file:
        return file.readall()


def commit(kept: str, snapshot: Iterable[str]) -> None:
    """Makes a snapshot durable. It never replaces a later one, and the process may be killed at any line."""
    for name in snapshot:
        key, version = name.split(".")
        folder = f"{kept}/synced/{key}"
        os.makedirs(folder, exist_ok=True)
        os.rename(f"{kept}/pending/{name}", f"{folder}/{version}")
        for older in sorted(os.listdir(folder), key=int)[:-1]:
            with suppress(FileNotFoundError):
                os.unlink(f"{folder}/{older}")


def keep_contents(home: str, kept: str, file: str) -> None:
    """Counts the contents of a file as synced, but not its name."""
    commit(kept, take_snapshot(home, kept, file, with_names=False))


def keep_all(home: Path, kept: Path) -> None:
    """Counts all files as synced."""
    for name in ("pending", "synced", "links"):
        (kept / name).mkdir(parents=True, exist_ok=True)
    commit(str(kept), take_snapshot(str(home), str(kept), None))


def lose_unsynced(home: Path, kept: Path, surviving: Callable[[int], int] = lambda length: 0) -> int:
    """Returns the directory to its durable state, and returns the number of bytes that were lost.

    A file that was never synced is empty, and a name that is newer than the last sync is gone. `surviving`
    gets the number of bytes appended to a file since its last sync, and returns how many of them stay at
    least. The rest of the last page stays too, because Linux writes whole pages."""
    entries = [Entry(*fields) for fields in json.loads(_latest(kept, NAMES)[1])]
    inodes = {entry.path: entry.inode for entry in entries if stat.S_ISREG(entry.mode)}
    contents = _synced(kept, inodes.values())
    lost, present = 0, listing(str(home))
    intact: set[int] = set()  # the inodes of the files that lose nothing, which need not be written again
    for entry in {entry.inode: entry for entry in present if stat.S_ISREG(entry.mode)}.values():
        written, data = _read(f"{home}/{entry.path}"), b""
        if entry.path in inodes:
            data = contents[inodes[entry.path]]
            if inodes[entry.path] == entry.inode and written.startswith(data):
                end = len(data) + surviving(len(written) - len(data))
                contents[entry.inode] = data = written[: end + -end % PAGE_BYTES] if end > len(data) else data
                intact |= {entry.inode} if len(data) == len(written) else set()
        lost += max(len(written) - len(data), 0)
    folders = {entry.path for entry in entries if stat.S_ISDIR(entry.mode)}
    staying = {}
    for entry in reversed(present):
        is_folder = stat.S_ISDIR(entry.mode)
        if (
            entry.path in folders
            if is_folder
            else entry.inode in intact and inodes.get(entry.path) == entry.inode
        ):
            staying[entry.path] = entry
        else:
            (os.rmdir if is_folder else os.unlink)(home / entry.path)
    _restore(home, entries, contents, staying)
    keep_all(home, kept)
    return lost


def _latest(kept: Path, key: str) -> tuple[int, bytes]:
    version = max(map(int, os.listdir(kept / "synced" / key)))
    return version, _read(f"{kept}/synced/{key}/{version}")


def _synced(kept: Path, inodes: Iterable[int]) -> dict[int, bytes]:
    """The durable contents of these files."""
    of_all, bundle = _latest(kept, ALL)
    contents: dict[int, bytes] = marshal.loads(bundle)
    for key in os.listdir(kept / "synced"):
        if key.isdecimal() and os.listdir(kept / "synced" / key):
            version, data = _latest(kept, key)
            contents |= {int(key): data} if version > of_all else {}
    return {inode: contents.get(inode, b"") for inode in inodes}


def _restore(home: Path, entries: list[Entry], contents: dict[int, bytes], staying: dict[str, Entry]) -> None:
    """Makes the entries that are not `staying`, and gives all of them their durable attributes."""
    first_names = {entry.inode: home / entry.path for entry in staying.values() if stat.S_ISREG(entry.mode)}
    changed = [entry for entry in entries if stat.S_ISDIR(entry.mode) or staying.get(entry.path) != entry]
    for entry in [entry for entry in changed if entry.path not in staying]:
        path = home / entry.path
        if stat.S_ISDIR(entry.mode):
            path.mkdir()
        elif entry.target:
            path.symlink_to(entry.target)
        elif not stat.S_ISREG(entry.mode):
            os.mknod(path, entry.mode)
        elif entry.inode in first_names:
            path.hardlink_to(first_names[entry.inode])
        else:
            path.write_bytes(contents[entry.inode])
            first_names[entry.inode] = path
    for entry in reversed(changed):
        if not entry.target:
            os.chown(home / entry.path, entry.owner, entry.group)
            os.utime(home / entry.path, ns=(entry.modified_ns, entry.modified_ns))
            os.chmod(home / entry.path, stat.S_IMODE(entry.mode))
