"""Adapts gevent to the simulator when a program imports it, and refuses eventlet.

Both go below the module `socket`, to `_socket`, and bring event loops of their own. gevent lets others supply
the loop (`gevent_loop.py`). eventlet imports fresh copies of the standard library, which are not simulated.

`GEVENT_LOOP` therefore has no effect. Greenlets only switch where they would in production, so a driver
that blocks holds up its whole worker. c-ares and dnspython would ask a name server, and do not work.
"""

from __future__ import annotations

import _socket
import os
import socket
import ssl
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any

from stormcellar.harness.core.interfaces.way_out import WAY_OUT
from stormcellar.harness.simulator.inside import sockets, spawning
from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.gevent_loop import Loop
from stormcellar.harness.simulator.inside.polling import open_files
from stormcellar.harness.simulator.inside.redirection import RawFile
from stormcellar.harness.simulator.inside.tls import SecureSocket
from stormcellar.harness.statements.drivers.imports import after_import

NAMES = ("getaddrinfo", "gethostbyname", "gethostbyname_ex", "gethostbyaddr", "getnameinfo", "gethostname")
"""The functions of `_socket` that `names.py` replaces in `socket`."""


class RawSocket:
    """Replaces `_socket.socket`. gevent adds a slot for weak references, so this class must not have one."""

    __slots__ = ("simulated",)

    def __init__(self, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None) -> None:
        self.simulated = sockets.Socket(family, type, proto, fileno)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.simulated, name)

    def _accept(self) -> tuple[int, Any]:
        accepted, address = self.simulated.accept()
        return accepted.detach(), address

    # gevent looks for these in the class.

    def setblocking(self, flag: bool) -> None:
        self.simulated.setblocking(flag)

    def fileno(self) -> int:
        return self.simulated.fileno()

    def recvmsg(self, *values: Any) -> Any:
        return self.simulated.recvmsg(*values)

    def recvmsg_into(self, *values: Any) -> Any:
        return self.simulated.recvmsg_into(*values)

    def sendmsg(self, *values: Any) -> int:
        return self.simulated.sendmsg(*values)


class Tls:
    """Takes the place of the object in C through which gevent's `SSLSocket` encrypts. It never blocks."""

    def __init__(
        self,
        context: ssl.SSLContext,
        raw: RawSocket,
        server_side: bool,
        server_hostname: str | None = None,
        *,
        owner: object = None,
        session: ssl.SSLSession | None = None,
    ) -> None:
        self._raw = raw
        self._connected: SecureSocket | None = None
        self._context = context
        self._settings = {"server_side": server_side, "server_hostname": server_hostname, "session": session}

    @property
    def _secure(self) -> SecureSocket:
        """gevent makes this object before it connects."""
        if self._connected is None:
            plain = sockets.Socket(fileno=self._raw.fileno())
            plain.setblocking(False)
            fixed = {"do_handshake_on_connect": False, "suppress_ragged_eofs": False}
            self._connected = SecureSocket(plain, self._context, **self._settings, **fixed)
            self._connected._closed = True  # so that only `raw` closes the descriptor
        return self._connected

    def __getattr__(self, name: str) -> Any:
        return getattr(self._secure, name)

    def shutdown(self) -> RawSocket:
        self._secure.unwrap()
        return self._raw


class OsBeforeExec:
    """The module `os` for gevent's `subprocess`, which forks and then gives the pipes the standard
    descriptors. We only do that to the program that follows, because `redirection.py` cannot replace a pipe
    with which the caller itself was started."""

    def __getattr__(self, name: str) -> Any:
        return getattr(os, name)

    def dup2(self, fd: int, standard: int) -> None:
        fd = spawning.redirected.get(fd, fd)
        if fd in open_files or standard in open_files:
            spawning.redirected[standard] = fd
        else:
            os.dup2(fd, standard)


def _replace_sockets(_: ModuleType) -> None:
    vars(_socket).update({name: getattr(socket, name) for name in NAMES})
    vars(_socket).update(socket=RawSocket, socketpair=sockets.socketpair)


def _replace_loop(hub: Any) -> None:
    hub.Hub.loop_class = Loop


def _replace_tls(module: Any) -> None:
    module.SSLContext._wrap_socket = lambda *values, **named: Tls(*values, **named)


def _replace_files(module: Any) -> None:
    real = module.FileIO
    module.FileIO = lambda fd, *values: (RawFile if fd in open_files else real)(fd, *values)


def _refuse_eventlet(hubs: Any) -> None:
    """Importing eventlet does no harm, and many libraries do it to see whether it is installed."""
    why = f"which the simulation cannot control; use gevent or threads instead; {WAY_OUT}"
    hubs.use_hub = lambda *_: refuse("uses eventlet", why)


def _refuse_patching(patcher: Any) -> None:
    patcher.monkey_patch = lambda **_: sys.modules["eventlet.hubs"].use_hub()


AFTER_IMPORT: dict[str, Callable[[Any], None]] = {
    "gevent._config": _replace_sockets,  # the first module that gevent imports
    "gevent.hub": _replace_loop,
    "gevent.ssl": _replace_tls,
    "gevent._fileobjectposix": _replace_files,
    "gevent.subprocess": lambda module: vars(module).update(os=OsBeforeExec()),
    "eventlet.hubs": _refuse_eventlet,
    "eventlet.patcher": _refuse_patching,
}


def install() -> None:
    for name, adapt in AFTER_IMPORT.items():
        after_import(name, adapt)
