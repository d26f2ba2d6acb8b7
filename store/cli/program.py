"""Runs the program of `kv lock`, `kv elect` or `kv lease` under a supervisor (`supervisor.py`).

The program gets a process group of its own. A terminal serves only one group at a time, so `kv` does what a
shell would do: it hands the terminal over when the program asks for it, and the two are suspended and
continued together.
"""

from __future__ import annotations

import math
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import trio

from stormcellar.errors import InvalidInput
from stormcellar.old_names import keep_attributes
from stormcellar.store.cli import supervisor
from stormcellar.store.cli.output import print_error
from stormcellar.store.cli.supervisor import CHECK_S, Order, Report, not_ignored
from stormcellar.store.client.errors import LeaseLost
from stormcellar.store.client.leases import Lease
from stormcellar.store.client.loops import TRIO, in_background

TERM_S: Final = 5.0
"""The time between SIGTERM and SIGKILL, if the lease lasts that long."""
NOTICE: Final = 0.1
"""The share of the TTL between SIGTERM and SIGKILL if the lease cannot be renewed."""

keep_attributes(__name__)


async def run_program(
    words: Sequence[str], environment: Mapping[str, str], lease: Lease | None = None
) -> int:
    """Returns the program's exit status, or raises `LeaseLost` if it had to be ended. Whether the program
    exits or this is cancelled, all its descendants are ended first."""

    async def suspend_at_signal() -> None:
        if not_ignored(signal.SIGTSTP):
            with trio.open_signal_receiver(signal.SIGTSTP) as signals:
                async for _ in signals:
                    program.suspend(os.getpid())

    program = _Program(words, environment, lease)
    async with TRIO.repeating(CHECK_S, program.pass_on_renewal), in_background(suspend_at_signal):
        try:
            return await program.wait()
        except KeyboardInterrupt:
            program.order(Order.SIGNAL, signal.SIGINT)
            raise
        finally:
            await TRIO.finish(program.end())


class _Program:
    """The program, as `kv` sees it through the supervisor."""

    def __init__(self, words: Sequence[str], environment: Mapping[str, str], lease: Lease | None) -> None:
        self._name = words[0]
        self._lease = lease
        self._held_until: float | None = None
        self._group: int | None = None
        self._unread = b""
        self._is_done = False
        self._channel, theirs = socket.socketpair()
        self._channel.setblocking(False)
        self._send_deadline()
        notice_s = 0 if lease is None else min(TERM_S, NOTICE * lease.ttl_s)
        with theirs:
            self._supervisor = subprocess.Popen(
                [sys.executable, "-SP", supervisor.__file__, str(theirs.fileno()), str(notice_s), *words],
                env=environment,
                pass_fds=[theirs.fileno()],
                process_group=0,
            )

    def order(self, order: Order, number: float) -> None:
        with suppress(OSError):  # `_next_report` notices that the supervisor has exited
            self._channel.send(f"{order} {number}\n".encode())

    async def pass_on_renewal(self) -> None:
        self._send_deadline()

    def _send_deadline(self) -> None:
        held_until = math.inf if self._lease is None else self._lease.held_until
        if held_until != self._held_until:
            self._held_until = held_until
            # Trio's clock has an offset. It is read last, so a pause in between makes the deadline earlier.
            self.order(Order.DEADLINE, time.monotonic() + held_until - trio.current_time())

    async def wait(self) -> int:
        """The exit status as a shell reports it."""
        while True:
            match await self._next_report():
                case Report.EXITED, status:
                    return status
                case Report.STOPPED, number:
                    self._follow_stop(number)
                case Report.NOT_STARTED, errno:
                    raise InvalidInput(f"{self._name!r} cannot be started: {os.strerror(errno)}")
                case Report.OVERDUE, _:
                    raise LeaseLost(
                        "the lease could not be renewed in time, so somebody else may hold it now"
                    )
                case None:
                    print_error(f"the supervisor of {self._name!r} has died, so the program is killed")
                    return 128 + signal.SIGKILL

    async def _next_report(self) -> tuple[Report, int] | None:
        """None once the supervisor has exited."""
        while b"\n" not in self._unread:
            await trio.lowlevel.wait_readable(self._channel)
            data = b""
            with suppress(ConnectionError):
                data = self._channel.recv(4096)
            if not data:
                return None
            self._unread += data
        line, _, self._unread = self._unread.partition(b"\n")
        word, digits = line.decode().split()
        report, number = Report(word), int(digits)
        if report is Report.STARTED:
            self._group = number
        elif report is Report.DONE:
            self._is_done = True
            if number:
                print_error(f"a process of {self._name!r} has survived SIGKILL, and has no lease any more")
        return report, number

    def _follow_stop(self, number: int) -> None:
        assert self._group is not None
        wants_terminal = number in (signal.SIGTTIN, signal.SIGTTOU)
        if wants_terminal and _pass_terminal(os.getpgrp(), self._group):
            self.order(Order.SIGNAL, signal.SIGCONT)
        elif wants_terminal or _pass_terminal(self._group, os.getpgrp()):  # in the background, or ctrl-Z
            self.suspend(0)

    def suspend(self, own: int) -> None:
        """Stops the program together with `own`, which is this process or 0 for its group, because nothing
        renews the lease meanwhile. Returns when they are continued."""
        self.order(Order.SIGNAL, signal.SIGSTOP)
        with _handled(signal.SIGTSTP, signal.SIG_DFL):
            os.kill(own, signal.SIGTSTP)
        self.order(Order.SIGNAL, signal.SIGCONT)

    async def end(self) -> None:
        try:
            await self._end_within(TERM_S)
        except KeyboardInterrupt:  # a second ctrl-C cuts the wait short
            await self._end_within(0)
            raise
        finally:
            self._channel.close()
            if self._group is not None:
                if not self._is_done:
                    with suppress(ProcessLookupError, PermissionError):
                        os.killpg(self._group, signal.SIGKILL)
                _pass_terminal(self._group, os.getpgrp())
            self._supervisor.wait()

    async def _end_within(self, seconds: float) -> None:
        self.order(Order.END, seconds)
        while await self._next_report() is not None:
            pass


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
