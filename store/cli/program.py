"""Runs the program of `kv lock`, `kv elect` or `kv lease`, and ends everything that it has started.

The program gets a process group of its own, so that one signal reaches its children too. A terminal serves
only one group at a time, so `kv` does what a shell would do: it hands the terminal over when the program asks
for it, and the two are suspended and continued together.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import trio

from stormcellar.errors import InvalidInput

TERM_S: Final = 5.0
"""The time between SIGTERM and SIGKILL."""
KILL_S: Final = 1.0
"""The longest wait after SIGKILL. A killed process stays in its group until its parent has waited for it."""
CHECK_S: Final = 0.02


def not_ignored(*signals: signal.Signals) -> list[signal.Signals]:
    """A signal that is ignored, as under `nohup`, has to stay so."""
    return [each for each in signals if signal.getsignal(each) is not signal.SIG_IGN]


async def run_program(words: Sequence[str], environment: Mapping[str, str]) -> int:
    """Returns the program's exit status. Whether the program exits or this is cancelled, the rest of its
    group is ended first."""
    with trio.open_signal_receiver(signal.SIGCHLD, *not_ignored(signal.SIGTSTP)) as signals:
        group = _Group(words, environment)
        try:
            while (status := group.poll()) is None:
                if await anext(signals) == signal.SIGTSTP:
                    group.suspend(os.getpid())
            return status
        except KeyboardInterrupt:
            group.send(signal.SIGINT)
            raise
        finally:
            with trio.CancelScope(shield=True):
                await group.end()


class _Group:
    """The process group of the program."""

    def __init__(self, words: Sequence[str], environment: Mapping[str, str]) -> None:
        self._guard = _start_guard()
        try:
            self._leader = subprocess.Popen(words, env=environment, process_group=0)
        except OSError as error:
            self._dismiss_guard()
            raise InvalidInput(f"{words[0]!r} cannot be started: {error.strerror}") from None
        self._id = self._leader.pid
        if self._guard is not None and self._guard.stdin is not None:
            with suppress(BrokenPipeError):
                self._guard.stdin.write(b"%d\n" % self._id)

    def _dismiss_guard(self) -> None:
        if self._guard is not None:
            self._guard.communicate(b"\n")

    def poll(self) -> int | None:
        """The exit status as a shell reports it, or None while the program runs."""
        changed, status = os.waitpid(self._id, os.WNOHANG | os.WUNTRACED)
        if not changed:
            return None
        if not os.WIFSTOPPED(status):
            self._leader.returncode = code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code
        wants_terminal = os.WSTOPSIG(status) in (signal.SIGTTIN, signal.SIGTTOU)
        if wants_terminal and _pass_terminal(os.getpgrp(), self._id):
            self.send(signal.SIGCONT)
        elif wants_terminal or _pass_terminal(self._id, os.getpgrp()):  # in the background, or after ctrl-Z
            self.suspend(0)
        return None

    def suspend(self, own: int) -> None:
        """Stops the program together with `own`, which is this process or 0 for its group, because nothing
        renews the lease meanwhile. Returns when they are continued."""
        self.send(signal.SIGSTOP)
        with _handled(signal.SIGTSTP, signal.SIG_DFL):
            os.kill(own, signal.SIGTSTP)
        self.send(signal.SIGCONT)

    def send(self, number: int) -> bool:
        """Returns whether the group still has a process that may get the signal."""
        try:
            os.killpg(self._id, number)
        except (ProcessLookupError, PermissionError):
            return False
        return True

    async def end(self) -> None:
        try:
            self.send(signal.SIGTERM)
            self.send(signal.SIGCONT)
            await self._emptied(TERM_S)
        finally:  # a second ctrl-C cuts the wait short
            if self.send(signal.SIGKILL):
                await self._emptied(KILL_S)
            _pass_terminal(self._id, os.getpgrp())
            self._dismiss_guard()

    async def _emptied(self, most_s: float) -> None:
        with trio.move_on_after(most_s):
            while self._has_processes():  # noqa: ASYNC110  # there is no event for a whole group
                await trio.sleep(CHECK_S)

    def _has_processes(self) -> bool:
        if self._leader.poll() is not None:
            with suppress(ChildProcessError):  # as a container's first process, `kv` inherits the orphans
                os.waitpid(-self._id, os.WNOHANG)
        return self.send(0)


def _start_guard() -> subprocess.Popen[bytes] | None:
    """A shell that reads the number of a group, and kills that group unless a second line follows. So the
    program does not work on without the lock if `kv` is killed. None in a container without a shell."""
    script = 'read group && [ -n "$group" ] && { read line || kill -s KILL -- "-$group"; }'
    try:
        return subprocess.Popen(
            ["/bin/sh", "-c", script],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
    except FileNotFoundError:
        return None


def _pass_terminal(giver: int, taker: int) -> bool:
    """Gives the terminal to the group `taker` if the group `giver` has it, and returns whether it did."""
    with suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:
        if os.tcgetpgrp(terminal.fileno()) == giver:
            with _handled(signal.SIGTTOU, signal.SIG_IGN):
                os.tcsetpgrp(terminal.fileno(), taker)
            return True
    return False


@contextmanager
def _handled(number: signal.Signals, handler: signal.Handlers) -> Iterator[None]:
    before = signal.signal(number, handler)
    try:
        yield
    finally:
        signal.signal(number, before)
