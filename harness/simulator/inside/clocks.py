"""The clocks of a simulated process: the module `time`."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.scheduler import scheduler

READINGS_MAX = 1_000
"""Readings of the clock without a wait. Then the thread loses the processor for `SLICE_S`, so that a program
that waits for the clock in a loop comes to an end."""
SLICE_S = 0.02


def install() -> None:
    clocks = {
        "time": _time_ns,
        "monotonic": _monotonic_ns,
        "perf_counter": _monotonic_ns,
        "process_time": _monotonic_ns,
        "thread_time": _monotonic_ns,
    }
    functions: dict[str, Callable[..., Any]] = {f"{name}_ns": clock for name, clock in clocks.items()}
    functions |= {name: _in_seconds(clock) for name, clock in clocks.items()}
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


def _monotonic_ns() -> int:
    kernel.readings += 1
    if kernel.readings > READINGS_MAX and kernel.link is not None:
        scheduler.sleep(SLICE_S)
    return kernel.now


def _time_ns() -> int:
    return _monotonic_ns() + kernel.wall_offset


def _in_seconds(clock: Callable[[], int]) -> Callable[[], float]:
    return lambda: clock() / 1e9


def _at_present(real: Callable[[Any], Any]) -> Callable[..., Any]:
    return lambda seconds=None: real(time.time() if seconds is None else seconds)


def _with_present(real: Callable[..., str]) -> Callable[..., str]:
    """`strftime(format)` and `asctime()` take the present time by default."""
    given = 1 if real.__name__ == "strftime" else 0
    return lambda *values: real(*values, *(() if len(values) > given else (time.localtime(),)))


def _clock_gettime_ns(clock: int) -> int:
    return _time_ns() if clock == getattr(time, "CLOCK_REALTIME", 0) else _monotonic_ns()


def sleep(seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    if seconds == 0:
        scheduler.give_way()
        kernel.turn()
    else:
        scheduler.sleep(seconds)
