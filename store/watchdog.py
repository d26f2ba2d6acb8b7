"""Tells systemd that the node has started, and keeps telling it that the node's loop runs.

The protocol is that of sd_notify(3). Without systemd's variables in the environment, nothing is sent.
"""

from __future__ import annotations

import os
import re
import socket
from contextlib import suppress
from typing import Final

import trio

SIGNS_PER_PERIOD: Final = 4


def report_ready() -> None:
    _notify(b"READY=1")


async def keep_reporting() -> None:
    """Returns at once if the unit has no watchdog."""
    period_us = int(os.environ.get("WATCHDOG_USEC", 0))
    while period_us:
        _notify(b"WATCHDOG=1")
        await trio.sleep(period_us / 1e6 / SIGNS_PER_PERIOD)


def _notify(state: bytes) -> None:
    """A message that cannot be sent is left out, because systemd then restarts the node."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.sendto(state, socket.MSG_DONTWAIT, re.sub("^@", "\0", address))
