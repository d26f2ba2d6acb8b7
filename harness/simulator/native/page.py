"""The memory that the harness shares with a server. `library/shared.h` has the same layout, and explains
it."""

from __future__ import annotations

import ctypes
from enum import IntEnum
from typing import Final

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

NEVER: Final = (1 << 63) - 1
FIRST_TICKET: Final = -(1 << 62)
FILES: Final = 1
THREADS_MAX: Final = 512
PIDS_MAX: Final = 16_384
PATH_MAX: Final = 4_096
PAGE_FILE: Final = 250
FIRST_PID: Final = 5_000_000
"""Real process ids end at 4,194,304."""
PIDS_APART: Final = 1_000

Number = ctypes.c_int64
Semaphore = Number * 8


class ThreadRequest(IntEnum):
    """Why a thread has handed the turn to the harness."""

    PARK = 0
    EXIT = 1
    LISTEN = 2
    OPTION = 3
    SYNC = 4
    SYNCED = 5
    REFUSE = 6
    ESCAPE = 7
    COPIED = 8
    EXEC = 9


def _numbers(names: str) -> list[tuple[str, type[Number]]]:
    return [(name, Number) for name in names.split()]


class Thread(ctypes.Structure):
    _fields_ = [("turn", Semaphore), *_numbers("pid tid key interval")]


class Page(ctypes.Structure):
    _fields_ = [
        ("harness", Semaphore),
        *_numbers("harness_pid now wall_offset boot seed is_child disk_is_full writes"),
        *_numbers("current used tickets has_begun first_pid forks helpers request"),
        ("values", Number * 3),
        ("due", Number * THREADS_MAX),
        ("alarms", Number * THREADS_MAX),
        ("pids", Number * PIDS_MAX),
        ("threads", Thread * THREADS_MAX),
        ("text", ctypes.c_char * PATH_MAX),
        ("folder", ctypes.c_char * PATH_MAX),
    ]
