"""Protects the machine from a replay where there is no sandbox, as far as Python's audit events reach."""

from __future__ import annotations

import os
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.races.replay.messages import Site

_PROGRAMS: Final = ("subprocess.Popen", "os.system", "os.exec", "os.posix_spawn", "os.kill", "os.killpg")
_SENDING: Final = ("socket.connect", "socket.sendto", "socket.sendmsg")
_LOOKING_UP: Final = ("socket.getaddrinfo", "socket.gethostbyname", "socket.gethostbyaddr")
_CHANGING: Final = {
    **dict.fromkeys(("os.remove", "os.rmdir", "os.mkdir", "os.truncate", "os.chmod", "os.chown"), 1),
    **dict.fromkeys(("os.utime", "os.setxattr", "os.removexattr", "shutil.rmtree", "sqlite3.connect"), 1),
    **dict.fromkeys(("os.rename", "os.link", "os.symlink"), 2),
}
"""The events that change files, each with the number of its arguments that are paths."""
_WRITING: Final = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC


def guard(site: Site) -> None:
    """From now on, Python code can only write to the search's folder, and only connect to its database."""
    tempfile.tempdir = str(site.folder)

    def is_private(path: Any) -> bool:
        if isinstance(path, int) or path in (os.devnull, ":memory:"):
            return True
        return Path(os.fsdecode(path)).resolve().is_relative_to(site.folder)

    def check(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open":
            is_allowed = not arguments[2] & _WRITING or is_private(arguments[0])
        elif event in _CHANGING:
            is_allowed = all(map(is_private, arguments[: _CHANGING[event]]))
        elif event in _SENDING:
            is_allowed = arguments[1] in (None, site.database.address)
        elif event in _LOOKING_UP:
            is_allowed = arguments[0] == "127.0.0.1"
        else:
            is_allowed = event not in _PROGRAMS
        if not is_allowed:
            raise PermissionError(f"without a sandbox, a replayed request may not use {event} here")

    sys.addaudithook(check)
