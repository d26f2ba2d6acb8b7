"""The disk of a simulated process: syncs, which take time, and a disk without room.

`preload.c` reports the syncs of C libraries such as SQLite, writes with `O_SYNC`, and `msync`. `durable.py`
stores what they have made durable. The library in `isolation/` gives the process private copies of the files
outside of its directory.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from stormcellar.harness.simulator.inside import c_sockets, durable
from stormcellar.harness.simulator.inside.boundary import refuse, refuse_escape
from stormcellar.harness.simulator.inside.file_calls import file_calls
from stormcellar.harness.simulator.inside.foreign_threads import ForeignThreads
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.origins import origins
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.protocol import actions, events
from stormcellar.harness.simulator.protocol.order import CLIENTS, Order
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


SYNC_S = 0.0005
LOCK_NS = 200_000
PATH_MAX = 4096


class Disk:
    """`home` is the directory of the node. `kept` is the directory of `durable.py`, or empty if the run has
    no power failures. `isolation` has the rules for private copies."""

    def __init__(self) -> None:
        self.home = self.kept = self.isolation = ""
        self.is_full = self.reports_syncs = False
        self.slowness = 1.0

    @property
    def scratch(self) -> str:
        """The run's temporary directory, in which the rules place the folder of records."""
        return os.path.dirname(next(rule[1:] for rule in self.isolation.split("\x1f") if rule[0] == "r"))

    def sync(self, file: Any) -> None:
        """Replaces `os.fsync`. Other threads run meanwhile."""
        fd = file if isinstance(file, int) else file.fileno()
        os.fstat(fd)  # raises for a bad descriptor
        path = f"/proc/self/fd/{fd}"
        with self._as_step(path, True), self._syncing(path):
            scheduler.sleep(SYNC_S * self.slowness)

    def sync_in_c(self, path: bytes | None, can_wait: int) -> None:
        """Syncs a file for `preload.c`, or all files if `path` is None.

        The caller may hold real locks, so no other thread runs meanwhile. A thread that a C library has
        started is outside of simulated time, and cannot wait at all."""
        file = None if path is None else os.fsdecode(path)
        with self._as_step(file, bool(can_wait)), self._syncing(file):
            if can_wait:
                kernel.stall(kernel.now + int(SYNC_S * self.slowness * 1e9))

    @contextmanager
    def _as_step(self, path: str | None, can_wait: bool) -> Iterator[None]:
        """Lets the simulator crash the process before the sync has taken effect, or right after that."""
        if not (self.reports_syncs and can_wait):
            yield
            return
        with _bookkeeping():
            file = os.path.basename(os.path.realpath(path)) if path else "all"
        kernel.act(actions.Sync, file, False, origins())
        yield
        kernel.act(actions.Sync, file, True, ())
        kernel.stall(kernel.now + 1_000)

    @contextmanager
    def _syncing(self, path: str | None) -> Iterator[None]:
        """What was written before the block is durable after it."""
        if not self.kept:
            yield
            return
        with _bookkeeping():
            snapshot = durable.take_snapshot(self.home, self.kept, path)
        yield
        with _bookkeeping():
            durable.commit(self.kept, snapshot)

    def count_as_synced(self, path: bytes) -> None:
        """Called for a new private copy, whose contents were on the disk before the run."""
        if self.kept:
            with _bookkeeping():
                durable.keep_contents(self.home, self.kept, os.fsdecode(path))

    def set_state(self, is_full: bool, slowness: float) -> None:
        """Handles the simulator's event `Disk`."""
        if is_full and not self.is_full:
            ctypes.c_int.in_dll(preloaded(), "sim_disk_has_a_rest").value = True
        ctypes.c_int.in_dll(preloaded(), "sim_disk_is_full").value = is_full
        self.is_full, self.slowness = is_full, slowness


disk = Disk()
_callbacks: list[Any] = []


@contextmanager
def _bookkeeping() -> Iterator[None]:
    """Exempts the simulator's own files from a full disk and from the countdown of a kill. Its calls are
    no steps, either."""
    preloaded().sim_exempt(1)
    file_calls.is_paused = True
    try:
        yield
    finally:
        file_calls.is_paused = False
        preloaded().sim_exempt(0)


def _before_lock() -> None:
    """Lets the program's other processes run before this one locks a file for writing. Otherwise no worker of
    gunicorn could ever get between another one's read and write of SQLite, which take no time."""
    if kernel.has_relatives:
        kernel.stall(kernel.now + LOCK_NS)


def set_clients_working(are_working: bool) -> None:
    """While the clients work, a private copy would pass for the service's file, so using one stops the run.
    While they import the test, it is harmless: many applications create their tables when imported."""
    ctypes.c_int.in_dll(preloaded(), "sim_is_client").value = are_working


def begin(order: Order) -> None:
    """Sets up the process after its fork."""
    disk.home, disk.kept, disk.isolation = order.home, order.kept, order.isolation
    disk.set_state(*order.disk)
    disk.reports_syncs = order.reports_syncs
    kernel.on(events.Disk, disk.set_state)
    os.fsync = os.fdatasync = disk.sync  # type: ignore[assignment]
    os.sync = lambda: disk.sync_in_c(None, True)
    library = preloaded()
    reseed(order.seed)
    if order.argv != CLIENTS:  # their directory is the user's own
        home = os.fsencode(os.path.realpath(disk.home))
        (ctypes.c_char * PATH_MAX).in_dll(library, "sim_home").value = home
    kernel.c_wall = ctypes.c_longlong.in_dll(library, "sim_wall_ns")
    kernel.c_monotonic = ctypes.c_longlong.in_dll(library, "sim_monotonic_ns")
    scheduler.foreign = ForeignThreads(library)
    _call(library, "sim_on_sync", ctypes.CFUNCTYPE(None, ctypes.c_char_p, ctypes.c_int)(disk.sync_in_c))
    _call(library, "sim_on_lock", ctypes.CFUNCTYPE(None)(_before_lock))
    _call(library, "sim_on_copy", ctypes.CFUNCTYPE(None, ctypes.c_char_p)(disk.count_as_synced))
    _call(library, "sim_on_escape", ctypes.CFUNCTYPE(None, ctypes.c_int, ctypes.c_char_p)(refuse_escape))
    _call(library, "sim_on_socket", c_sockets.entry)
    _call(
        library,
        "sim_on_sleep",
        ctypes.CFUNCTYPE(None, ctypes.c_longlong)(lambda ns: scheduler.sleep(ns / 1e9)),
    )
    if library.sim_isolate(os.fsencode(order.isolation)):
        refuse("has too many shared paths", "so name the directories that contain them instead")


def reseed(seed: int) -> None:
    """Seeds the randomness of libraries in C."""
    ctypes.c_ulonglong.in_dll(preloaded(), "sim_seed").value = seed | 1


def _call(library: Any, pointer: str, function: Any) -> None:
    """Lets a pointer of `preload.c` call a function."""
    _callbacks.append(function)
    ctypes.c_void_p.in_dll(library, pointer).value = ctypes.cast(function, ctypes.c_void_p).value


@cache
def preloaded() -> Any:
    """The C libraries of this process, including the preloaded ones."""
    return ctypes.CDLL(None)


def why_not_preloaded() -> str:
    """Empty if the libraries are there. The loader ignores one that it cannot load, and tells why only if it
    is asked for that library."""
    if hasattr(preloaded(), "sim_on_sync") and hasattr(preloaded(), "sim_isolate"):
        return ""
    try:
        for path in os.environ.get("LD_PRELOAD", "").split():
            ctypes.CDLL(path)
    except OSError as error:
        return str(error)
    return "the interpreter ignores LD_PRELOAD"
