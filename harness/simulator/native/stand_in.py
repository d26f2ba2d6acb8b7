"""The simulated process that stands in for a child that is not in Python, such as `git` or a shell.

To its parent it is that child: it has the process id, the pipes and the exit status. It runs the real program
under the library for servers, and plays the part that the harness plays for a server. So the program has the
node's private files, the simulated clock and seeded randomness, and its processes take turns in an order that
repeats. `inside/spawning.py` starts this module.

The run stops if the program connects or listens, leaves a process in the background, or uses
`posix_spawn`, `popen` or `system`, as `make` does. It sees other process ids than its parent does, it
reads its input ahead, and only its standard streams can be pipes or sockets.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.simulator.inside import boundary, signals
from stormcellar.harness.simulator.inside.children import real_waitpid
from stormcellar.harness.simulator.inside.files import disk
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.polling import ERR, HUP, IN, open_files
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.inside.spawning import real_spawn
from stormcellar.harness.simulator.native import linux
from stormcellar.harness.simulator.native.binaries import why_uncontrollable
from stormcellar.harness.simulator.native.page import FIRST_PID, PAGE_FILE, PIDS_APART, Page, ThreadRequest
from stormcellar.harness.simulator.native.threads import Threads, Unsupported

LIBRARIES: Final = ("library.so", "isolation.so")
"""`machine.preloading` has put them into the run's temporary directory."""
PASSED_ON: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
CHUNK_BYTES: Final = 1 << 16


class Pipes:
    """A real pipe for each standard stream that is simulated. `theirs` has the program's ends by their
    numbers there."""

    def __init__(self) -> None:
        self.theirs: dict[int, int] = {}
        self._outputs: dict[int, int] = {}
        """The real descriptor whose data go to each simulated one."""
        self._input: int | None = None
        self._unwritten = b""
        for fd in (0, 1, 2):
            if fd == 2 and 2 in open_files and open_files[2] is open_files.get(1):
                self.theirs[2] = self.theirs[1]  # one pipe keeps the order of both streams
            elif fd in open_files:
                reader, writer = linux.pipe()
                if fd:
                    self._outputs[fd], self.theirs[fd] = reader, writer
                else:
                    self.theirs[fd], self._input = reader, writer
                os.set_blocking(reader if fd else writer, False)

    def pass_output(self) -> bool:
        """Returns whether anything has changed for the program."""
        has_changed = False
        for fd, real in list(self._outputs.items()):
            try:
                data = os.read(real, CHUNK_BYTES)
            except BlockingIOError:
                continue
            has_changed = True
            if not data or not _write_all(fd, data):  # the program then gets SIGPIPE
                os.close(self._outputs.pop(fd))
        return has_changed

    def pass_input(self) -> bool:
        """Returns whether anything has changed for the program."""
        if self._input is None or not (self._unwritten or open_files[0].mask() & (IN | ERR | HUP)):
            return False
        try:
            if data := self._unwritten or os.read(0, CHUNK_BYTES):
                self._unwritten = data
                self._unwritten = data[os.write(self._input, data) :]
                return True
        except BlockingIOError:
            return False
        except ConnectionError:
            pass
        os.close(self._input)
        self._input = None
        return True

    def wait(self, until: int | None) -> None:
        """Waits for input, or until a time. It may return earlier."""
        (scheduler if self._input is None else open_files[0]).wait(until)


def _write_all(fd: int, data: bytes) -> bool:
    """Returns False if nobody reads any more."""
    while data:
        try:
            data = data[os.write(fd, data) :]
        except BlockingIOError:
            open_files[fd].wait(None)
        except ConnectionError:
            return False
    return True


class Child:
    """`start` is the beginning of a message, which names the line that has started the program."""

    def __init__(self, start: str) -> None:
        self._start = start
        self._file = linux.memory_file(ctypes.sizeof(Page))
        self._page = page = Page.from_buffer(mmap.mmap(self._file, 0))
        page.folder, page.is_child = os.fsencode(disk.scratch), True
        page.boot, page.seed = kernel.boot, int.from_bytes(os.urandom(7))
        page.first_pid = FIRST_PID + PIDS_APART * kernel.pid
        handlers: dict[ThreadRequest, Callable[..., int | None]] = {
            ThreadRequest.LISTEN: lambda thread, host, port, *_: self._refuse(f"listens on port {port}"),
            ThreadRequest.SYNC: lambda thread, path, *_: disk.sync_in_c(os.fsencode(path) or None, True),
            ThreadRequest.SYNCED: lambda *_: None,
            ThreadRequest.COPIED: lambda thread, path, *_: disk.count_as_synced(os.fsencode(path)),
            ThreadRequest.ESCAPE: self._stop_escape,
            ThreadRequest.EXEC: lambda thread, path, *_: self._check(
                path, f"starts {Path(path).name}, which "
            ),
        }
        self._threads = Threads(page, handlers)
        self._pipes = Pipes()
        self._signals: list[int] = []

    def run(self, path: str, words: list[str]) -> int:
        """Returns the exit status, which is negative for a signal."""
        if Path(path).name == "ldconfig":  # only a program with our library can start it (`programs.c`)
            path, words = "/bin/sh", ["sh", "-c", 'exec "$0" "$@"', path, *words[1:]]
        self._check(path)
        pid = self._spawn(path, words)
        self._threads.begin(pid)
        for number in PASSED_ON:
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, lambda number, _: self._signals.append(number))
        try:
            self._take_turns(pid)
        except Unsupported as act:
            self._refuse(str(act))
        if self._threads.has_orphans:
            self._refuse("leaves a process running in the background")
        while self._pipes.pass_output():
            continue
        return os.waitstatus_to_exitcode(real_waitpid(pid, 0)[1])

    def _spawn(self, path: str, words: list[str]) -> int:
        theirs = self._pipes.theirs
        preload = " ".join(f"{disk.scratch}/{name}" for name in LIBRARIES)
        env = {**os.environ, "LD_PRELOAD": preload, "STORMCELLAR_ISOLATION": disk.isolation}
        copies = [(os.POSIX_SPAWN_DUP2, own, fd) for fd, own in {**theirs, PAGE_FILE: self._file}.items()]
        restored = signal.SIGPIPE, signal.SIGXFSZ
        try:
            pid = real_spawn(_as_seen(path), words, env, file_actions=copies, setsigdef=restored)
        except OSError as error:
            self._refuse(f"cannot be run ({error.strerror})")
        for own in set(theirs.values()):
            os.close(own)
        return pid

    def _take_turns(self, pid: int) -> None:
        page, threads = self._page, self._threads
        while True:
            page.now, page.wall_offset = max(page.now, kernel.now), kernel.wall_offset
            page.disk_is_full = disk.is_full
            while self._signals:
                threads.signal_process(pid, self._signals.pop(0))
            threads.run()
            if page.pids[0] <= 0:
                return
            if self._pipes.pass_output() | self._pipes.pass_input():
                threads.wake(*threads.polling())
            elif not self._signals:
                self._pipes.wait(threads.next_time())

    def _check(self, path: str, subject: str = "") -> None:
        """Stops the run unless the libraries will be in the program, or in the interpreter of a script."""
        if not os.path.isfile(path) or not os.access(path, os.X_OK):
            return  # the kernel refuses it
        try:
            with open(path, "rb") as file:
                first = file.readline(256)
            if first.startswith(b"#!") and (interpreter := first[2:].split()):
                path = os.fsdecode(interpreter[0])
            act = why_uncontrollable(Path(path)) if os.path.isfile(path) else ""
        except PermissionError:
            act = "cannot be read"
        if act:
            self._refuse(subject + act)

    def _stop_escape(self, thread: int, path: str, kind: int, *_: int) -> None:
        act, remedy = (text.format(path) for text in boundary.ESCAPES[kind])
        boundary.stop(f"{self._start}, and it {act}, {remedy}")

    def _refuse(self, act: str) -> NoReturn:
        boundary.stop(f"{self._start}, which the simulation cannot control, because it {act}; {WAY_OUT}")


def _as_seen(path: str) -> str:
    """The path of the node's private copy, if it has one, because the kernel knows nothing of copies."""
    file = os.open(path, os.O_PATH)
    try:
        with suppress(OSError):
            if (seen := os.readlink(f"/proc/self/fd/{file}")) != os.path.realpath(path):
                return seen
        return path
    finally:
        os.close(file)


def main(start: str, path: str, *words: str) -> NoReturn:
    try:
        status = Child(start).run(path, list(words))
    except Exception as error:  # an exit status of 1 would pass for the program's own
        boundary.stop(f"{start}, which the simulator cannot run ({error!r}); {WAY_OUT}")
    if status < 0:
        if status != -signal.SIGKILL:
            signal.signal(-status, signal.SIG_DFL)
        signals.die(-status)
    os._exit(status)


if __name__ == "__main__":
    main(*sys.argv[1:])
