"""The locks of `threading` and `_thread`, which let other threads of a simulated process run."""

from __future__ import annotations

import _thread
import functools
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.scheduler import Strand, scheduler


class Lock:
    __slots__ = ("__weakref__", "_is_held", "_waiting")

    def __init__(self) -> None:
        self._is_held = False
        self._waiting: list[Strand] = []

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if timeout != -1:
            _check_timeout(blocking, timeout)
        if not self._is_held:
            self._is_held = True
            return True
        if not blocking:
            return False
        until = None if timeout < 0 else kernel.now + int(timeout * 1e9)
        me = scheduler.current
        self._waiting.append(me)
        try:
            while self._is_held:
                if until is not None and kernel.now >= until:
                    return False
                scheduler.wait(until)
            self._is_held = True
            return True
        finally:
            self._waiting.remove(me)

    def release(self) -> None:
        if not self._is_held:
            raise RuntimeError("release unlocked lock")
        self._is_held = False
        for strand in self._waiting:
            if not strand.is_gone:
                scheduler.wake(strand)
                break

    def locked(self) -> bool:
        return self._is_held

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *error: object) -> None:
        self.release()

    def _at_fork_reinit(self) -> None:
        self._is_held = False
        self._waiting = []

    acquire_lock, release_lock, locked_lock = acquire, release, locked


class RLock:
    __slots__ = ("__weakref__", "_count", "_lock", "_owner")

    def __init__(self) -> None:
        self._lock = Lock()
        self._owner: Strand | None = None
        self._count = 0

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        me = scheduler.current
        if self._owner is me:
            self._count += 1
            return True
        if not self._lock.acquire(blocking, timeout):
            return False
        self._owner, self._count = me, 1
        return True

    def release(self) -> None:
        if self._owner is not scheduler.current:
            raise RuntimeError("cannot release un-acquired lock")
        self._count -= 1
        if not self._count:
            self._owner = None
            self._lock.release()

    def locked(self) -> bool:
        return self._count > 0

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *error: object) -> None:
        self.release()

    def _at_fork_reinit(self) -> None:
        self._owner, self._count = None, 0
        self._lock._at_fork_reinit()

    # Used by `threading.Condition`

    def _is_owned(self) -> bool:
        return self._owner is scheduler.current

    def _recursion_count(self) -> int:
        return self._count if self._is_owned() else 0

    def _release_save(self) -> tuple[int, Any]:
        saved = self._count, self._owner
        self._owner, self._count = None, 0
        self._lock.release()
        return saved

    def _acquire_restore(self, saved: tuple[int, Any]) -> None:
        self._lock.acquire()
        self._count, self._owner = saved


def _check_timeout(blocking: bool, timeout: float) -> None:
    if not blocking:
        raise ValueError("can't specify a timeout for a non-blocking call")
    if timeout < 0:
        raise ValueError("timeout value must be a non-negative number")
    if timeout > _thread.TIMEOUT_MAX:
        raise OverflowError("timeout value is too large")


def install() -> None:
    Lock.__module__ = RLock.__module__ = "_thread"  # which trio checks
    Lock.__qualname__ = "LockType"  # by which `pickle` finds it, for example for `multiprocessing.Manager`
    for name in ("allocate_lock", "allocate", "LockType", "lock"):
        if hasattr(_thread, name):
            setattr(_thread, name, Lock)
    _thread.RLock = RLock  # type: ignore[misc, assignment]
    vars(functools)["RLock"] = RLock  # it is imported already; `cached_property` locks in Python 3.11
