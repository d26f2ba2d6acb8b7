"""`select.epoll`, `select.poll` and `select.select` of a simulated process, for sockets and real pipes."""

from __future__ import annotations

import select
from collections.abc import Iterable
from math import ceil
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.priority import HALF, priorities, priority_of
from stormcellar.harness.simulator.inside.scheduler import Strand, scheduler

IN, OUT, ERR, HUP, ONE_SHOT = 0x1, 0x4, 0x8, 0x10, 1 << 30
FIRST_FD = 1 << 20
"""Simulated descriptors begin here, where there are no real ones."""

open_files: dict[int, Pollable] = {}
"""The simulated descriptors."""
_real_poll = getattr(select, "poll", None)


class Pollable:
    """The open file of a simulated descriptor."""

    _next_fd = FIRST_FD

    def __init__(self) -> None:
        self.fd = Pollable._next_fd
        Pollable._next_fd += 1
        open_files[self.fd] = self
        self.pollers: dict[Poller, None] = {}
        self._waiting: list[Strand] = []

    def mask(self) -> int:
        """The events that hold now."""
        return 0

    def changed(self) -> None:
        """Wakes the threads that wait for it."""
        for poller in self.pollers:
            poller.notice(self.fd)
        while self._waiting:
            scheduler.wake(self._waiting.pop())

    def wait(self, until: int | None) -> None:
        """Lets the present thread wait for a change, or until a time. It may return earlier."""
        self._waiting.append(scheduler.current)
        scheduler.wait(until)

    def forget(self) -> None:
        """Closes it."""
        open_files.pop(self.fd, None)
        for poller in list(self.pollers):
            poller.drop(self.fd)
        self.changed()


class Poller:
    """As `select.epoll`. Of several ready connections, the ones with the highest priority come first, and the
    others wait while the program has something else to do."""

    def __init__(self, sizehint: int = -1, flags: int = 0) -> None:
        self.closed = False
        self._wanted: dict[int, int] = {}
        self._candidates: dict[int, None] = {}
        """Descriptors that may be ready."""
        self._real = _real_poll() if _real_poll else None
        self._real_fds: set[int] = set()
        self._waiting: list[Strand] = []

    def register(self, fd: Any, eventmask: int = IN | OUT | 0x2) -> None:
        fd = _number(fd)
        if fd in self._wanted:
            raise FileExistsError(17, "File exists")
        self._want(fd, eventmask)

    def modify(self, fd: Any, eventmask: int) -> None:
        fd = _number(fd)
        if fd not in self._wanted:
            raise FileNotFoundError(2, "No such file or directory")
        self._want(fd, eventmask)

    def unregister(self, fd: Any) -> None:
        fd = _number(fd)
        if fd not in self._wanted:
            raise FileNotFoundError(2, "No such file or directory")
        if fd in open_files:
            open_files[fd].pollers.pop(self, None)
        self.drop(fd)

    def _want(self, fd: int, mask: int) -> None:
        if fd >= FIRST_FD:
            if fd not in open_files:
                raise OSError(9, "Bad file descriptor")
            open_files[fd].pollers[self] = None
        elif self._real is not None:
            self._real.register(fd, mask & (IN | OUT))
            self._real_fds.add(fd)
        self._wanted[fd] = mask
        self._candidates[fd] = None

    def drop(self, fd: int) -> None:
        self._wanted.pop(fd, None)
        self._candidates.pop(fd, None)
        if fd in self._real_fds and self._real is not None:
            self._real_fds.discard(fd)
            self._real.unregister(fd)

    def notice(self, fd: int) -> None:
        self._candidates[fd] = None
        while self._waiting:
            scheduler.wake(self._waiting.pop())

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        forever = timeout is None or timeout < 0
        until = None if timeout is None or forever else kernel.now + ceil(timeout * 1e9)
        if until == kernel.now:
            scheduler.give_way()
            kernel.turn()
            return self._ready(is_busy=True)
        while True:
            found = self._ready()
            if found or (until is not None and kernel.now >= until):
                return found
            self._waiting.append(scheduler.current)
            scheduler.wait(until)

    def _ready(self, is_busy: bool = False) -> list[tuple[int, int]]:
        found: list[tuple[int, int]] = []
        for fd in list(self._candidates):
            wanted = self._wanted.get(fd, 0)
            mask = open_files[fd].mask() & (wanted | ERR | HUP) if fd in open_files and wanted else 0
            if mask:
                found.append((fd, mask))
            else:
                del self._candidates[fd]
        if self._real_fds and self._real is not None:
            found += [(fd, mask) for fd, mask in self._real.poll(0) if self._wanted.get(fd)]
        if len(found) > 1 or (found and is_busy):
            found = _by_priority(found, is_busy)
        for fd, _ in found:
            if self._wanted[fd] & ONE_SHOT:
                self._wanted[fd] = 0
        return found

    def close(self) -> None:
        self.closed = True
        for fd in list(self._wanted):
            self.unregister(fd)

    def fileno(self) -> int:
        return -1 if self.closed else FIRST_FD - 1

    def __enter__(self) -> Poller:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class Poll(Poller):
    """As `select.poll`, with the timeout in milliseconds."""

    def register(self, fd: Any, eventmask: int = IN | OUT | 0x2) -> None:
        self._want(_number(fd), eventmask)

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        return super().poll(None if timeout is None or timeout < 0 else timeout / 1000)


def poll_once(
    reads: Iterable[Any], writes: Iterable[Any], errors: Iterable[Any], timeout: float | None = None
) -> tuple[list[Any], list[Any], list[Any]]:
    """As `select.select`."""
    reads, writes = list(reads), list(writes)
    wanted: dict[int, int] = {}
    for mask, files in ((IN, reads), (OUT, writes)):
        for file in files:
            wanted[_number(file)] = wanted.get(_number(file), 0) | mask
    poller = Poller()
    try:
        for fd, mask in wanted.items():
            poller.register(fd, mask)
        ready = dict(poller.poll(timeout))
    finally:
        poller.close()
    return (
        [file for file in reads if ready.get(_number(file), 0) & (IN | ERR | HUP)],
        [file for file in writes if ready.get(_number(file), 0) & (OUT | ERR)],
        [],
    )


def install() -> None:
    """Systems without `select.epoll` get it, too."""
    select.epoll = Poller  # type: ignore[assignment, misc]
    select.poll = Poll  # type: ignore[assignment, misc]
    select.select = poll_once
    for name, mask in {"EPOLLIN": IN, "EPOLLOUT": OUT, "EPOLLERR": ERR, "EPOLLHUP": HUP}.items():
        setattr(select, name, mask)
    for name in ("kqueue", "devpoll"):
        if hasattr(select, name):
            delattr(select, name)


def _number(file: Any) -> int:
    return file if isinstance(file, int) else file.fileno()


def _by_priority(found: list[tuple[int, int]], is_busy: bool) -> list[tuple[int, int]]:
    """The highest priority first. While the program `is_busy`, those in the lower half have to wait."""
    ranked = sorted([(-priority_of(fd, kernel.now), fd, mask) for fd, mask in found])
    return [(fd, mask) for rank, fd, mask in ranked if not (is_busy and priorities.seed and -rank < HALF)]
