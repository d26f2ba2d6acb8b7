"""`select.epoll`, `select.poll` and `select.select` of a simulated process, for sockets and real pipes."""

from __future__ import annotations

import errno
import operator
import os
import select
import stat
from collections.abc import Callable, Iterable
from math import ceil
from typing import Any

from stormcellar.harness.simulator.inside.kernel import error, kernel
from stormcellar.harness.simulator.inside.priority import HALF, priorities, priority_of
from stormcellar.harness.simulator.inside.scheduler import Strand, scheduler

IN, PRIORITY, OUT, ERR, HUP, INVALID, READ_HUP = 0x1, 0x2, 0x4, 0x8, 0x10, 0x20, 0x2000
ONE_SHOT, EDGE = 1 << 30, 1 << 31
FIRST_FD = 1 << 20
"""Simulated descriptors begin here, where there are no real ones."""
STANDARD = (0, 1, 2)

open_files: dict[int, Pollable] = {}
"""The simulated descriptors."""
_real_poll = getattr(select, "poll", None)
awaits_real_program: Callable[[], bool] = bool
"""Whether the present thread is talking to a program outside of the simulation (`boundary.is_asking`)."""


class Pollable:
    """The open file of a simulated descriptor."""

    next_fd = FIRST_FD

    def __init__(self) -> None:
        self.fd = Pollable.next_fd
        Pollable.next_fd += 1
        open_files[self.fd] = self
        self.is_inheritable = False
        self.pollers: dict[tuple[Watch, int], None] = {}
        """The watches that wait for this file, each with the descriptor by which it knows the file."""
        self._waiting: list[Strand] = []

    def mask(self) -> int:
        """Returns the poll events for which the file is ready now."""
        return 0

    @property
    def is_watched(self) -> bool:
        """Whether a thread may be waiting for this file."""
        return bool(self.pollers or self._waiting)

    @property
    def aliases(self) -> list[int]:
        """The standard descriptors that stand for this file, beside `fd` (`redirection.py`)."""
        return [fd for fd in STANDARD if fd != self.fd and open_files.get(fd) is self]

    def changed(self) -> None:
        """Wakes the threads that wait for this file."""
        for poller, fd in self.pollers:
            poller.notice(fd)
        while self._waiting:
            scheduler.wake(self._waiting.pop())

    def wait(self, until: int | None) -> None:
        """Lets the present thread wait for a change, or until a time. It may return earlier."""
        self._waiting.append(scheduler.current)
        scheduler.wait(until)

    def forget(self) -> None:
        """Closes the file."""
        for poller, fd in list(self.pollers):
            poller.drop(fd)
        for fd in (self.fd, *self.aliases):
            if open_files.get(fd) is self:
                del open_files[fd]
        self.changed()


class Watch:
    """Descriptors that a thread can wait for. Of several ready ones, the highest priority comes first."""

    def __init__(self) -> None:
        self._wanted: dict[int, int] = {}
        self._candidates: dict[int, None] = {}
        """Descriptors that may be ready."""
        self._real: Any = None
        """A real `select.poll` for real descriptors."""
        self._waiting: list[Strand] = []

    def want(self, fd: int, mask: int) -> None:
        if fd in open_files:
            open_files[fd].pollers[self, fd] = None
            self.notice(fd)
        elif _real_poll is not None:
            self._real = self._real or _real_poll()
            self._real.register(fd, mask & (IN | OUT))
        self._wanted[fd] = mask

    def drop(self, fd: int) -> None:
        del self._wanted[fd]
        self._candidates.pop(fd, None)
        if fd in open_files and (self, fd) in open_files[fd].pollers:
            del open_files[fd].pollers[self, fd]
        elif fd < FIRST_FD:
            self._real.unregister(fd)

    def drop_all(self) -> None:
        for fd in list(self._wanted):
            self.drop(fd)

    def notice(self, fd: int) -> None:
        self._candidates[fd] = None
        while self._waiting:
            scheduler.wake(self._waiting.pop())

    def ready(self, timeout: float | None) -> list[tuple[int, int]]:
        """Waits until some descriptors are ready, and returns them with their events."""
        until = None if timeout is None or timeout < 0 else kernel.now + ceil(timeout * 1e9)
        if until == kernel.now:
            scheduler.iterate()
            return self.ready_now()
        if self._real is not None and awaits_real_program():
            self._real.poll()  # no event would announce its output, so time stands still until there is some
        while not (found := self.ready_now()) and (until is None or kernel.now < until):
            self._waiting.append(scheduler.current)
            if self._real is not None:
                _with_real[self] = None
            try:
                scheduler.wait(until)
            finally:
                _with_real.pop(self, None)
        return found

    def look_at_real(self) -> None:
        if self._real.poll(0):
            while self._waiting:
                scheduler.wake(self._waiting.pop())

    def ready_now(self) -> list[tuple[int, int]]:
        found: list[tuple[int, int]] = []
        for fd in list(self._candidates):
            wanted = self._wanted[fd]
            if mask := wanted and open_files[fd].mask() & (wanted | ERR | HUP):
                found.append((fd, mask))
            else:
                del self._candidates[fd]
        if self._real is not None:
            found += [(fd, mask) for fd, mask in self._real.poll(0) if self._wanted[fd]]
        if len(found) > 1:
            found.sort(key=lambda pair: (-priority_of(pair[0], kernel.now), pair[0]))
        return found


_with_real: dict[Watch, None] = {}
"""The watches that are waiting, and have real descriptors."""


def look_at_real_descriptors() -> None:
    """Wakes those for whom a thread of a library in C has written to a real descriptor."""
    for watch in _with_real:
        watch.look_at_real()


class Poller(Watch):
    """Replaces `select.epoll`. While an event loop has other work, and so polls without a timeout, it does
    not hear of the data of connections with a low priority. On a real network they could have come later."""

    def __init__(self, sizehint: int = -1, flags: int = 0) -> None:
        super().__init__()
        if operator.index(sizehint) <= 0 and sizehint != -1:
            raise ValueError("negative sizehint")
        if flags not in (0, os.O_CLOEXEC):
            raise OSError("invalid flags")
        self.closed = False

    def register(self, fd: Any, eventmask: int = IN | PRIORITY | OUT) -> None:
        fd = self._checked(fd)
        if fd in self._wanted:
            raise error(errno.EEXIST)
        if fd not in open_files and stat.S_ISREG(os.fstat(fd).st_mode):
            raise error(errno.EPERM)
        self.want(fd, eventmask | HUP)

    def modify(self, fd: Any, eventmask: int) -> None:
        self.want(self._registered(fd), eventmask | HUP)

    def unregister(self, fd: Any) -> None:
        self.drop(self._registered(fd))

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        self.fileno()
        if maxevents < 1 and maxevents != -1:
            raise ValueError(f"maxevents must be greater than 0, got {maxevents}")
        found = self.ready(timeout)
        if timeout == 0 and priorities.seed:
            found = [(fd, mask) for fd, mask in found if mask & OUT or priority_of(fd, kernel.now) >= HALF]
        if maxevents > 0:
            del found[maxevents:]
        for fd, _ in found:
            if self._wanted[fd] & EDGE:
                self._candidates.pop(fd, None)
            if self._wanted[fd] & ONE_SHOT:
                self._wanted[fd] = 0
        return found

    def _checked(self, file: Any) -> int:
        self.fileno()
        fd = _number(file)
        if fd >= FIRST_FD and fd not in open_files:
            raise error(errno.EBADF)
        return fd

    def _registered(self, file: Any) -> int:
        if (fd := self._checked(file)) not in self._wanted:
            raise error(errno.ENOENT)
        return fd

    def close(self) -> None:
        self.closed = True
        self.drop_all()

    def fileno(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed epoll object")
        return FIRST_FD - 1

    def __enter__(self) -> Poller:
        self.fileno()
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class Poll:
    """Replaces `select.poll`. Nobody closes such an object, so its sockets know of it only while it waits."""

    def __init__(self) -> None:
        self._wanted: dict[int, int] = {}

    def register(self, fd: Any, eventmask: int = IN | PRIORITY | OUT) -> None:
        self._wanted[_number(fd)] = eventmask

    def modify(self, fd: Any, eventmask: int) -> None:
        if _number(fd) not in self._wanted:
            raise error(errno.ENOENT)
        self.register(fd, eventmask)

    def unregister(self, fd: Any) -> None:
        del self._wanted[_number(fd)]

    def poll(self, timeout: float | None = None) -> list[tuple[int, int]]:
        """The timeout is in milliseconds."""
        closed = [(fd, INVALID) for fd in self._wanted if fd >= FIRST_FD and fd not in open_files]
        watch = self._watch()
        try:
            return closed + watch.ready(0 if closed else None if timeout is None else timeout / 1000)
        finally:
            watch.drop_all()

    def ready_now(self) -> list[tuple[int, int]]:
        """Like `poll(0)`, but no other thread runs meanwhile."""
        watch = self._watch()
        try:
            return watch.ready_now()
        finally:
            watch.drop_all()

    def _watch(self) -> Watch:
        watch = Watch()
        for fd, mask in self._wanted.items():
            if fd < FIRST_FD or fd in open_files:
                watch.want(fd, mask | HUP)
        return watch


def poll_once(
    reads: Iterable[Any], writes: Iterable[Any], errors: Iterable[Any], timeout: float | None = None
) -> tuple[list[Any], list[Any], list[Any]]:
    """Replaces `select.select`."""
    if timeout is not None and timeout < 0:
        raise ValueError("timeout must be non-negative")
    reads, writes = list(reads), list(writes)
    wanted: dict[int, int] = {}
    for mask, files in ((IN, reads), (OUT, writes)):
        for file in files:
            wanted[_number(file)] = wanted.get(_number(file), 0) | mask
    poll = Poll()
    for fd, mask in wanted.items():
        poll.register(fd, mask)
    ready = dict(poll.poll(None if timeout is None else timeout * 1000))
    if INVALID in ready.values():
        raise error(errno.EBADF)
    return (
        [file for file in reads if ready.get(_number(file), 0) & (IN | ERR | HUP)],
        [file for file in writes if ready.get(_number(file), 0) & (OUT | ERR)],
        [],
    )


def install() -> None:
    """Installs the replacements, and adds `select.epoll` on systems that lack it."""
    select.epoll = Poller  # type: ignore[assignment, misc]
    select.poll = Poll  # type: ignore[assignment, misc]
    select.select = staticmethod(poll_once)  # `selectors` stores it in a class
    for name, mask in {"EPOLLIN": IN, "EPOLLOUT": OUT, "EPOLLERR": ERR, "EPOLLHUP": HUP}.items():
        setattr(select, name, mask)
    for name in ("kqueue", "devpoll"):
        if hasattr(select, name):
            delattr(select, name)


def _number(file: Any) -> int:
    if not isinstance(file, int) and not hasattr(file, "fileno"):
        raise TypeError("argument must be an int, or have a fileno() method.")
    fd: int = file if isinstance(file, int) else file.fileno()
    if fd < 0:
        raise ValueError(f"file descriptor cannot be a negative integer ({fd})")
    return fd
