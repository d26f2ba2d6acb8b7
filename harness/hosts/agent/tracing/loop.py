"""The tracer's one thread, which waits for stopped threads, for launchers and for orders.

An order is a line of JSON on standard input, `[NUMBER, NAME, ARGUMENTS]`, which names a method of `Threads`
or `CodeOrders`. The response is `[NUMBER, RESULT]`. The tracer exits at the end of its input, so it never
outlives its owner.
"""

from __future__ import annotations

import fcntl
import json
import os
import select
import signal
import socket
import struct
import sys
from contextlib import suppress

from stormcellar.harness.hosts.agent.tracing import kernel
from stormcellar.harness.hosts.agent.tracing.programs import ALL_THREADS
from stormcellar.harness.hosts.agent.tracing.threads import Threads

_WAKING = (signal.SIGCHLD, signal.SIGIO)
PRIORITY = -10
"""A node's thread waits whenever the tracer waits for a processor."""
STOPS_IN_A_ROW = 64
"""After so many, orders and timers get their turn."""


def main(address: str, data: str, *nodes: str) -> None:
    """Launchers connect to the abstract socket `address`. `data` is the node's data directory."""
    try:
        threads = Threads(data, nodes)
    except OSError as error:
        sys.exit(str(error))
    with suppress(PermissionError):
        os.nice(PRIORITY)
    signal.pthread_sigmask(signal.SIG_BLOCK, _WAKING)
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as door:
        door.bind(f"\0{address}")
        door.listen()
        Loop(threads, door).run()


class Loop:
    """Input announces itself by a signal, as a stopped thread does, so that a stop costs few system calls."""

    def __init__(self, threads: Threads, door: socket.socket) -> None:
        self._threads = threads
        self._door = door
        self._unread = b""
        self._inputs = select.poll()
        for descriptor in (0, door.fileno()):
            self._inputs.register(descriptor, select.POLLIN)
            fcntl.fcntl(descriptor, fcntl.F_SETOWN, os.getpid())
            fcntl.fcntl(descriptor, fcntl.F_SETFL, fcntl.fcntl(descriptor, fcntl.F_GETFL) | os.O_ASYNC)

    def run(self) -> None:
        """A stopped thread comes first, because its server is waiting."""
        woken = None
        while True:
            are_more = self._take_stops()
            may_have_input = (
                woken is None or woken.si_signo == signal.SIGIO or signal.SIGIO in signal.sigpending()
            )
            if may_have_input and not self._take_input():
                return
            wait_s = self._threads.release_due()
            if are_more:
                woken = None
            else:
                woken = (
                    signal.sigwaitinfo(_WAKING) if wait_s is None else signal.sigtimedwait(_WAKING, wait_s)
                )

    def _take_stops(self) -> bool:
        """Returns whether more threads may have stopped."""
        for _ in range(STOPS_IN_A_ROW):
            try:
                thread, status = os.waitpid(-1, ALL_THREADS | os.WNOHANG)
            except ChildProcessError:
                return False
            if not thread:
                return False
            self._threads.on_status(thread, status)
        return True

    def _take_input(self) -> bool:
        """Returns False at the end of the orders."""
        while ready := dict(self._inputs.poll(0)):
            if self._door.fileno() in ready:
                self._admit()
            if 0 in ready:
                data = os.read(0, 1 << 16)
                if not data:
                    return False
                *lines, self._unread = (self._unread + data).split(b"\n")
                for number, name, arguments in map(json.loads, lines):
                    order = getattr(self._threads, name, None) or getattr(self._threads.code, name)
                    print(json.dumps([number, order(**arguments)]), flush=True)
        return True

    def _admit(self) -> None:
        processor = kernel.this_processor()
        with suppress(ConnectionError), self._door.accept()[0] as launcher:
            pid, user, _ = struct.unpack(
                "iII", launcher.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
            )
            if user != os.geteuid():
                return
            try:
                kernel.seize(pid)
            except OSError as error:
                launcher.send(bytes(2) + str(error.strerror).encode())
                return
            self._threads.on_launch(pid)
            seccomp = processor.calls["seccomp"].to_bytes(2, "little")
            launcher.send(seccomp + kernel.filter_program(processor, self._threads.traced))
            launcher.send(" ".join(map("=".join, self._threads.code.variables.items())).encode())
