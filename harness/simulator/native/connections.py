"""Joins the simulated connections of a real server to the local sockets that it takes for TCP."""

from __future__ import annotations

import fcntl
import select
import socket
import termios
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from stormcellar.harness.simulator.inside.endpoints import CREDIT_BYTES, ROOM_BYTES
from stormcellar.harness.simulator.inside.options import SocketOptions
from stormcellar.harness.simulator.native.page import Page
from stormcellar.harness.simulator.native.threads import Threads
from stormcellar.harness.simulator.protocol import actions

FIRST_PORT, PORTS = 1_024, 64_000
FEW_BYTES: Final = 16_384
FEW_WRITES: Final = 32
"""Less output than this cannot have filled a socket, so no thread is waiting for room in it."""


@dataclass(slots=True)
class Connection:
    """`local` is the harness' end of the server's socket."""

    number: int
    peer: str
    local: socket.socket
    unsent: bytearray = field(default_factory=bytearray)
    """Data that have arrived, but for which the server's socket has no room yet."""
    is_ending: bool = False
    """The peer sends no more, which the server learns after `unsent`."""
    uncredited: int = 0
    room: int = ROOM_BYTES
    traceparent: str = ""
    options: SocketOptions = field(default_factory=SocketOptions)
    reader: int = -1
    """The thread that took the last data. It is tried first, as it will probably take the next."""


class Connections:
    """The public methods handle the simulator's events of the same names, as `inside/endpoints.py` does for
    Python programs. `name` is the prefix of the sockets' names, and `act` asks the simulator for an
    action."""

    def __init__(
        self, name: str, page: Page, threads: Threads, act: Callable[[actions.Action], None]
    ) -> None:
        self._name = name
        self._page = page
        self._threads = threads
        self._act = act
        self._listeners: dict[int, str] = {}
        """The address that the server has bound, by port."""
        self._open: dict[int, Connection] = {}
        self._by_file: dict[int, Connection] = {}
        self._output = select.epoll()

    # The server's requests ---------------------------------------------------------------------------

    def listen(self, thread: int, host: str, port: int, backlog: int, _: int) -> None:
        self._listeners[port] = f"{host}:{port}"
        self._act(actions.Listen(port, backlog))

    def set_option(self, thread: int, peer: str, level: int, name: int, value: int) -> None:
        for connection in self._open.values():
            if connection.peer == peer:
                with suppress(OSError):
                    connection.options.set((level, name), value)
                self._act(actions.SetPatience(connection.number, *connection.options.patience()))

    # The simulator's events --------------------------------------------------------------------------

    def accepted(self, port: int, number: int, peer: tuple[str, int]) -> None:
        """To the server, every peer is on loopback, as on the cluster `local`. Servers reject others by
        default."""
        self._act(actions.Take(port, number))
        local, address = socket.socket(socket.AF_UNIX), f"127.0.0.1:{FIRST_PORT + -number % PORTS}"
        local.setblocking(False)
        local.bind(f"\0{self._name}/{address}/{number}")
        if local.connect_ex(f"\0{self._name}/{self._listeners[port]}"):  # the server has closed its listener
            local.close()
            self._act(actions.Abort(number))
            self._act(actions.Unlisten(port))
            return
        self._open[number] = self._by_file[local.fileno()] = Connection(number, address, local)
        self._output.register(local, select.EPOLLIN)
        self._wake_all()

    def data(self, number: int, data: bytes, traceparent: str) -> None:
        if connection := self._open.get(number):
            connection.unsent += data
            connection.traceparent = traceparent
            self._feed(connection)

    def ended(self, number: int) -> None:
        if connection := self._open.get(number):
            connection.is_ending = True
            self._feed(connection)

    def reset(self, number: int, *reason: Any) -> None:
        """The server sees the end of the connection, and its next write fails."""
        if connection := self._open.get(number):
            self._forget(connection)
            self._wake_all()

    def room(self, number: int, size: int) -> None:
        if connection := self._open.get(number):
            if connection.room <= 0 < connection.room + size:
                self._output.register(connection.local, select.EPOLLIN)
            connection.room += size

    # Moving data -------------------------------------------------------------------------------------

    def settle(self) -> None:
        """Lets the server run until it waits, and sends all that it has written."""
        self._threads.run()
        for connection in [each for each in self._open.values() if each.unsent]:
            self._feed(connection)
        written: dict[int, bytearray] = {}
        endings: dict[int, actions.Action] = {}
        causes = {}
        while ready := sorted([self._by_file[file] for file, _ in self._output.poll(0)], key=_age):
            size = 0
            for connection in ready:
                causes[connection.number] = connection.traceparent
                size += self._read(connection, written.setdefault(connection.number, bytearray()), endings)
            is_much, self._page.writes = size >= FEW_BYTES or self._page.writes >= FEW_WRITES, 0
            if is_much:
                self._wake_all()
        for number, data in written.items():
            if data:
                self._act(actions.Send(number, bytes(data), causes[number]))
            if number in endings:
                self._act(endings[number])

    def close(self) -> None:
        for connection in self._open.values():
            connection.local.close()
        self._output.close()

    def _read(self, connection: Connection, into: bytearray, endings: dict[int, actions.Action]) -> int:
        ending: type[actions.Close | actions.Abort] = actions.Close
        try:
            data = connection.local.recv(min(connection.room, CREDIT_BYTES))
        except ConnectionResetError:  # the server has closed it without reading everything
            data, ending = b"", actions.Abort
        into += data
        if not data:
            endings[connection.number] = ending(connection.number)
            self._forget(connection)
            return 0
        connection.room -= len(data)
        if connection.room <= 0:
            self._output.unregister(connection.local)
        return len(data)

    def _feed(self, connection: Connection) -> None:
        while connection.unsent:
            try:
                size = connection.local.send(connection.unsent, socket.MSG_NOSIGNAL)
            except BlockingIOError:
                return
            except ConnectionError:  # `settle` finds the end
                connection.unsent.clear()
                return
            del connection.unsent[:size]
            connection.uncredited += size
            if connection.uncredited >= CREDIT_BYTES:
                self._act(actions.GiveRoom(connection.number, connection.uncredited))
                connection.uncredited = 0
            self._wake_reader(connection)
        if connection.is_ending:
            connection.local.shutdown(socket.SHUT_WR)
            self._wake_all()

    def _wake_reader(self, connection: Connection) -> None:
        """Wakes one thread after the other until the data are taken. Nobody knows which thread polls which
        socket, but a thread that is woken in vain just parks again."""
        threads = self._threads
        if connection.reader >= 0:
            threads.wake(connection.reader)
            threads.run()
        for number in reversed(threads.polling()) if _is_unread(connection.local) else ():
            threads.wake(number)
            threads.run()
            if not _is_unread(connection.local):
                connection.reader = number
                return

    def _wake_all(self) -> None:
        self._threads.wake(*self._threads.polling())
        self._threads.run()

    def _forget(self, connection: Connection) -> None:
        del self._open[connection.number], self._by_file[connection.local.fileno()]
        if connection.room > 0:
            self._output.unregister(connection.local)
        connection.local.close()


def _age(connection: Connection) -> int:
    return -connection.number


def _is_unread(local: socket.socket) -> bool:
    return any(fcntl.ioctl(local, termios.TIOCOUTQ, bytes(4)))
