"""The home directory in names of files: as OpenSSH, which asks the user database and ignores `$HOME`."""

from __future__ import annotations

import os
import sys
from pathlib import Path

if sys.platform != "win32":
    import pwd


def home() -> Path:
    if sys.platform == "win32":
        return Path.home()
    try:
        return Path(pwd.getpwuid(os.getuid()).pw_dir)
    except KeyError:  # a container may run as a user without an entry
        return Path.home()


def without_tilde(path: Path) -> Path:
    """Raises `RuntimeError` for an unknown user's home directory."""
    return home().joinpath(*path.parts[1:]) if path.parts[:1] == ("~",) else path.expanduser()
