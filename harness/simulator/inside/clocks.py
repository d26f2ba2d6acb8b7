"""The clocks of a simulated process: the module `time`.

C code keeps the machine's monotonic clock, because it gives the kernel deadlines on it. libcurl is the
exception, because it only waits in `poll`.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.scheduler import scheduler

WALL_CLOCKS = (0, 5, 11)
"""CLOCK_REALTIME, CLOCK_REALTIME_COARSE and CLOCK_TAI."""
READINGS_MAX = 1_000
"""Readings of the clock without a wait. Then the thread loses the processor for `SLICE_S`, so that a program
that waits for the clock in a loop comes to an end."""
SLICE_S = 0.02
READING_NS = 250
"""The time that it takes to read a clock that programs use for stamps and ids, so that no two are equal.
`monotonic()` and `perf_counter()` take none: event loops read them in every turn, and a history must not
depend on how often a version of Python does that."""


def install() -> None:
    clocks = {
        "time": _time_ns,
        "monotonic": _monotonic_ns,
        "perf_counter": _monotonic_ns,
        "process_time": _now_ns,
        "thread_time": _now_ns,
    }
    functions: dict[str, Callable[..., Any]] = {f"{name}_ns": _slow(clock) for name, clock in clocks.items()}
    functions |= {name: _in_seconds(clock) for name, clock in clocks.items()}
    functions["time"] = _in_seconds(functions["time_ns"])
    functions |= {name: _at_present(getattr(time, name)) for name in ("localtime", "gmtime", "ctime")}
    functions |= {name: _with_present(getattr(time, name)) for name in ("strftime", "asctime")}
    functions |= {
        "clock_gettime_ns": _clock_gettime_ns,
        "clock_gettime": lambda clock: _clock_gettime_ns(clock) / 1e9,
        "sleep": sleep,
    }
    for name, function in functions.items():
        # As with a function in C, an attribute of a class does not become a method.
        setattr(time, name, staticmethod(function))


def _now_ns() -> int:
    kernel.readings += 1
    if kernel.readings > READINGS_MAX and kernel.link is not None:
        scheduler.sleep(SLICE_S)
    return kernel.now


def _time_ns() -> int:
    return _now_ns() + kernel.wall_offset


def _monotonic_ns() -> int:
    return _now_ns() - kernel.boot


def _slow(clock: Callable[[], int]) -> Callable[[], int]:
    def read() -> int:
        kernel.now += READING_NS
        return clock()

    return read


def _in_seconds(clock: Callable[[], int]) -> Callable[[], float]:
    return lambda: clock() / 1e9


def _at_present(real: Callable[[Any], Any]) -> Callable[..., Any]:
    return lambda seconds=None: real(time.time() if seconds is None else seconds)


def _with_present(real: Callable[..., str]) -> Callable[..., str]:
    """Supplies the simulated time to `strftime(format)` and `asctime()`, which default to the current
    time."""
    given = 1 if real.__name__ == "strftime" else 0
    return lambda *values: real(*values, *(() if len(values) > given else (time.localtime(),)))


def _clock_gettime_ns(clock: int) -> int:
    return time.time_ns() if clock in WALL_CLOCKS else time.monotonic_ns()


def sleep(seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    if seconds == 0:
        scheduler.give_way()
        kernel.turn()
    else:
        scheduler.sleep(seconds)
