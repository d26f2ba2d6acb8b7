"""The randomness of a simulated process, all of which comes from one seed."""

from __future__ import annotations

import os
import random
import sys
from types import FrameType, ModuleType
from weakref import ref

from stormcellar.harness.statements.drivers.imports import after_import

TEMPORARY_NAMES_MAX = 238_328
"""`TMP_MAX` of the GNU C library."""

source = random.Random(0)
_real_seed = random.Random.seed
_seed_of_process = 0
_counts: dict[str, int] = {}
_made_early: list[tuple[ref[random.Random], str]] = []
"""Generators of modules that were imported for all processes, with their names in `_seed`."""


def install() -> None:
    """Replaces the sources of randomness. Call it before `uuid`, `secrets` and the like are imported."""
    os.urandom = random._urandom = source.randbytes  # type: ignore[attr-defined]
    random.Random.seed = _seed  # type: ignore[method-assign]
    random.seed = random._inst.seed
    if hasattr(os, "getrandom"):
        os.getrandom = lambda size, flags=0: source.randbytes(size)
    import uuid

    uuid._generate_time_safe = uuid._UuidCreate = None  # type: ignore[attr-defined]  # they are in C
    uuid._node = 0x02FC00000001  # type: ignore[attr-defined]
    after_import("tempfile", _skip_taken_names)


def _skip_taken_names(tempfile: ModuleType) -> None:
    """Lets `tempfile` try as many names as it did in older versions of Python.

    A recent Python gives up after 20 names, because real random names hardly ever collide. But all runs of a
    seed get the same names, and a process that is killed leaves its files in the real temporary directory."""
    tempfile.TMP_MAX = TEMPORARY_NAMES_MAX  # type: ignore[attr-defined]


def reseed(seed: int) -> None:
    """Gives the process a source of its own. Generators that exist keep their state, as they do in a fork."""
    global _seed_of_process
    _seed_of_process = seed
    _counts.clear()
    _real_seed(source, seed)


def begin(seed: int) -> None:
    reseed(seed)
    for generator, name in _made_early:
        if (made := generator()) is not None:
            _real_seed(made, f"{seed}/{name}")
    random.seed()


def _seed(
    self: random.Random, a: int | float | str | bytes | bytearray | None = None, version: int = 2
) -> None:
    """Without a value: one that depends on the module that asks, and on how often it has done so. So it is
    the same in all versions of Python, whose own modules differ."""
    if a is None:
        frame: FrameType | None = sys._getframe(1)
        while frame is not None and frame.f_globals.get("__name__") == "random":
            frame = frame.f_back
        module = "" if frame is None else frame.f_globals.get("__name__", "")
        _counts[module] = _counts.get(module, 0) + 1
        name = f"{module}/{_counts[module]}"
        if not _seed_of_process:
            _made_early.append((ref(self), name))
        a = f"{_seed_of_process}/{name}"
    _real_seed(self, a, version)
