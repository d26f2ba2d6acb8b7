"""The relatives of a simulated process: its id, parent and group, and waiting for its children."""

from __future__ import annotations

import errno
import os
import resource
import signal
from collections.abc import Callable
from typing import Any

from stormcellar.harness.simulator.inside import signals
from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.kernel import error, kernel
from stormcellar.harness.simulator.inside.scheduler import Strand, scheduler
from stormcellar.harness.simulator.protocol import actions, events

INIT = 1
"""The parent of a node's programs, and of orphans."""

real_waitpid = os.waitpid
real_children: set[int] = set()
"""The programs that the standard library has started to ask about this machine."""
_parent = INIT
_children: dict[int, int | None] = {}
"""The exit status by id, which is negative for a signal and None while the child runs."""
_waiting: list[Strand] = []
exit_hooks: list[Callable[[], None]] = []
"""Called whenever a child has exited."""


def begin(parent: int, children: dict[int, int | None] | None = None) -> None:
    global _parent, _children
    _parent, _children = parent, children or {}


def relatives() -> tuple[int, dict[int, int | None]]:
    """The arguments of `begin` for the program that replaces this one."""
    return _parent, _children


def add(pid: int) -> None:
    _children[pid] = None


def exited() -> list[int]:
    """The children that nobody has waited for yet."""
    return [pid for pid, status in _children.items() if status is not None]


def _has_ended(pid: int, status: int) -> None:
    _children[pid] = status
    if signals.handler_of(signal.SIGCHLD) == signal.SIG_IGN:
        _reap(pid)
    while _waiting:
        scheduler.wake(_waiting.pop())
    for hook in exit_hooks:
        hook()
    signals.arrived(signal.SIGCHLD)


def _reap(pid: int) -> None:
    del _children[pid]
    kernel.act(actions.Reap, pid)


def _wait(which: int, options: int) -> tuple[int, int]:
    """Returns the id and the exit status of a child, or zeros. `which` is the `pid` of waitpid(2)."""
    while True:
        meant = [pid for pid in list(_children) if which in (pid, -1) or _is_in_group(pid, which)]
        if not meant:
            raise error(errno.ECHILD)
        for pid in meant:
            if (status := _children.get(pid)) is not None:
                if not options & os.WNOWAIT:
                    _reap(pid)
                return pid, status
        if options & os.WNOHANG:
            kernel.turn()
            scheduler.give_way()
            return 0, 0
        _waiting.append(scheduler.current)
        scheduler.wait()


def _is_in_group(pid: int, which: int) -> bool:
    return which <= 0 and _group_of(pid) == (-which or _group_of(0))


def _group_of(pid: int) -> int:
    group: int = kernel.call(actions.GetGroup, pid)
    return group


def waitpid(pid: int, options: int, /) -> tuple[int, int]:
    if pid in real_children:
        found = real_waitpid(pid, options)
        real_children.discard(found[0])  # a simulated child may get the same id later
        return found
    pid, status = _wait(pid, options)
    return pid, -status if status < 0 else status << 8


def _wait4(pid: int, options: int) -> tuple[int, int, Any]:
    """Computing takes no time, so the child has used no resources."""
    return *waitpid(pid, options), resource.struct_rusage((0.0, 0.0, *[0] * 14))


def _waitid(kind: int, number: int, options: int, /) -> Any:
    if kind not in (os.P_ALL, os.P_PID, os.P_PGID) or not options & os.WEXITED:
        refuse("waits for something else than the exit of a child")
    pid, status = _wait(-1 if kind == os.P_ALL else number if kind == os.P_PID else -number, options)
    how = os.CLD_KILLED if status < 0 else os.CLD_EXITED
    return os.waitid_result((pid, os.getuid(), signal.SIGCHLD.value, abs(status), how)) if pid else None


def _is_orphaned() -> None:
    global _parent
    _parent = INIT


def install() -> None:
    functions: dict[str, Callable[..., Any]] = {
        "getpid": lambda: kernel.pid,
        "getppid": lambda: _parent,
        "waitpid": waitpid,
        "wait": lambda: waitpid(-1, 0),
        "wait3": lambda options: _wait4(-1, options),
        "wait4": _wait4,
        "waitid": _waitid,
        "getpgrp": lambda: _group_of(0),
        "setpgrp": lambda: kernel.call(actions.SetGroup, 0, 0),
        "getpgid": lambda pid: _group_of(int(pid)),
        "setpgid": lambda pid, group: kernel.call(actions.SetGroup, int(pid), int(group)),
        "getsid": lambda pid: kernel.call(actions.GetSession, int(pid)),
        "setsid": lambda: kernel.call(actions.NewSession),
    }
    for name, function in functions.items():
        setattr(os, name, staticmethod(function))  # `subprocess` stores some in a class
    if hasattr(os, "pidfd_open"):  # asyncio and trio then wait in a thread, as on an older kernel
        del os.pidfd_open
    kernel.on(events.ChildExited, _has_ended)
    kernel.on(events.Orphaned, _is_orphaned)
