"""`socket.socket` of a simulated process: TCP, UDP and local sockets between simulated hosts."""

from __future__ import annotations

import errno
import operator
import os
import socket
import stat
import struct
from collections.abc import Callable
from itertools import count
from typing import Any

from stormcellar.harness.simulator.inside import options
from stormcellar.harness.simulator.inside.boundary import REAL_SOCKET, refuse, refuse_escape
from stormcellar.harness.simulator.inside.endpoints import (
    Endpoint,
    connections,
    end_connection,
    lingering,
    listeners,
    receivers,
    stop_listening,
)
from stormcellar.harness.simulator.inside.kernel import ANY_HOSTS, error, is_loopback, kernel
from stormcellar.harness.simulator.inside.polling import open_files
from stormcellar.harness.simulator.inside.sharing import inherited, shareable_modules
from stormcellar.harness.simulator.protocol import actions
from stormcellar.marks import declare
from stormcellar.trace_context import traceparent

FIRST_PORT, PORTS = 32_768, 28_000
"""The ports of outgoing connections."""
DATAGRAM_MAX_BYTES = 65_507
BACKLOG_MAX = 4_096
PIPE_BUF = 4_096
"""A write of up to this many bytes into a pipe is never split, so that it does not mix with others."""
SO_PROTOCOL, SO_DOMAIN = 38, 39
MSG_NOSIGNAL, MSG_MORE = 0x4000, 0x8000
FLAGS = int(socket.MSG_PEEK | socket.MSG_WAITALL | socket.MSG_DONTWAIT | MSG_NOSIGNAL | MSG_MORE)
PEEK, WAITALL, DONTWAIT = int(socket.MSG_PEEK), int(socket.MSG_WAITALL), int(socket.MSG_DONTWAIT)

_real = socket.socket
_numbers = count(1)
_reporter = 0
"""The last process that has reported its modules."""


class Socket:
    """Replaces `socket.socket`."""

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:
        self._io_refs = 0
        self._closed = self._is_gone = True
        """`_is_gone` means that the socket is really closed, because none of its file objects is open any
        more."""
        kind = socket.SOCK_STREAM if type == -1 else type & 0xF
        if fileno is None:
            family = socket.AF_INET if family == -1 else family
            if family not in (socket.AF_INET, socket.AF_INET6, socket.AF_UNIX):
                raise error(errno.EAFNOSUPPORT)  # as on a kernel that was built without it
            if kind not in (socket.SOCK_STREAM, socket.SOCK_DGRAM) or proto not in (-1, 0, 6, 17):
                raise error(errno.EPROTONOSUPPORT)
            self._end = Endpoint(family)
            if kind == socket.SOCK_DGRAM:
                self._end.state = "datagrams"
        elif isinstance(end := open_files.get(operator.index(fileno)), Endpoint):
            self._end = end
        else:
            raise error(errno.EBADF)
        self._closed = self._is_gone = False
        self.family = socket.AddressFamily(self._end.family)
        self.type = socket.SOCK_DGRAM if self._end.state == "datagrams" else socket.SOCK_STREAM
        self.proto = max(proto, 0)
        self._timeout = socket.getdefaulttimeout()
        if type != -1 and type & getattr(socket, "SOCK_NONBLOCK", 0):
            self.settimeout(0.0)

    # Options -----------------------------------------------------------------------------------------

    def settimeout(self, value: float | None) -> None:
        if value is not None and value < 0:
            raise ValueError("Timeout value out of range")
        self._check_open()
        self._timeout = None if value is None else float(value)
        self._end.is_blocking = value is None

    def gettimeout(self) -> float | None:
        return self._timeout

    timeout = property(gettimeout)

    def setblocking(self, flag: bool) -> None:
        self.settimeout(None if flag else 0.0)

    def getblocking(self) -> bool:
        return self._timeout != 0.0

    def setsockopt(self, level: int, option: int, value: Any, size: int = 0) -> None:
        self._check_open()
        end = self._end
        if level == options.TCP and (self.family == socket.AF_UNIX or self.type != socket.SOCK_STREAM):
            raise error(errno.EOPNOTSUPP if self.family == socket.AF_UNIX else errno.ENOPROTOOPT)
        before = end.options[options.SNDBUF]
        end.options.set((level, option), bytes(size) if value is None else value)
        end.room += end.options[options.SNDBUF] - before
        end.report_patience()

    def getsockopt(self, level: int, option: int, buffer: int = 0) -> Any:
        self._check_open()
        end, protocol = self._end, 6 if self.type == socket.SOCK_STREAM else 17
        facts: dict[int, int] = {
            socket.SO_TYPE: int(self.type),
            socket.SO_ACCEPTCONN: int(end.state == "listening"),
            SO_DOMAIN: int(self.family),
            SO_PROTOCOL: 0 if self.family == socket.AF_UNIX else protocol,
        }
        value: Any
        if (level, option) == (socket.SOL_SOCKET, socket.SO_ERROR):
            value = end.take_error()
        elif level == socket.SOL_SOCKET and option in facts:
            value = facts[option]
        else:
            value = end.options[level, option]
        data = value if isinstance(value, bytes) else struct.pack("i", value)
        return data[:buffer] if buffer else struct.unpack_from("i", data)[0]

    def get_inheritable(self) -> bool:
        return self._end.is_inheritable

    def set_inheritable(self, inheritable: bool) -> None:
        self._end.is_inheritable = bool(inheritable)

    def fileno(self) -> int:
        return -1 if self._is_gone else self._end.fd

    # Addresses ---------------------------------------------------------------------------------------

    def getsockname(self) -> Any:
        self._check_open()
        return self._shown(self._end.own)

    def getpeername(self) -> Any:
        self._check_open()
        if self._end.peer is None or self._end.state not in ("connected", "datagrams"):
            raise error(errno.ENOTCONN)
        return self._shown(self._end.peer)

    def _shown(self, address: Any) -> Any:
        """An address in the form of this socket's family. All hosts have IPv4 addresses."""
        if not isinstance(address, tuple):
            return address
        host, port = address
        if self.family == socket.AF_INET:
            return ("127.0.0.1" if host == "::1" else host), port
        return ("::" if host in ANY_HOSTS else host if ":" in host else f"::ffff:{host}"), port, 0, 0

    def _parsed(self, address: Any) -> tuple[str, int]:
        is_v6 = self.family == socket.AF_INET6
        if not isinstance(address, tuple) or not 2 <= len(address) <= (4 if is_v6 else 2):
            raise TypeError(f"{self.family.name} address must be a pair (host, port)")
        if not 0 <= operator.index(address[1]) <= 0xFFFF:
            raise OverflowError("port must be 0-65535.")
        return "::1" if is_v6 and address[0] == "localhost" else kernel.resolve(address[0]), int(address[1])

    def _target(self, address: Any) -> tuple[tuple[str, int], str]:
        """The address of a peer, and the host that this socket has for it."""
        host, port = self._parsed(address)
        if host in ANY_HOSTS:
            host = "::1" if host == "::" else "127.0.0.1"
        return (host, port), host if is_loopback(host) else kernel.address

    def bind(self, address: Any) -> None:
        self._check_open()
        end = self._end
        if end.port:
            raise error(errno.EINVAL)
        if self.family == socket.AF_UNIX:
            self._bind_path(address)
            return
        host, port = self._parsed(address)
        if kernel.address_of(host) != kernel.address:
            raise error(errno.EADDRNOTAVAIL)
        if port:
            self._check_free(port)
        end.port = port or _new_port()
        end.own = (host, end.port)
        if end.state == "datagrams":
            self._receive_datagrams()

    def _bind_path(self, address: Any) -> None:
        if self._end.state == "datagrams":
            refuse("binds a local socket for datagrams")
        path = _path_of(address)
        if not path.startswith("\0"):
            try:
                os.mknod(path, stat.S_IFSOCK | 0o777)
            except FileExistsError:
                raise error(errno.EADDRINUSE) from None
            os.utime(path, (0, 0))  # the mark of the simulation's own sockets (`isolation/sockets.c`)
        self._end.own = os.fsencode(path) if path.startswith("\0") else _decoded(address)
        self._end.port = path

    def _check_free(self, port: int) -> None:
        """Without SO_REUSEADDR a port is also taken by its connections, and for a minute after them."""
        end = self._end
        holder = (receivers if end.state == "datagrams" else listeners).get(port)
        kind = "receiver" if end.state == "datagrams" else "listener"
        is_foreign = holder is None and kernel.has_relatives and kernel.call(actions.IsRouted, (kind, port))
        if end.options[options.REUSEPORT] and (is_foreign or (holder and holder.options[options.REUSEPORT])):
            refuse("shares a port between two sockets")
        if holder is not None or is_foreign:
            raise error(errno.EADDRINUSE)
        if end.state == "datagrams" or end.options[options.REUSEADDR] or end.options[options.REUSEPORT]:
            return
        others = (other for other in open_files.values() if isinstance(other, Endpoint))
        is_held = any(other.port == port and other.state in ("new", "connected") for other in others)
        if is_held or lingering.get(port, 0) > kernel.now:
            raise error(errno.EADDRINUSE)

    # Connections -------------------------------------------------------------------------------------

    def listen(self, backlog: int = 128) -> None:
        self._check_open()
        end = self._end
        if end.state not in ("new", "listening") or (self.family == socket.AF_UNIX and not end.port):
            raise error(errno.EOPNOTSUPP if end.state == "datagrams" else errno.EINVAL)
        if not end.port:
            self.bind(("", 0))
        if listeners.get(end.port, end) is not end:
            self._check_free(end.port)
        if not listeners:
            _report_modules()
        end.state = "listening"
        listeners[end.port] = end
        kernel.act(actions.Listen, end.port, min(max(operator.index(backlog), 0), BACKLOG_MAX))

    def accept(self) -> tuple[Socket, Any]:
        self._wait(lambda: self._end.arrived or self._end.state != "listening")
        if self._end.state != "listening":
            raise error(errno.EOPNOTSUPP if self._end.state == "datagrams" else errno.EINVAL)
        end = self._end.arrived.popleft()
        end.is_queued = False
        kernel.act(actions.Take, end.port, end.number)
        if _reporter != kernel.pid:  # a worker that has inherited its listener
            _report_modules()
        return Socket(self.family, self.type, self.proto, end.fd), self._shown(end.peer)

    def connect(self, address: Any) -> None:
        end = self._end
        self._check_open()
        if end.state == "datagrams":
            if self.family == socket.AF_UNIX:
                refuse("connects a local socket for datagrams")
            end.peer, own = self._target(address)
            self._receive_datagrams()
            end.own = (own, end.port) if end.own[0] in ANY_HOSTS else end.own
            return
        pending = errno.EALREADY
        if end.state == "new":
            self._begin(address)
            pending = errno.EINPROGRESS
        elif not end.is_outcome_due:
            raise error(errno.EISCONN)
        try:
            self._wait(lambda: end.state != "connecting", limit=options.SNDTIMEO)
        except BlockingIOError:
            raise error(pending) from None
        end.is_outcome_due = False
        if end.state == "refused":  # the socket can be connected again
            end.state, end.peer = "new", None
            raise error(end.take_error() or errno.ECONNABORTED)

    def _begin(self, address: Any) -> None:
        end = self._end
        port: int | str
        if self.family == socket.AF_UNIX:
            host, port, end.peer = kernel.address, _path_of(address), address
            if not port.startswith("\0"):
                status = os.stat(port)  # raises if there is no such file
                if stat.S_ISSOCK(status.st_mode) and status.st_mtime:
                    refuse_escape(REAL_SOCKET, port)
        else:
            end.peer, own = self._target(address)
            host, port = kernel.address_of(end.peer[0]), end.peer[1]
            end.own = (own, end.port or _new_port())
        end.number = next(_numbers)
        end.state, end.is_outcome_due = "connecting", True
        connections[end.number] = end
        kernel.act(actions.Connect, end.number, host, port, end.own)
        end.report_patience(is_new=True)

    def connect_ex(self, address: Any) -> int:
        try:
            self.connect(address)
        except socket.gaierror:
            raise
        except OSError as failure:
            if failure.errno is None:  # a timeout
                return errno.EAGAIN
            return failure.errno
        return 0

    # Receiving ---------------------------------------------------------------------------------------

    def recv(self, size: int, flags: int = 0) -> bytes:
        return self._receive(size, flags)[0]

    def recvfrom(self, size: int, flags: int = 0) -> tuple[bytes, Any]:
        return self._receive(size, flags)[:2]

    def recvmsg(self, size: int, ancillary: int = 0, flags: int = 0) -> tuple[bytes, list[Any], int, Any]:
        if ancillary < 0:
            raise ValueError("invalid ancillary data buffer length")
        data, sender, found = self._receive(size, flags)
        return data, [], found, sender

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        return _copy_into(buffer, self.recv(_capacity(buffer, nbytes), flags))

    def recvfrom_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> tuple[int, Any]:
        data, sender = self.recvfrom(_capacity(buffer, nbytes), flags)
        return _copy_into(buffer, data), sender

    def recvmsg_into(
        self, buffers: Any, ancillary: int = 0, flags: int = 0
    ) -> tuple[int, list[Any], int, Any]:
        buffers, done = list(buffers), 0
        data, sender, found = self._receive(sum(map(_capacity, buffers)), flags)
        for buffer in buffers:
            done += _copy_into(buffer, data[done : done + _capacity(buffer)])
        return len(data), [], found, sender

    def _receive(self, size: int, flags: int) -> tuple[bytes, Any, int]:
        """Returns the data, their sender, and the flags for `recvmsg`."""
        flags = self._checked(flags)
        if size < 0:
            raise ValueError("negative buffersize in recv")
        if self._end.state == "datagrams":
            return self._receive_datagram(size, flags)
        if not size:
            return b"", None, 0
        data = self._read(size, flags)
        if flags & WAITALL and not flags & PEEK and self._blocks(flags):
            while 0 < len(data) < size and (self._end.received or not self._end.error):
                try:
                    more = self._read(size - len(data), flags)
                except OSError as failure:  # the data come first, and the error stays for the next call
                    self._end.error = 0 if failure.errno == errno.EAGAIN else failure.errno or 0
                    break
                if not more:
                    break
                data += more
        return data, None, 0

    def _read(self, size: int, flags: int) -> bytes:
        end = self._end
        if not end.received:
            alive = ("connecting", "connected")
            self._wait(lambda: end.received or end.is_ended or end.state not in alive, flags)
        if not end.received:
            if end.error and (not end.is_ended or end.other is not None):
                raise error(end.take_error())
            if end.state in ("new", "listening"):
                raise error(errno.ENOTCONN)
        # What this task or thread sends from now on belongs to the same operation. A server's greeting has
        # none, and must not make a client forget its own.
        if end.other is None and (end.traceparent or end.number < 0):
            traceparent.set(end.traceparent)
        data = bytes(end.received[:size])
        if data and not flags & PEEK:
            end.consume(len(data))
        return data

    def _receive_datagram(self, size: int, flags: int) -> tuple[bytes, Any, int]:
        end = self._end
        self._wait(lambda: end.arrived or end.error or end.is_ended, flags)
        if end.error:
            raise error(end.take_error())
        if not end.arrived:
            return b"", None, 0
        data, sender = end.arrived[0]
        if not flags & PEEK:
            end.take_datagram()
        return data[:size], self._shown(sender), int(socket.MSG_TRUNC) if len(data) > size else 0

    def _receive_datagrams(self) -> None:
        """Binds the socket to a port, unless it is bound."""
        end = self._end
        if not end.port:
            end.port = _new_port()
            end.own = ("0.0.0.0", end.port)
        if end.port not in receivers:
            receivers[end.port] = end
            kernel.act(actions.Receive, end.port)

    # Sending -----------------------------------------------------------------------------------------

    def send(self, data: Any, flags: int = 0) -> int:
        """A blocking socket waits until it has sent everything, and any other sends what has room."""
        size, flags = memoryview(data).nbytes, self._checked(flags)
        if self._end.state == "datagrams":
            return self._send_datagram(bytes(data), None)
        sent = self._write(data, 0, flags)
        while sent < size and self._blocks(flags):
            try:
                sent += self._write(data, sent, flags)
            except OSError:
                break
        return sent

    def sendall(self, data: Any, flags: int = 0) -> None:
        """The timeout applies to the whole call."""
        size, flags, began = memoryview(data).nbytes, self._checked(flags), kernel.now
        if self._end.state == "datagrams":
            self._send_datagram(bytes(data), None)
            return
        sent = self._write(data, 0, flags, began)
        while sent < size:
            sent += self._write(data, sent, flags, began)

    def sendto(self, data: Any, *more: Any) -> int:
        if len(more) not in (1, 2):
            raise TypeError(f"sendto() takes 2 or 3 arguments ({len(more) + 1} given)")
        flags = self._checked(more[0] if len(more) == 2 else 0)
        if self._end.state != "datagrams":
            return self.send(data, flags)
        return self._send_datagram(bytes(memoryview(data)), more[-1])

    def sendmsg(self, buffers: Any, ancillary: Any = (), flags: int = 0, address: Any = None) -> int:
        if list(ancillary):
            refuse("sends ancillary data, such as a descriptor")
        data = b"".join(buffers)
        return self.send(data, flags) if address is None else self.sendto(data, flags, address)

    def _write(self, data: Any, start: int, flags: int, began: int | None = None) -> int:
        end = self._end
        if end.is_pipe and end.room < (size := memoryview(data).nbytes) <= PIPE_BUF:
            self._wait(lambda: end.room >= size or end.is_shut, flags)
        part = piece(data, start, self._room(flags, began))
        self._end.put(part, traceparent.get())
        return len(part)

    def _room(self, flags: int = 0, began: int | None = None) -> int:
        """Waits until the connection takes data, and returns how many bytes it takes."""
        end = self._end
        if end.room <= 0 or end.state == "connecting":
            self._wait(
                lambda: (
                    end.state != "connecting" and (end.room > 0 or end.is_shut or end.state != "connected")
                ),
                flags,
                options.SNDTIMEO,
                began,
            )
        if end.error and end.other is None:
            raise error(end.take_error())
        if end.state != "connected" or end.is_shut:
            raise error(
                errno.ENOTCONN if self.family == socket.AF_UNIX and end.state == "new" else errno.EPIPE
            )
        return end.room

    def _send_datagram(self, data: bytes, address: Any) -> int:
        end = self._end
        if end.other is not None:
            end.other.add_datagram(data, None)
            return len(data)
        if self.family == socket.AF_UNIX:
            refuse("sends a datagram to a local socket")
        if address is None and end.peer is None:
            raise error(errno.EDESTADDRREQ)
        (host, port), own = self._target(end.peer if address is None else address)
        if len(data) > DATAGRAM_MAX_BYTES:
            raise error(errno.EMSGSIZE)
        if end.error or end.is_shut:
            raise error(end.take_error() or errno.EPIPE)
        self._receive_datagrams()
        kernel.act(actions.SendDatagram, (own, end.port), kernel.address_of(host), port, data)
        return len(data)

    # The end -----------------------------------------------------------------------------------------

    def shutdown(self, how: int) -> None:
        self._check_open()
        end = self._end
        if how not in (socket.SHUT_RD, socket.SHUT_WR, socket.SHUT_RDWR):
            raise error(errno.EINVAL)
        if end.state == "listening":
            if how != socket.SHUT_WR:
                stop_listening(end)
                end.state = "new"
        elif end.state == "connecting":
            end_connection(end, resets=True)
            end.fail(errno.ECONNRESET)
        elif end.state in ("connected", "datagrams"):
            if how != socket.SHUT_RD and not end.is_shut and end.state == "connected":
                if end.other is not None:
                    end.other.is_ended = True
                    end.other.changed()
                else:
                    end.linger()
                    kernel.act(actions.Shut, end.number)
            end.is_shut |= how != socket.SHUT_RD
            end.is_ended |= how != socket.SHUT_WR
        else:
            raise error(errno.ENOTCONN)
        end.changed()
        if end.state == "datagrams" and end.peer is None:  # Linux wakes its readers all the same
            raise error(errno.ENOTCONN)

    def _real_close(self, *args: Any) -> None:
        if self._is_gone:
            return
        self._is_gone = True
        end = self._end
        end.references -= 1
        if end.references:
            return
        if end.leave():
            end.withdraw()
            return
        if end.state == "listening":
            stop_listening(end)
        elif end.state != "datagrams":
            end_connection(end)
        elif receivers.pop(end.port, None):
            kernel.act(actions.Unreceive, end.port)
        end.state = "closed"
        end.forget()

    def detach(self) -> int:
        fd, self._closed, self._is_gone = self.fileno(), True, True
        return fd

    def dup(self) -> Socket:
        copy = Socket(self.family, self.type, self.proto, self.fileno())
        self._end.references += 1
        copy._timeout = self._timeout
        return copy

    # The same as in Python's own class, which is written in Python
    makefile = _real.makefile
    close: Any = _real.close
    _decref_socketios = _real._decref_socketios  # type: ignore[attr-defined]
    sendfile = _sendfile_use_send = _real._sendfile_use_send  # type: ignore[attr-defined]
    _check_sendfile_params = _real._check_sendfile_params  # type: ignore[attr-defined]
    __getstate__ = _real.__getstate__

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

    def _checked(self, flags: int) -> int:
        self._check_open()
        if unknown := operator.index(flags) & ~FLAGS:
            refuse(f"sends or receives with the flags {int(unknown):#x}")
        return int(flags)

    def _blocks(self, flags: int) -> bool:
        """Whether the kernel would wait. With a timeout it does not, because Python then waits by itself."""
        return self._timeout is None and self._end.is_blocking and not flags & DONTWAIT

    def _wait(
        self,
        has_happened: Callable[[], object],
        flags: int = 0,
        limit: tuple[int, int] = options.RCVTIMEO,
        began: int | None = None,
    ) -> None:
        """Raises BlockingIOError or TimeoutError. `limit` is the option that limits this kind of wait."""
        self._check_open()
        if has_happened():
            return
        if not self._timeout and not self._blocks(flags):
            raise error(errno.EAGAIN)
        seconds = self._timeout or self._end.options.timeout_s(limit)
        start = began if began is not None and self._timeout else kernel.now
        until = None if seconds is None else start + int(seconds * 1e9)
        while not has_happened():
            if until is not None and kernel.now >= until:
                raise TimeoutError("timed out") if self._timeout else error(errno.EAGAIN)
            self._end.wait(until)
            self._check_open()


def socketpair(family: int | None = None, type: int = socket.SOCK_STREAM, proto: int = 0) -> Any:
    pair = (Socket(socket.AF_UNIX, type, proto), Socket(socket.AF_UNIX, type, proto))
    for own, other in (pair, pair[::-1]):
        own._end.peer, own._end.other = "", other._end
        if own._end.state == "new":
            own._end.state = "connected"
    return pair


def _decoded(address: Any) -> str:
    return os.fsdecode(os.fsencode(address) if isinstance(address, str) else bytes(memoryview(address)))


def _path_of(address: Any) -> str:
    """The name of a local socket, which is the same from every working directory."""
    path = _decoded(address)
    return path if path.startswith("\0") else os.path.abspath(path)


def piece(data: Any, start: int, size: int) -> bytes:
    """Copies a part of a buffer. No method keeps a view in a variable, because the traceback of an error
    would keep the view alive, and the caller could not resize its `bytearray` while it handles the error."""
    return bytes(memoryview(data).cast("B")[start : start + size])


def _capacity(buffer: Any, size: int = 0) -> int:
    """The number of bytes to receive into a buffer. A `size` of 0 means as many as fit."""
    with memoryview(buffer) as view:
        if view.readonly:
            raise TypeError("the buffer must be a read-write bytes-like object")
        if not 0 <= size <= view.nbytes:
            raise ValueError("buffer too small for requested bytes")
        return size or view.nbytes


def _copy_into(buffer: Any, data: bytes) -> int:
    memoryview(buffer).cast("B")[: len(data)] = data
    return len(data)


def _report_modules() -> None:
    """Reports the imported modules. A process that has begun to serve has imported what it needs."""
    global _reporter
    _reporter = kernel.pid
    kernel.act(actions.Loaded, shareable_modules())
    declare(besides=inherited)


def number_apart(pid: int, program: int = 0) -> None:
    """Gives a child numbers of connections, and so ports, that its relatives do not use. `program` tells
    apart the programs that one process has been."""
    global _numbers
    _numbers = count(((program << 22) + pid) * 1_000_000_007)


def _new_port() -> int:
    return FIRST_PORT + next(_numbers) % PORTS


def install() -> None:
    socket.socket = socket.SocketType = Socket  # type: ignore[misc, assignment]
    socket.socketpair = socketpair
    socket.fromfd = lambda fd, family, type, proto=0: _copy(fd)  # type: ignore


def _copy(fd: int) -> Socket:
    copy = Socket(fileno=fd)
    copy._end.references += 1
    return copy
