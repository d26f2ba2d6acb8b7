"""The lock file of the state directory, and the agent's own mount namespace."""

from __future__ import annotations

import ctypes
import fcntl
import json
import os
import platform
import secrets
from contextlib import suppress
from pathlib import Path
from typing import Any

from stormcellar.harness.hosts.agent.linux import proc

LOCK = "hand.lock"
_CLONE_NEWNS = 0x20000
_MS_REC, _MS_SLAVE = 0x4000, 1 << 19


class Lock:
    """Held by the agent and by its guard process, until both have ended. The file names the holder or records
    how it ended, and has the `token` that only the agent's own run knows."""

    def __init__(self, state_dir: Path) -> None:
        self.token = secrets.token_hex(16)
        self._file = os.open(state_dir / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def take(self) -> bool:
        """False if another agent holds it."""
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def wait(self) -> None:
        """Takes it as soon as no agent holds it."""
        fcntl.flock(self._file, fcntl.LOCK_EX)

    def write(self, content: dict[str, Any]) -> None:
        os.ftruncate(self._file, 0)
        os.pwrite(self._file, json.dumps({"token": self.token, **content}).encode(), 0)

    def read(self) -> dict[str, Any]:
        with suppress(ValueError):
            content = json.loads(os.pread(self._file, 1 << 20, 0))
            if isinstance(content, dict):
                return content
        return {}


def unshare_mounts() -> str:
    """Gives this process a private mount namespace, in which it still sees the host's own unmounts. Returns
    the reason if that fails, or an empty string."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(_CLONE_NEWNS) != 0 or libc.mount(None, b"/", None, _MS_REC | _MS_SLAVE, None) != 0:
        return f"no mount namespace of its own: {os.strerror(ctypes.get_errno())}"
    return ""


def agent_info() -> dict[str, Any]:
    """The agent's part of `hello`. `boot` names the running kernel, `network` its network namespace."""
    return {
        "pid": os.getpid(),
        "boot": proc.boot_id(),
        "network": os.readlink("/proc/self/ns/net"),
        "python": platform.python_version(),
    }
