"""The programs of a node as child processes: start, signal, reap.

Signals go to a program's process group, as it may have workers, and to its descendants. On Linux, descendants
that have left the group are also found after the program has ended, by a tag in their environment.
"""

from __future__ import annotations

import os
import re
import secrets
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from stormcellar.harness.core.records.log_file import count_in
from stormcellar.harness.statements.call_stacks import sitecustomize

with suppress(ImportError):
    import psutil  # for systems without /proc

from stormcellar.escape import without_colours
from stormcellar.harness.cluster.local import exec_child
from stormcellar.harness.cluster.real_nodes import exit_reason
from stormcellar.harness.cluster.workers import is_helper
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.runner.deaths import ProcessExit
from stormcellar.harness.hosts.agent.deadline import Deadline, wait_until
from stormcellar.harness.hosts.agent.last_words import last_output, log_size, read_last_words
from stormcellar.harness.hosts.agent.linux.proc import (
    TAG,
    has_tag,
    inspect_process,
    is_frozen,
    running_processes,
)

SIGNAL_LIMIT_S: Final = 5.0
"""The time within which a signal must have an effect."""
_POLL_S: Final = 0.005


class Program:
    """Linux kills the process when the thread that creates this ends, so it should be the main thread."""

    def __init__(
        self,
        node: str,
        argv: Sequence[str],
        env: Mapping[str, str],
        cwd: Path | None,
        log: Path,
        pipes: bool = False,
        launcher: Sequence[str] = (),
        inherited: Mapping[str, str] = os.environ,
    ) -> None:
        """Standard error goes to `log`, and standard output too unless there are `pipes`. `launcher`
        is that of the node's tracer, if it has one. Raises `ClusterError`."""
        self.node = node
        self.exit_expected = False
        self.signalled_alone: signal.Signals | None = None
        """SIGKILL or SIGSTOP, if it has got that without the node's other programs."""
        self.has_paused_children = False
        self._is_traced = bool(launcher)
        self._is_told_to_stop = False
        self.descendants: dict[int, int] = {}
        """By process number, the time at which it was started; those that `remaining` found last."""
        self._log = log
        self._tag = secrets.token_hex(8)
        try:
            with log.open("ab") as output:
                self.log_start = output.tell()
                self._popen = subprocess.Popen(
                    (*launcher, sys.executable, "-I", "-S", exec_child.__file__, str(os.getpid()), *argv),
                    stdin=subprocess.PIPE if pipes else subprocess.DEVNULL,
                    stdout=subprocess.PIPE if pipes else output,
                    stderr=output,
                    env={**inherited, **env, TAG: self._tag},
                    cwd=cwd,
                    start_new_session=True,
                )
        except OSError as error:
            raise ClusterError(f"node {node} cannot be started: {error}") from None
        self._start = inspect_process(self.pid).start if sys.platform == "linux" else 0

    @property
    def pid(self) -> int:
        return self._popen.pid

    def status(self) -> int | None:
        """The exit status, or minus the signal that ended it; None while it runs."""
        return self._popen.poll()

    def send(self, number: signal.Signals) -> None:
        """Signals the process and its descendants."""
        self.exit_expected |= number in (signal.SIGKILL, signal.SIGTERM)
        if number in (signal.SIGSTOP, signal.SIGCONT):
            self._is_told_to_stop = number == signal.SIGSTOP
        if number == signal.SIGCONT:
            self.has_paused_children = False
        before = self.remaining()  # before the signal, as orphans lose their parent
        with suppress(ProcessLookupError):
            os.killpg(self.pid, number)
        for pid in {*before, *self.remaining()}:
            with suppress(OSError):  # it has exited
                if os.getpgid(pid) != self.pid:
                    os.kill(pid, number)

    async def send_alone(self, number: signal.Signals) -> bool:
        """Signals only its process group, and returns whether that had its effect. A killed program is not
        reaped yet, so that no other process gets its number while its detached children run."""
        self.remaining()
        self.signalled_alone = None if number == signal.SIGCONT else number
        self._is_told_to_stop = number == signal.SIGSTOP
        os.killpg(self.pid, number)
        if number == signal.SIGKILL:
            return await comes_true(lambda: process_state(self.pid) == "Z", SIGNAL_LIMIT_S)
        return await self.stopped(number == signal.SIGSTOP)

    async def pause_children(self) -> int | None:
        """Stops its descendants, and returns their number, or None if some of them did not stop."""
        signalled: set[int] = set()

        def are_stopped() -> bool:
            children = set(self.remaining()) - {self.pid}
            if children <= signalled and all(map(_is_paused, children)):
                return True
            for pid in children:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
            signalled.update(children)
            return False

        self.has_paused_children = True
        if not await comes_true(are_stopped, SIGNAL_LIMIT_S):
            return None
        return len(signalled.intersection(self.remaining()))

    def remaining(self) -> list[int]:
        """Its running descendants; on Linux also those of its session or with its tag, and its own number."""
        if sys.platform != "linux":
            return _children(self.pid)
        processes = running_processes()
        found = {
            pid
            for pid, seen in processes.items()
            if seen.session == self.pid
            or self.descendants.get(pid) == seen.start
            or (seen.start >= self._start and has_tag(pid, self._tag))
        }
        while children := {seen.pid for seen in processes.values() if seen.parent in found} - found:
            found |= children
        self.descendants = {pid: processes[pid].start for pid in found}
        return list(found)

    def workers(self) -> list[int]:
        """Its descendants that have no children, except for the helpers of `multiprocessing`."""
        facts = {pid: found for pid in self.remaining() if pid != self.pid and (found := _facts(pid))}
        facts = {pid: (parent, words) for pid, (parent, words) in facts.items() if not is_helper(words)}
        return sorted(facts.keys() - {parent for parent, _ in facts.values()})

    async def kill_worker(self, pid: int) -> bool:
        """Returns whether this was one of its descendants, which has now been killed."""
        if pid not in self.remaining():
            return False
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            return False
        return await comes_true(lambda: _facts(pid) is None, SIGNAL_LIMIT_S)

    def has_ended(self) -> bool:
        return self.status() is not None and not self.remaining()

    async def ended(self, within_s: float = SIGNAL_LIMIT_S) -> int | None:
        """Waits until it and its descendants have exited. Returns its exit status, or None at the timeout."""
        over = await comes_true(self.has_ended, within_s)
        return self.status() if over else None

    async def stopped(self, expected: bool) -> bool:
        """Waits until the system shows it as stopped, or as running. Returns False at the timeout."""
        return await comes_true(lambda: self.is_stopped() == expected, SIGNAL_LIMIT_S)

    def is_stopped(self) -> bool:
        if self.status() is not None:
            return False
        if self._is_traced:  # a tracer stops threads, too, and both look alike
            return self._is_told_to_stop and is_frozen(inspect_process(self.pid))
        return process_state(self.pid) == "T"

    async def show_stacks(self) -> None:
        """Asks its Python processes for their stacks, and waits a little for them, if this is Linux."""
        if sys.platform != "linux":
            return

        def written() -> int:
            return count_in(self._log, sitecustomize.PREFIX)

        expected = written()
        for pid in filter(_shows_stacks, self.remaining()):
            with suppress(OSError):
                os.kill(pid, sitecustomize.SIGNAL)
                expected += 1
        await comes_true(lambda: written() >= expected, SIGNAL_LIMIT_S)

    def exit_reason(self) -> str:
        return f"node {self.node} {exit_reason(self.status(), self.log_tail())}"

    def exit(self, log_start: int | None = None) -> ProcessExit:
        """With its last words from the byte `log_start` on, or else since its start."""
        start = self.log_start if log_start is None else log_start
        return ProcessExit(self.status(), *read_last_words(self._log, start))

    def log_size(self) -> int:
        return log_size(self._log)

    def close(self) -> None:
        """Closes the harness' ends of the pipes; a node that still runs then exits."""
        for pipe in (self._popen.stdin, self._popen.stdout):
            if pipe is not None:
                pipe.close()

    def log_tail(self) -> str:
        """The last lines of its output."""
        return without_colours(last_output(self._log, self.log_start))


class NodePrograms:
    """All programs of a node. Unless a fault kills one alone, they run as a whole or not at all. Its methods
    are those of `Program`."""

    def __init__(self, node: str, programs: Sequence[Program] = ()) -> None:
        self.node = node
        self.programs = list(programs)

    @property
    def exit_expected(self) -> bool:
        return self.programs[0].exit_expected

    @property
    def meant_to_run(self) -> list[Program]:
        return [program for program in self.programs if program.signalled_alone != signal.SIGKILL]

    def known_pids(self) -> list[int]:
        """Of the running programs, and of the descendants that `all_pids` or a signal found last."""
        return [pid for program in self.programs for pid in (program.pid, *program.descendants)]

    def all_pids(self) -> list[int]:
        """Takes some milliseconds."""
        return [pid for program in self.programs for pid in program.remaining()]

    def status(self) -> int | None:
        """Of the first program that has ended."""
        statuses = (program.status() for program in self.meant_to_run)
        return next((status for status in statuses if status is not None), None)

    def send(self, number: signal.Signals) -> None:
        for program in self.programs:
            program.send(number)

    def kill_now(self) -> bool:
        """Kills all, and blocks until they have exited. Returns False at the timeout."""
        self.send(signal.SIGKILL)
        return wait_until(
            lambda: all(program.has_ended() for program in self.programs), SIGNAL_LIMIT_S, _POLL_S
        )

    async def ended(self, within_s: float = SIGNAL_LIMIT_S) -> int | None:
        """Waits until all have ended."""
        statuses = [await program.ended(within_s) for program in self.programs]
        return None if None in statuses else statuses[0]

    async def stopped(self, expected: bool) -> bool:
        return all([await program.stopped(expected) for program in self.meant_to_run])

    def is_stopped(self) -> bool:
        return any(program.is_stopped() for program in self.meant_to_run)

    async def show_stacks(self) -> None:
        for program in self.programs:
            await program.show_stacks()

    def exit_reason(self) -> str:
        return self._first_ended().exit_reason()

    def exit(self) -> ProcessExit:
        return self._first_ended().exit()

    def _first_ended(self) -> Program:
        ended = (program for program in self.meant_to_run if program.status() is not None)
        return next(ended, self.programs[0])

    def log_tail(self) -> str:
        return "; ".join(program.log_tail() for program in self.programs)

    def close(self) -> None:
        for program in self.programs:
            program.close()


async def comes_true(condition: Callable[[], bool], within_s: float) -> bool:
    """Waits until the condition holds; False if it does not within `within_s`, without time in which we were
    paused."""
    deadline = Deadline(within_s, trio.current_time)
    while not condition():
        if deadline.is_over():
            return False
        await trio.sleep(_POLL_S)
    return True


def _shows_stacks(pid: int) -> bool:
    """Whether it is a Python process with a handler for the signal, which would otherwise kill it."""
    try:
        caught = re.search(r"SigCgt:\s*(\w+)", Path(f"/proc/{pid}/status").read_text())
        is_python = Path(f"/proc/{pid}/exe").readlink().name.startswith(("python", "pypy"))
    except OSError:
        return False
    return is_python and caught is not None and bool(int(caught[1], 16) >> (sitecustomize.SIGNAL - 1) & 1)


def process_state(pid: int) -> str:
    """One letter as in ps: R, S, D, T, Z..."""
    if sys.platform == "linux":
        return inspect_process(pid).state
    words = ["ps", "-o", "state=", "-p", str(pid)]
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout.strip()[:1]


def _is_paused(pid: int) -> bool:
    try:
        return is_frozen(inspect_process(pid)) if sys.platform == "linux" else process_state(pid) == "T"
    except ProcessLookupError:
        return False


def is_working(pid: int) -> bool:
    """Whether it needs a processor or the disk at this moment."""
    try:
        return process_state(pid) in ("R", "D", "U")
    except ProcessLookupError:
        return False


def _facts(pid: int) -> tuple[int, list[str]] | None:
    """The parent and the command line of a process, or None if it has exited."""
    if sys.platform != "linux":
        with suppress(psutil.Error):
            return psutil.Process(pid).ppid(), psutil.Process(pid).cmdline()
        return None
    with suppress(OSError):
        if not (seen := inspect_process(pid)).ended:
            return seen.parent, Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
    return None


def _children(pid: int) -> list[int]:
    try:
        return [child.pid for child in psutil.Process(pid).children(recursive=True)]
    except psutil.NoSuchProcess:
        return []
