"""Collects the cyclic garbage of a simulated process at moments that the seed alone decides.

Python collects after a certain number of allocations. That number differs between two runs with one seed, for
example when a directory has changed and an import lists it again. A finalizer that closes a connection would
then run at another moment, and change the history. So the collector counts the waits of threads instead.

A program that calls `gc.set_threshold` may undo this, and then no longer repeats.
"""

from __future__ import annotations

import gc
from typing import Final

WAITS: Final = (10, 100, 5_000)
"""The number of waits after which each generation is collected, beginning with the youngest."""
OBJECTS_MAX: Final = 2_000_000
"""Python's own rule still applies after this many new objects, so that a long computation frees its
memory."""

_waits = 0


def begin() -> None:
    gc.set_threshold(OBJECTS_MAX)


def count_wait() -> None:
    """Called by a thread that has just waited, which is a moment at which finalizers may wait, too."""
    global _waits
    _waits += 1
    if _waits % WAITS[0] == 0 and gc.isenabled():
        gc.collect(sum(_waits % every == 0 for every in WAITS[1:]))
