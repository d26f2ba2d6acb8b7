"""`os.fork` of a simulated process: a real fork, whose child takes turns of its own.

The child forks once more and the process in between exits, so that the fork server becomes the real parent of
every simulated process. The simulator can then kill and reap all of them alike. Who is whose child in the
simulation is the business of `children.py`.
"""

from __future__ import annotations

import ctypes
import os
import random
import signal
from _socket import socket, socketpair
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from stormcellar.harness.simulator.inside import (
    children,
    files,
    killing,
    randomness,
    replicas,
    signals,
    sockets,
)
from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.kernel import kernel, real_exit
from stormcellar.harness.simulator.inside.link import Link
from stormcellar.harness.simulator.inside.priority import priorities
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.protocol import actions

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36
SIGACTION_BYTES = 256
"""Room for a `struct sigaction`. All zeros mean the default action."""

real_fork, real_getpid = os.fork, os.getpid
_libc = ctypes.PyDLL(None)


@dataclass(frozen=True, slots=True)
class Birth:
    """A fork in progress. `own` and `theirs` are the ends of the child's link to the simulator."""

    parent: int
    pid: int
    seed: int
    own: socket
    theirs: socket
    sigchld: ctypes.Array[ctypes.c_char]


_forkers: set[object] = set()
"""The threads that are in `fork`. Python also calls its hooks when the fork server forks."""
_birth: Birth | None = None


def adopt_orphans() -> None:
    """Makes the fork server the parent of all its descendants whose own parent has exited."""
    _libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def die_with_server() -> None:
    """A waiting process notices the end of the simulator by itself, but one that computes does not."""
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL.value, 0, 0, 0)


def fork() -> int:
    if kernel.link is None:
        refuse("starts another process")
    with _forking():
        middle = real_fork()
    if not middle:
        random.seed()  # its own hook has asked the machine for a seed
        return 0
    return _born.pop(scheduler.current)


_born: dict[object, int] = {}
"""The id of the child that each thread has just forked."""


@contextmanager
def _forking() -> Iterator[None]:
    _forkers.add(me := scheduler.current)
    try:
        yield
    finally:
        _forkers.discard(me)


def _before() -> None:
    """Runs after all other hooks, which may still wait, or open and close files."""
    global _birth
    if scheduler.current not in _forkers:
        return
    pid, seed = kernel.call(actions.NewPid)
    kernel.is_inside = True
    replicas.share(replicas.inheritance(), pid)
    # The program must not get a SIGCHLD for the process in between.
    sigchld = ctypes.create_string_buffer(SIGACTION_BYTES)
    _libc.sigaction(signal.SIGCHLD.value, bytes(SIGACTION_BYTES), sigchld)
    _birth = Birth(kernel.pid, pid, seed, *socketpair(), sigchld)
    kernel.pid = pid  # Python finalizes the data of other threads in the child before it calls any hook


def _in_parent() -> None:
    global _birth
    birth, _birth = _birth, None
    if birth is None:
        return
    kernel.pid = birth.parent
    birth.own.close()
    children.real_waitpid(int.from_bytes(birth.theirs.recv(4), "little"), 0)
    _libc.sigaction(signal.SIGCHLD.value, birth.sigchld, None)
    children.add(birth.pid)
    _born[scheduler.current] = birth.pid
    kernel.call(actions.Fork, birth.pid, fds=[birth.theirs.fileno()])
    birth.theirs.close()


def _in_child() -> None:
    """Runs before all other hooks, and returns in the child's first turn."""
    global _birth
    birth, _birth = _birth, None
    if birth is None or kernel.link is None:
        return
    killing.disarm()
    birth.theirs.close()
    kernel.link.close()
    birth.own.sendall(real_getpid().to_bytes(4, "little"))
    if _libc.fork():
        real_exit(0)
    _libc.sigaction(signal.SIGCHLD.value, birth.sigchld, None)
    scheduler.after_fork()
    signals.after_fork()
    replicas.after_fork()
    children.begin(birth.parent)
    sockets.number_apart(birth.pid)
    randomness.reseed(birth.seed)
    files.reseed(birth.seed)
    priorities.seed = priorities.seed and birth.seed
    kernel.after_fork(Link(birth.own), real_getpid())
    die_with_server()


def _exit(status: int) -> None:
    """Replaces `os._exit`. What the process has sent before still has to reach the simulator."""
    kernel.end(status & 0xFF)
    real_exit(status)


def install() -> None:
    """Registers the fork hooks. Call it before importing any module with its own hooks, except `threading`
    and `random`, whose hooks make no system calls."""
    os.register_at_fork(before=_before, after_in_parent=_in_parent, after_in_child=_in_child)
    os.fork = fork
    os._exit = _exit  # type: ignore[assignment]
