"""Finds, kills and freezes the processes of a pod, from a helper that sees all processes of its node."""

from __future__ import annotations

import ctypes
import errno
import os
import re
import signal
import threading
import time
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Final

PTRACE_SEIZE: Final = 0x4206
PTRACE_INTERRUPT: Final = 0x4207
WAIT_ALL: Final = 0x40000000
LISTENING: Final = "0A"
STOP_LIMIT_S: Final = 3.0
POLL_S: Final = 0.05
_OF_KUBELET: Final = re.compile(
    r"^\S+ \S+ \S+ \S*/([0-9a-f-]{32,36})/(?:etc-hosts /etc/hosts|containers/\S+ /dev/termination-log) ",
    re.MULTILINE,
)
"""The kubelet mounts these files into each container, from a folder that is named after the pod's UID."""
LIBC: Final = ctypes.CDLL(None, use_errno=True)


def namespace_of(pid: int, kind: str) -> int:
    return os.stat(f"/proc/{pid}/ns/{kind}").st_ino


def by_pod() -> dict[str, list[int]]:
    """The processes of each pod's containers, by its UID. Those that share the network or the processes of
    the node are left out, so no fault can reach them."""
    of_node = {kind: namespace_of(1, kind) for kind in ("pid", "net")}
    found: dict[str, list[int]] = {}
    for pid in sorted([int(name) for name in os.listdir("/proc") if name.isdigit()]):
        with suppress(OSError):
            if any(namespace_of(pid, kind) == own for kind, own in of_node.items()):
                continue
            if match := _OF_KUBELET.search(_read(pid, "mountinfo")):
                found.setdefault(match[1], []).append(pid)
    return found


def server_among(pids: Collection[int], port: int, spares_server: bool) -> list[int]:
    """The process that listens at this port, with its descendants. If it `spares_server`, only those."""
    parents, server = {}, set[int]()
    for pid in pids:
        with suppress(OSError):
            parents[pid] = int(_stat(pid)[1])
            if _listens(pid, port):
                server.add(pid)
    while children := {pid for pid, parent in parents.items() if parent in server} - server:
        server |= children
    return sorted([pid for pid in server if parents[pid] in server or not spares_server])


def _listens(pid: int, port: int) -> bool:
    sockets = set()
    for table in Path(f"/proc/{pid}/net").glob("tcp*"):
        for fields in map(str.split, table.read_text().splitlines()[1:]):
            if fields[1].endswith(f":{port:04X}") and fields[3] == LISTENING:
                sockets.add(f"socket:[{fields[9]}]")
    for file in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(OSError):
            if os.readlink(file) in sockets:
                return True
    return False


def kill_all(pids: Collection[int]) -> None:
    """Parents usually have lower ids, so they die before they could react to the death of a child."""
    for pid in sorted(pids):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


class Freezer:
    """Stops the `pids` that `find` returns, by tracing them from a thread of its own. The kernel resumes them
    when that thread ends for any reason, whereas they would stay frozen after SIGSTOP if the helper died.
    Raises OSError."""

    def __init__(self, find: Callable[[], list[int]]) -> None:
        self._threads: set[int] = set()
        self._is_over = threading.Event()
        frozen: Future[set[int]] = Future()
        self._tracer = threading.Thread(target=self._trace, args=(find, frozen), daemon=True)
        self._tracer.start()
        self.pids = sorted(frozen.result())

    def thaw(self) -> None:
        self._is_over.set()
        self._tracer.join()
        while os.path.exists(f"/proc/self/task/{self._tracer.native_id}"):  # `join` returns a little earlier
            time.sleep(0.001)

    def _trace(self, find: Callable[[], list[int]], frozen: Future[set[int]]) -> None:
        try:
            frozen.set_result(self._freeze(find))
        except Exception as error:
            frozen.set_exception(error)
            return
        while not self._is_over.wait(POLL_S):
            self._release_dead()

    def _freeze(self, find: Callable[[], list[int]]) -> set[int]:
        """Repeats the search until nothing is left that could still start a process or a thread."""
        pids, deadline = set[int](), time.monotonic() + STOP_LIMIT_S
        while True:
            were_stopped = all(_state(thread) in "tZX" for thread in self._threads)
            pids.update(find())
            new = _threads_of(pids) - self._threads
            for thread in new:
                _interrupt(thread)
            self._threads |= new
            if (were_stopped and not new) or time.monotonic() > deadline:
                return pids

    def _release_dead(self) -> None:
        """The kubelet may kill a frozen container, and only sees its exit after the tracer has."""
        for thread in self._threads:
            if _state(thread) == "Z":
                with suppress(ChildProcessError):
                    os.waitpid(thread, os.WNOHANG | WAIT_ALL)


def _interrupt(thread: int) -> None:
    for request in (PTRACE_SEIZE, PTRACE_INTERRUPT):
        if LIBC.ptrace(request, thread, None, None):
            number = ctypes.get_errno()
            if number == errno.ESRCH or _state(thread) in "ZX":
                return
            raise OSError(f"the process {thread} cannot be traced: {os.strerror(number)}")


def _threads_of(pids: Iterable[int]) -> set[int]:
    threads = set[int]()
    for pid in pids:
        with suppress(OSError):
            threads.update(map(int, os.listdir(f"/proc/{pid}/task")))
    return threads


def _state(thread: int) -> str:
    try:
        return _stat(thread)[0]
    except OSError:
        return "X"


def _stat(pid: int) -> list[str]:
    return _read(pid, "stat").rpartition(")")[2].split()


def _read(pid: int, file: str) -> str:
    return Path(f"/proc/{pid}/{file}").read_text(errors="replace")
