"""The disk of a simulated process: what a sync takes and keeps, and a disk without room.

`preload.c` reaches libraries in C, such as SQLite. Without it only the syncs of `os` are noticed.
"""

from __future__ import annotations

import ctypes
import os
import shutil
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.scheduler import scheduler

SYNC_S = 0.0005
NAMES, LINKS = "names", "links"


class Disk:
    """`home`: the directory of the node. `kept`: that of the synced copies, or empty if no power failure may
    come: the contents of each synced file by its inode, and in `names` the paths of all files. Links in
    `links` keep these inodes from being used again for other files.

    As on ext4, a sync keeps the contents of one file, and the names of all."""

    def __init__(self) -> None:
        self.home = self.kept = ""
        self.is_full = False
        self.slowness = 1.0

    def sync(self, file: Any) -> None:
        """As `os.fsync`: the other threads go on."""
        self._note(file if isinstance(file, int) else file.fileno())
        scheduler.sleep(SYNC_S * self.slowness)

    def synced(self, fd: int) -> None:
        """A library in C has synced a file. It may hold locks, so no other thread runs meanwhile."""
        self._note(fd)
        kernel.now += int(SYNC_S * self.slowness * 1e9)

    def _note(self, fd: int) -> None:
        status = os.fstat(fd)
        if self.kept:
            self._limit(False)
            if stat.S_ISREG(status.st_mode):
                keep(f"/proc/self/fd/{fd}", self.kept)
            keep_names(self.home, self.kept)
            self._limit(self.is_full)

    def set_state(self, is_full: bool, slowness: float) -> None:
        """The simulator's event `disk`."""
        if (library := preloaded()) and is_full and not self.is_full:
            ctypes.c_int.in_dll(library, "sim_disk_has_a_rest").value = True
        self.is_full, self.slowness = is_full, slowness
        self._limit(is_full)

    def _limit(self, is_full: bool) -> None:
        if library := preloaded():
            ctypes.c_int.in_dll(library, "sim_disk_is_full").value = is_full


disk = Disk()
_callbacks: list[Any] = []


def begin(order: dict[str, Any]) -> None:
    """Sets up the process after its fork."""
    disk.home, disk.kept = order["home"], order["kept"]
    disk.set_state(*order["disk"])
    kernel.handlers["disk"] = disk.set_state
    os.fsync = os.fdatasync = disk.sync  # type: ignore[assignment]
    library = preloaded()
    if library is None:
        return
    ctypes.c_ulonglong.in_dll(library, "sim_seed").value = order["seed"] | 1
    kernel.c_wall = ctypes.c_longlong.in_dll(library, "sim_wall_ns")
    _call(library, "sim_on_sync", ctypes.CFUNCTYPE(None, ctypes.c_int)(disk.synced))
    _call(
        library,
        "sim_on_sleep",
        ctypes.CFUNCTYPE(None, ctypes.c_longlong)(lambda ns: scheduler.sleep(ns / 1e9)),
    )


def _call(library: Any, pointer: str, function: Any) -> None:
    """Lets a pointer of `preload.c` call a function."""
    _callbacks.append(function)
    ctypes.c_void_p.in_dll(library, pointer).value = ctypes.cast(function, ctypes.c_void_p).value


def keep(path: str, kept: str) -> None:
    """Copies the contents of a file that is synced, unless it has no name any more."""
    inode = os.stat(path).st_ino
    try:
        os.link(path, f"{kept}/{LINKS}/{inode}", src_dir_fd=0)  # makes it follow the link that `path` may be
    except FileNotFoundError:
        return
    except FileExistsError:
        pass
    shutil.copyfile(path, f"{kept}/{inode}")


def keep_names(home: str, kept: str) -> None:
    """Writes the inode and the path of each file below `home`."""
    lines = []
    for folder, _, files in os.walk(home):
        for name in files:
            path = os.path.join(folder, name)
            try:
                lines.append(f"{os.lstat(path).st_ino} {os.path.relpath(path, home)}\n")
            except FileNotFoundError:
                pass
    with open(f"{kept}/{NAMES}.new", "w", encoding="utf-8", errors="surrogateescape") as file:
        file.writelines(sorted(lines))
    os.replace(f"{kept}/{NAMES}.new", f"{kept}/{NAMES}")


def preloaded() -> Any:
    """That of `preload.c`, if it is loaded."""
    library = ctypes.CDLL(None)
    return library if hasattr(library, "sim_on_sync") else None


# Power failures, in the simulator: all files of a node return to their last syncs ---------------------------


def keep_all(home: Path, kept: Path) -> None:
    """Counts all files as synced."""
    shutil.rmtree(kept, ignore_errors=True)
    (kept / LINKS).mkdir(parents=True)
    for path in home.rglob("*"):
        if path.is_file():
            keep(str(path), str(kept))
    keep_names(str(home), str(kept))


def lose_unsynced(home: Path, kept: Path, surviving: Callable[[int], int] = lambda length: 0) -> int:
    """Returns the number of lost bytes. A file that was never synced is empty; one that is new since the last
    sync is gone. `surviving`: of so many bytes appended since the last sync, the number that is kept."""
    lines = (kept / NAMES).read_text(encoding="utf-8", errors="surrogateescape").splitlines()
    inodes = {path: inode for inode, path in (line.split(" ", 1) for line in lines)}
    synced = {file.name: file.read_bytes() for file in kept.iterdir() if file.is_file()}
    saved = {path: synced.get(inode, b"") for path, inode in inodes.items()}
    lost = 0
    for path in [path for path in sorted(home.rglob("*")) if path.is_file()]:
        name, written = str(path.relative_to(home)), path.read_bytes()
        data = saved.get(name, b"")
        if name in saved and written.startswith(data):
            saved[name] = data = written[: len(data) + surviving(len(written) - len(data))]
        lost += max(len(written) - len(data), 0)
        path.unlink()
    for name, data in saved.items():
        file = home / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(data)
    keep_all(home, kept)
    return lost
