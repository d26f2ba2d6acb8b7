"""Kernel objects that several processes hold after a fork: sockets, pipes and semaphores.

Each process has a replica of such an object. Only one process runs at a time, so at the end of its turn it
sends the state of every replica that has changed, and the other holders apply it before they run again. The
code of sockets and pipes therefore works on a shared object just as on a private one.

Keeping these objects in the harness instead would cost a turn for every `recv`.
"""

from __future__ import annotations

from typing import Any, ClassVar

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.polling import Pollable, open_files
from stormcellar.harness.simulator.protocol import Key, Route, actions, events


class Shareable(Pollable):
    """An open file that a child can inherit. `holders` has the ids of the processes that have it open, and is
    empty as long as it is private."""

    kinds: ClassVar[dict[str, type[Shareable]]] = {}
    other: Any = None
    """The other end of a pair, which is changed through this end and is therefore shared with it."""
    is_queued = False
    """A connection that waits for `accept` belongs to its listener."""

    def __init_subclass__(cls) -> None:
        Shareable.kinds[cls.__name__] = cls

    def __init__(self) -> None:
        super().__init__()
        self.references = 1
        self.key: Key | None = None
        self.holders: frozenset[int] = frozenset()
        self.published: Any = None
        """The holders and the snapshot that the other processes know."""

    def changed(self) -> None:
        """The others get the network's events too. So if this process consumes what has just arrived, it has
        to publish the state, although that is the same as before."""
        self.published = None
        super().changed()

    def snapshot(self) -> Any:
        """The state, as a value that `marshal` takes."""
        raise NotImplementedError

    def restore(self, snapshot: Any) -> None:
        raise NotImplementedError

    def queue(self) -> list[Any]:
        """What a new program needs besides the snapshot, for `restore_queue`."""
        return []

    def restore_queue(self, queue: list[Any]) -> None:
        """Called before the first `restore` in a new program."""

    def route(self) -> Route | None:
        return None

    def abandon(self) -> None:
        """Called when the last holder has gone without closing it."""

    @property
    def is_open(self) -> bool:
        return open_files.get(self.fd) is self

    def leave(self) -> bool:
        """Gives up this process's hold. Returns whether another process keeps the object open."""
        self.holders -= {kernel.pid}
        return bool(self.holders)

    def audience(self) -> frozenset[int]:
        """The processes that have a replica."""
        return self.holders if self.other is None else self.holders | self.other.holders


_replicas: dict[Key, Shareable] = {}
_watched: list[Key] = []


def inheritance() -> list[Shareable]:
    """Everything that this process has open."""
    files = dict.fromkeys(open_files.values())  # a file may have several descriptors
    return [file for file in files if isinstance(file, Shareable) and not file.is_queued]


def share(files: list[Shareable], pid: int) -> None:
    """Makes the process `pid` a holder of these files."""
    for file in files:
        for end in (file, file.other):
            if end is not None:
                end.key = end.key or (kernel.pid, end.fd)
                end.holders |= {kernel.pid} if end.is_open else set()
                _replicas[end.key] = end
        file.holders |= {pid}


def export(file: Shareable) -> list[Any]:
    """A shared file and its other end, for `adopt` in a new program."""
    return [
        (type(end).__name__, end.key, sorted(end.holders), end.snapshot(), end.queue())
        for end in (file, file.other)
        if end is not None
    ]


def adopt(exported: list[Any], fd: int) -> None:
    """Opens a file of the program that has started this one, with the descriptor `fd`."""
    is_new = exported[0][1] not in _replicas
    if is_new:
        ends = [Shareable.kinds[kind]() for kind, *_ in exported]
        for end, (_, key, *_) in zip(ends, exported, strict=True):
            end.key, end.references, _replicas[key] = key, 0, end
            end.forget()
        if len(ends) == 2:
            ends[0].other, ends[1].other = ends[1], ends[0]
    file = _replicas[exported[0][1]]
    if not file.references:
        file.fd = fd
    open_files[fd], file.is_inheritable = file, True
    file.references += 1
    for _, key, holders, snapshot, queue in exported if is_new else ():
        end = _replicas[key]
        end.holders = frozenset(holders)
        end.restore_queue(queue)
        end.restore(snapshot)


def publish() -> None:
    """Tells the simulator what has changed in this turn, and for which objects the process waits."""
    global _watched
    watched = []
    for key, file in list(_replicas.items()):
        state, audience = (file.holders, file.snapshot()), file.audience()
        if state != file.published:
            file.published = state
            kernel.act(actions.Share, key, file.route(), sorted(file.holders), sorted(audience), state[1])
        if kernel.pid not in audience or len(audience) == 1:
            del _replicas[key]
        elif file.is_watched:
            watched.append(key)
    if not set(watched) <= set(_watched):  # a needless turn now and then is cheaper than frequent reports
        _watched = watched
        kernel.act(actions.Watch, watched)


def after_fork() -> None:
    """The simulator does not know yet what the child waits for."""
    _watched.clear()


def _update(key: Key, holders: list[int], snapshot: Any) -> None:
    if (file := _replicas.get(key)) is None:
        return
    file.holders = frozenset(holders)
    if snapshot != file.snapshot():
        file.restore(snapshot)
        file.changed()
    file.published = (file.holders, snapshot)
    if not file.is_open:  # the garbage collector may have closed it before this event was handled
        _drop(file, kernel.pid)


def _has_exited(pid: int) -> None:
    for file in list(_replicas.values()):
        _drop(file, pid)


def _drop(file: Shareable, pid: int) -> None:
    if pid in file.holders:
        file.holders -= {pid}
        if not file.holders:
            file.abandon()


def install() -> None:
    kernel.on(events.Shared, _update)
    kernel.on(events.Exited, _has_exited)
    kernel.publish = publish
