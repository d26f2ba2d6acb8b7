"""Ends a simulated process in the middle of its work, as SIGKILL does on a real machine."""

from __future__ import annotations

import ctypes
import signal
import sys
from types import FrameType
from typing import Any

from stormcellar.harness.simulator.inside import preemption, signals
from stormcellar.harness.simulator.inside.files import preloaded
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.protocol import actions, events


class Countdown:
    """Ends the process before this number of lines of Python have run."""

    def __init__(self, lines: int) -> None:
        self._left = lines

    def trace(self, frame: FrameType, event: str, value: Any) -> Any:
        if event == "line" and not (kernel.has_relatives and _is_in_kernel(frame)):
            self._left -= 1
            if self._left <= 0:
                signals.die(signal.SIGKILL, actions.Killed)
        return self.trace

    def arm(self) -> None:
        """Starts counting in the current thread, including in functions that are already running."""
        frame: FrameType | None = sys._getframe()
        while frame is not None:
            frame.f_trace = self.trace
            frame = frame.f_back
        sys.settrace(self.trace)


def _is_in_kernel(frame: FrameType) -> bool:
    """A kill must not leave a call on a shared object half done, because other processes would see that."""
    return kernel.is_inside or frame.f_globals.get("__package__") == __package__


def disarm() -> None:
    """A child does not inherit the kill that its parent is about to get."""
    if scheduler.on_resume is not None:
        scheduler.trace, scheduler.on_resume = preemption.trace, None
        sys.settrace(None)
    ctypes.c_int.in_dll(preloaded(), "sim_calls_left").value = 0


def install() -> None:
    kernel.on(events.Doom, _begin)


def _begin(lines: int, calls: int) -> None:
    """The simulator's event: the process ends after some lines of Python, or some calls that change files."""
    if calls:
        ctypes.c_int.in_dll(preloaded(), "sim_calls_left").value = calls
    else:
        countdown = Countdown(lines)
        scheduler.trace, scheduler.on_resume = countdown.trace, countdown.arm
        countdown.arm()
