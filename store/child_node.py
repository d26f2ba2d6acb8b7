"""A node as a child process, which ends together with its parent (see stormcellar/die_with_parent.py)."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Final

import trio

from stormcellar.store.net.address import Address

READY_LIMIT_S: Final = 20.0
"""The time from the start of a node until it must serve."""


def node_command(config: Path) -> list[str]:
    """The command line. The process needs pipes as stdin and stdout."""
    return [*lasting_node_command(config), "--die-with-parent"]


def lasting_node_command(config: Path) -> list[str]:
    """The command line of a node that goes on when this process has ended."""
    return [sys.executable, "-P", "-m", "stormcellar.store", "node", "--config", str(config)]


async def ready_address(node: subprocess.Popen[bytes]) -> Address | None:
    """Waits until the node serves, and returns its address; None if its output ends before."""
    assert node.stdout is not None
    descriptor = node.stdout.fileno()
    line = b""
    while not line.endswith(b"\n"):
        await trio.lowlevel.wait_readable(descriptor)
        piece = os.read(descriptor, 4096)
        if not piece:
            return None
        line += piece
    ready = json.loads(line)
    return Address(ready["host"], ready["port"])
