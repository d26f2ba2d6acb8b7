"""The threads that libraries in C or Rust start, such as those of tokio or OpenBLAS.

They cannot take turns, because a thread of Python may spin or block in C until one of them has finished. But
computing takes no time, so before time passes the process waits until all of them are asleep. What they have
handed to Python by then, for example with `call_soon_threadsafe`, happens at the same simulated time. Their
own timers remain real, and they run beside Python's threads, so the report names their library.
"""

from __future__ import annotations

import ctypes
import os
from _thread import get_ident
from collections.abc import Callable
from itertools import count, takewhile
from typing import Any

from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.simulator.inside import boundary, polling
from stormcellar.harness.simulator.inside.scheduler import scheduler

HARMLESS = ("libcurl", "openblas")
"""Libraries whose threads only do one piece of work at a time for a caller who waits for it."""


class ForeignThreads:
    """`library` has the functions of `foreign_threads.c`."""

    def __init__(self, library: Any) -> None:
        self._library = library
        library.sim_foreign_library.restype = library.sim_own_library.restype = ctypes.c_char_p
        boundary.library_of_thread = lambda: _name(os.fsdecode(library.sim_own_library()))
        self.count = ctypes.c_int.in_dll(library, "sim_foreign_threads")
        self._noted: set[str] = set()
        self._waiter: int | None = None
        """The thread that waits on behalf of the whole process."""

    def pass_time(self, really_pass: Callable[[], None]) -> None:
        """Lets the threads finish their work, and then time pass, unless that work has woken somebody."""
        before, self._waiter = self._libraries(), get_ident()
        try:
            has_run = self._library.sim_await_foreign_threads()
            self._note(before if scheduler.has_ready else self._libraries())
            if has_run:
                polling.look_at_real_descriptors()
            if not scheduler.has_ready:
                really_pass()
        finally:
            self._waiter = None

    def check_alone(self) -> None:
        """Called before a thread waits. A foreign thread may do that only in the place of a thread of Python
        that is waiting for it in C, because the scheduler knows one running thread."""
        if self._waiter not in (None, get_ident()):
            boundary.stop(
                f"a thread that {' or '.join(sorted(self._libraries()))} has started waits in Python or for "
                f"a socket while other threads run, {boundary.UNCONTROLLED}"
            )

    def _libraries(self) -> set[str]:
        found = takewhile(lambda path: path is not None, map(self._library.sim_foreign_library, count()))
        return {_name(os.fsdecode(path)) for path in found if path}

    def _note(self, libraries: set[str]) -> None:
        for name in libraries - self._noted:
            self._noted.add(name)
            if not any(part in name for part in HARMLESS):
                note = (
                    f"{name} has started threads of its own, which run outside of simulated time, so a seed "
                    f"may not repeat, and a timeout or a hang may be no fault of the service; {WAY_OUT}"
                )
                self._library.sim_report(os.fsencode(note))


def _name(path: str) -> str:
    """A file of an installed package is named with that package, because many are called `_core`."""
    _, is_installed, rest = path.rpartition("-packages/")
    return os.path.normpath(rest) if is_installed else os.path.basename(path)
