"""`socket.socket` of a simulated process: TCP, UDP and local sockets between simulated hosts."""

from __future__ import annotations

import errno
import os
import socket
from itertools import count
from typing import Any

from stormcellar.harness.simulator.inside.endpoints import (
    ROOM_BYTES,
    Endpoint,
    connections,
    end_connection,
    listeners,
    receivers,
)
from stormcellar.harness.simulator.inside.kernel import error, kernel
from stormcellar.harness.simulator.inside.polling import open_files
from stormcellar.harness.simulator.inside.sharing import shareable_modules
from stormcellar.marks import declare
from stormcellar.trace_context import traceparent

FIRST_PORT, PORTS = 32_768, 28_000
"""Those of outgoing connections."""

_real = socket.socket
_numbers = count(1)


class Socket:
    """Replaces `socket.socket`."""

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:
        self._io_refs = 0
        self._closed = False
        self._is_gone = False
        """Really closed: no file object of it is open any more."""
        self._timeout = socket.getdefaulttimeout()
        self.family = socket.AF_INET if family == -1 else socket.AddressFamily(family)
        kind = socket.SOCK_STREAM if type == -1 else type
        if kind & getattr(socket, "SOCK_NONBLOCK", 0):
            self._timeout = 0.0
        self.type = socket.SocketKind(kind & 0xF)
        self.proto = max(proto, 0)
        if fileno is None:
            self._end = Endpoint()
            if self.type == socket.SOCK_DGRAM:
                self._end.state = "datagrams"
        elif isinstance(end := open_files.get(fileno), Endpoint):
            self._end = end
            if end.state == "datagrams":
                self.type = socket.SOCK_DGRAM
        else:
            raise error(errno.EBADF)

    # Options -----------------------------------------------------------------------------------------

    def settimeout(self, value: float | None) -> None:
        if value is not None and value < 0:
            raise ValueError("Timeout value out of range")
        self._timeout = value
        self._end.is_blocking = value is None

    def gettimeout(self) -> float | None:
        return self._timeout

    def setblocking(self, flag: bool) -> None:
        self.settimeout(None if flag else 0.0)

    def getblocking(self) -> bool:
        return self._timeout != 0.0

    def setsockopt(self, *option: Any) -> None:
        """Has no effect."""

    def getsockopt(self, level: int, option: int, buffer: int = 0) -> Any:
        if (level, option) == (socket.SOL_SOCKET, socket.SO_ERROR):
            number, self._end.error = self._end.error, 0
            return number
        if (level, option) == (socket.SOL_SOCKET, socket.SO_TYPE):
            return int(self.type)
        if (level, option) == (socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            return int(self._end.state == "listening")
        if level == socket.SOL_SOCKET and option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            return ROOM_BYTES
        return bytes(buffer) if buffer else 0

    def get_inheritable(self) -> bool:
        return False

    def set_inheritable(self, inheritable: bool) -> None: ...

    def fileno(self) -> int:
        return -1 if self._is_gone else self._end.fd

    def getsockname(self) -> Any:
        self._check_open()
        return self._end.own

    def getpeername(self) -> Any:
        if self._end.peer is None:
            raise error(errno.ENOTCONN)
        return self._end.peer

    # Connections -------------------------------------------------------------------------------------

    def bind(self, address: Any) -> None:
        self._check_open()
        end = self._end
        if self.family == getattr(socket, "AF_UNIX", None):
            if os.path.exists(address):
                raise error(errno.EADDRINUSE)
            open(address, "x").close()
            end.own = address
            return
        host, port = address[:2]
        taken = receivers if end.state == "datagrams" else listeners
        if port in taken:
            raise error(errno.EADDRINUSE)
        kernel.address_of(host)
        end.own = (host or "0.0.0.0", port or _new_port())
        if end.state == "datagrams":
            self._receive_datagrams()

    def listen(self, backlog: int = 128) -> None:
        end = self._end
        if end.state == "listening":
            return
        if end.own == ("0.0.0.0", 0):
            end.own = ("0.0.0.0", _new_port())
        if (port := _port_of(end)) in listeners:
            raise error(errno.EADDRINUSE)
        if not listeners:
            kernel.act("loaded", shareable_modules())
            declare()
        end.state = "listening"
        listeners[port] = end
        kernel.act("listen", port)

    def accept(self) -> tuple[Socket, Any]:
        self._wait(lambda: self._end.arrived or self._end.state != "listening")
        if not self._end.arrived:
            raise error(errno.EINVAL)
        end = self._end.arrived.popleft()
        accepted = Socket(self.family, self.type, self.proto, end.fd)
        return accepted, end.peer

    def connect(self, address: Any) -> None:
        end = self._end
        self._check_open()
        if end.state == "datagrams":
            end.peer = (kernel.address_of(address[0]), address[1])
            self._receive_datagrams()
            return
        if end.state == "new":
            self._begin(address)
            if self._timeout == 0.0:
                raise BlockingIOError(errno.EINPROGRESS, os.strerror(errno.EINPROGRESS))
        elif end.state == "connecting" and self._timeout == 0.0:
            raise BlockingIOError(errno.EALREADY, os.strerror(errno.EALREADY))
        elif end.state == "connected":
            raise error(errno.EISCONN)
        self._wait(lambda: end.state == "connected" or end.error)
        if end.error:
            number, end.error = end.error, 0
            raise error(number)

    def _begin(self, address: Any) -> None:
        end = self._end
        end.number = next(_numbers)
        if isinstance(address, (str, bytes)):  # a local socket
            host, port, end.peer = kernel.address, address, address
            end.own = ""
        else:
            host, port = kernel.address_of(address[0]), address[1]
            end.peer = (host, port)
            end.own = (kernel.address, _new_port() if end.own[1] == 0 else end.own[1])
        end.state = "connecting"
        connections[end.number] = end
        kernel.act("connect", end.number, host, port, end.own)

    def connect_ex(self, address: Any) -> int:
        try:
            self.connect(address)
        except OSError as failure:
            if failure.errno is None:  # a timeout
                return errno.EAGAIN
            return failure.errno
        return 0

    # Data --------------------------------------------------------------------------------------------

    def recv(self, size: int, flags: int = 0) -> bytes:
        end = self._end
        if end.state == "datagrams":
            return self.recvfrom(size, flags)[0]
        if not end.received:
            self._wait(lambda: end.received or end.is_ended or end.error, flags)
        if end.error and not end.received:
            number, end.error = end.error, 0
            raise error(number)
        if end.state not in ("connected", "closed"):
            raise error(errno.ENOTCONN)
        if end.other is None:  # what this task or thread sends from now on belongs to the same operation
            traceparent.set(end.traceparent)
        data = bytes(end.received[:size])
        if not flags & socket.MSG_PEEK:
            del end.received[:size]
        return data

    def recv_into(self, buffer: Any, size: int = 0, flags: int = 0) -> int:
        view = memoryview(buffer).cast("B")
        data = self.recv(size or len(view), flags)
        view[: len(data)] = data
        return len(data)

    def recvfrom(self, size: int, flags: int = 0) -> tuple[bytes, Any]:
        if self._end.state != "datagrams":
            return self.recv(size, flags), None
        self._wait(lambda: self._end.arrived, flags)
        data, sender = self._end.arrived[0] if flags & socket.MSG_PEEK else self._end.arrived.popleft()
        return data[:size], sender

    def recvfrom_into(self, buffer: Any, size: int = 0, flags: int = 0) -> tuple[int, Any]:
        data, sender = self.recvfrom(size or len(buffer), flags)
        memoryview(buffer).cast("B")[: len(data)] = data
        return len(data), sender

    def recvmsg(self, size: int, ancillary: int = 0, flags: int = 0) -> tuple[bytes, list[Any], int, Any]:
        data, sender = self.recvfrom(size, flags)
        return data, [], 0, sender

    def recvmsg_into(
        self, buffers: Any, ancillary: int = 0, flags: int = 0
    ) -> tuple[int, list[Any], int, Any]:
        size, sender = self.recvfrom_into(next(iter(buffers)), 0, flags)
        return size, [], 0, sender

    def send(self, data: Any, flags: int = 0) -> int:
        end = self._end
        if end.state == "datagrams":
            return self.sendto(data, end.peer)
        self._check_open()
        if end.error:
            number, end.error = end.error, 0
            raise error(number)
        if end.state == "connecting" or (end.state == "connected" and end.room <= 0):
            self._wait(lambda: end.room > 0 or end.error or end.is_shut, flags)
        if end.state != "connected" or end.is_shut or end.error:
            raise error(errno.EPIPE if end.state in ("connected", "closed") else errno.ENOTCONN)
        sent = bytes(memoryview(data).cast("B")[: end.room])
        if end.other is not None:
            end.other.received += sent
            end.other.changed()
        elif sent:
            end.room -= len(sent)
            kernel.act("data", end.number, sent, end.room <= 0, traceparent.get())
        return len(sent)

    def sendall(self, data: Any, flags: int = 0) -> None:
        view = memoryview(data).cast("B")
        while view:
            view = view[self.send(view, flags) :]

    def sendmsg(self, buffers: Any, ancillary: Any = (), flags: int = 0, address: Any = None) -> int:
        data = b"".join(buffers)
        return self.send(data, flags) if address is None else self.sendto(data, address)

    def sendto(self, data: Any, *more: Any) -> int:
        address = more[-1]
        if self._end.state != "datagrams" or address is None:
            return self.send(data)
        self._receive_datagrams()
        size = len(data)
        kernel.act("datagram", self._end.own[1], kernel.address_of(address[0]), address[1], bytes(data))
        return size

    def shutdown(self, how: int) -> None:
        end = self._end
        if end.state != "connected":
            raise error(errno.ENOTCONN)
        if how in (socket.SHUT_WR, socket.SHUT_RDWR) and not end.is_shut:
            end.is_shut = True
            if end.other is not None:
                end.other.is_ended = True
                end.other.changed()
            else:
                kernel.act("shut", end.number)
        if how in (socket.SHUT_RD, socket.SHUT_RDWR):
            end.is_ended = True
        end.changed()

    # The end -----------------------------------------------------------------------------------------

    def _real_close(self, *args: Any) -> None:
        if self._is_gone:
            return
        self._is_gone = True
        end = self._end
        end.references -= 1
        if end.references:
            return
        if end.state == "listening":
            del listeners[_port_of(end)]
            kernel.act("unlisten", _port_of(end))
            for waiting in end.arrived:
                end_connection(waiting)
        elif end.state == "datagrams":
            receivers.pop(end.own[1], None)
        else:
            end_connection(end)
        end.state = "closed"
        end.forget()

    def detach(self) -> int:
        self._closed = self._is_gone = True
        return self._end.fd

    def dup(self) -> Socket:
        copy = Socket(self.family, self.type, self.proto, self._end.fd)
        self._end.references += 1
        copy._timeout = self._timeout
        return copy

    # The same as in Python's own class, which is written in Python
    makefile = _real.makefile
    close: Any = _real.close
    _decref_socketios = _real._decref_socketios  # type: ignore[attr-defined]
    sendfile = _real.sendfile
    _sendfile_use_sendfile = _real._sendfile_use_sendfile  # type: ignore[attr-defined]
    _sendfile_use_send = _real._sendfile_use_send  # type: ignore[attr-defined]
    _check_sendfile_params = _real._check_sendfile_params  # type: ignore[attr-defined]

    def __enter__(self) -> Socket:
        return self

    def __exit__(self, *error: object) -> None:
        if not self._closed:
            self.close()

    def __repr__(self) -> str:
        return f"<socket.socket fd={self.fileno()}, laddr={self._end.own}, raddr={self._end.peer}>"

    def __del__(self) -> None:
        if not getattr(self, "_closed", True):
            self.close()

    # Waiting -----------------------------------------------------------------------------------------

    def _check_open(self) -> None:
        if self._is_gone:
            raise error(errno.EBADF)

    def _wait(self, has_happened: Any, flags: int = 0) -> None:
        """Raises BlockingIOError or TimeoutError."""
        self._check_open()
        if has_happened():
            return
        can_wait = self._timeout or (self._timeout is None and self._end.is_blocking)
        if not can_wait or flags & getattr(socket, "MSG_DONTWAIT", 0):
            raise error(errno.EAGAIN)
        until = None if self._timeout is None else kernel.now + int(self._timeout * 1e9)
        while not has_happened():
            if until is not None and kernel.now >= until:
                raise TimeoutError("timed out")
            self._end.wait(until)
            self._check_open()

    def _receive_datagrams(self) -> None:
        """Binds the socket to a port, unless it is."""
        end = self._end
        if not end.own[1]:
            end.own = (kernel.address, _new_port())
        if end.own[1] not in receivers:
            receivers[end.own[1]] = end
            kernel.act("receive", end.own[1])


def socketpair(family: int | None = None, type: int = socket.SOCK_STREAM, proto: int = 0) -> Any:
    pair = (Socket(family or 1, type, proto), Socket(family or 1, type, proto))
    for own, other in (pair, pair[::-1]):
        own._end.state, own._end.own, own._end.peer, own._end.other = "connected", "", "", other._end
    return pair


def _port_of(end: Endpoint) -> Any:
    return end.own if isinstance(end.own, (str, bytes)) else end.own[1]


def _new_port() -> int:
    return FIRST_PORT + next(_numbers) % PORTS


def install() -> None:
    socket.socket = socket.SocketType = Socket  # type: ignore[misc, assignment]
    socket.socketpair = socketpair
    socket.fromfd = lambda fd, family, type, proto=0: Socket(family, type, proto, fd).dup()  # type: ignore
