"""Opens sockets inside a lab's client namespace.

A socket belongs for good to the network namespace of the thread that created it. So a new thread enters the
namespace, connects and ends; no other thread leaves the machine's namespace.
"""

from __future__ import annotations

import ctypes
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from msgspec import Struct

_CLONE_NEWNET: Final = 0x40000000


class ClientNamespace(Struct, frozen=True):
    """`path` is the namespace's file."""

    path: Path

    def dial(self, address: str, port: int, timeout_s: float) -> socket.socket:
        """Returns a connected socket; raises `OSError`."""

        def connect() -> socket.socket:
            self.enter()
            return socket.create_connection((address, port), timeout=timeout_s)

        with ThreadPoolExecutor(1) as new_thread:
            return new_thread.submit(connect).result()

    def enter(self) -> None:
        """Moves the calling thread into the namespace, for good. Raises `OSError`."""
        descriptor = os.open(self.path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            # os.setns needs Python 3.12
            if ctypes.CDLL(None, use_errno=True).setns(descriptor, _CLONE_NEWNET) != 0:
                number = ctypes.get_errno()
                raise OSError(number, f"cannot enter the lab's namespace: {os.strerror(number)}")
        finally:
            os.close(descriptor)
