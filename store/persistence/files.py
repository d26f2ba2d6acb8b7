"""The files of a data directory: written completely or not at all, and readable by their owner only."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from secrets import token_hex
from typing import Final, NamedTuple

PRIVATE_DIRECTORY: Final = 0o700
PRIVATE_FILE: Final = 0o600
RECORDS: Final = "records"
"""The folder of the storage engine in a data directory."""
SUCCESSOR: Final = "successor"
"""The data directory, within that of damaged records, of the instance that is to replace them."""
FOUNDING_ORDER: Final = "This lets a node found a new cluster. The node removes it at its first start.\n"


class NewFile(NamedTuple):
    path: Path
    content: bytes
    mode: int = PRIVATE_FILE
    overwrites: bool = False


def founding_order(directory: Path) -> Path:
    """The file with which programs that set a cluster up, such as `kv cluster init`, do what `kv found` does.
    It lies beside the data directory of a first node, so that a backup can still be put in that place."""
    return Path(f"{directory}.founding")


def has_content(path: Path) -> bool:
    """Whether `path` has content that must not be overwritten. An empty file has none: a full disk leaves
    such files."""
    try:
        found = path.lstat()
    except FileNotFoundError:
        return False
    return not stat.S_ISREG(found.st_mode) or found.st_size > 0


def write_new(files: Sequence[NewFile]) -> None:
    """Writes all of `files`, or leaves none of them. They get their names after the content of all is synced,
    so a crash leaves no partial file. Raises `OSError` that names the file, and `FileExistsError` if one
    exists."""
    staged = [(file, file.path.with_name(f".{file.path.name}.{token_hex(4)}.tmp")) for file in files]
    left = [temporary for _, temporary in staged]
    try:
        for file, temporary in staged:
            _write(file, temporary)
        for file in files:
            if not file.overwrites and has_content(file.path):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(file.path))
        for file, temporary in staged:
            temporary.replace(file.path)
            left.append(file.path)
        for directory in {file.path.parent for file in files}:
            sync_directory(directory)
    except BaseException:
        for path in left:
            with suppress(OSError):
                path.unlink(missing_ok=True)
        raise


def _write(file: NewFile, to: Path) -> None:
    try:
        with open(to, "xb", opener=partial(os.open, mode=file.mode)) as opened:
            opened.write(file.content)
            opened.flush()
            os.fsync(opened.fileno())
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(file.path)) from None


def sync_directory(directory: Path) -> None:
    """Makes the directory's entries durable, where the system supports it."""
    if os.name == "posix":
        handle = os.open(directory, os.O_RDONLY)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)


def make_private(path: Path) -> None:
    """Removes the permissions of group and others from `path`, if this user owns it."""
    with suppress(OSError):
        mode = stat.S_IMODE(path.stat().st_mode)
        if mode & 0o077:
            path.chmod(mode & 0o700)
