"""Keeps prepared data between commands, in the user's cache directory.

An entry is a folder with the data and a record of its inputs. A lock on the whole cache keeps a process from
removing what another one copies. The cache only saves time, so whenever it cannot be used, the data is simply
prepared again.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

import msgspec

from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.simulator.programs.fork_server import Shortcuts
from stormcellar.harness.simulator.programs.inputs import Inputs, are_unchanged

LIMIT_VARIABLE: Final = "STORMCELLAR_CACHE_MB"
LIMIT_MB: Final = 1_000
VERSIONS_MAX: Final = 4
"""The most entries with one key, such as those for the branches of a project."""
RECORD, DATA = "record.json", "data"


class Record(msgspec.Struct, frozen=True):
    """`place` and `duration_ns` are those of `templates.Prepared`. `size` counts the bytes of the data."""

    place: str
    duration_ns: int
    size: int
    inputs: Inputs
    shortcuts: Shortcuts


class DataCache:
    """The entries for `key`, which is a digest of all that the harness has told the preparation."""

    def __init__(self, key: str) -> None:
        """Raises `ClusterError`."""
        limit = os.environ.get(LIMIT_VARIABLE) or str(LIMIT_MB)
        if not limit.isdecimal():
            raise ClusterError(
                f"{LIMIT_VARIABLE} is {limit!r}; allowed: a number of megabytes, or 0 for no cache"
            )
        self._limit = int(limit) * 1_000_000
        self._key = key
        self._home = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))
        self._folder = self._home / "stormcellar" / "prepared"

    @property
    def is_on(self) -> bool:
        """A user without a home has no cache."""
        return self._limit > 0 and self._home.is_absolute() and self._home.parent.is_dir()

    def load(self, target: Path) -> Record | None:
        """Copies the data whose inputs are unchanged to `target`, which must not exist."""
        with suppress(OSError), self._locked(fcntl.LOCK_SH):
            for entry, record in self._entries(f"{self._key}-*"):
                if record and are_unchanged(record.inputs) and _size(entry / DATA) == record.size:
                    os.utime(entry)
                    copy_tree(entry / DATA, target)
                    return record
        shutil.rmtree(target, ignore_errors=True)
        return None

    def store(self, place: Path, duration_ns: int, inputs: Inputs, shortcuts: Shortcuts) -> None:
        """Adds a copy of `place`, and removes the entries that have not been used for the longest time. The
        record is written last, so an entry without one was left by a process that was killed."""
        with suppress(OSError, UnicodeError):
            record = Record(str(place), duration_ns, _size(place), inputs, shortcuts)
            text = msgspec.json.encode(record)
            if record.size > self._limit:
                return
            with self._locked(fcntl.LOCK_EX):
                self._make_room(record)
                entry = Path(mkdtemp(prefix=f"{self._key}-", dir=self._folder))
                copy_tree(place, entry / DATA)
                (entry / RECORD).write_bytes(text)

    def _make_room(self, new: Record) -> None:
        size, versions = new.size, 1
        for entry, record in self._entries("*-*"):
            is_version = entry.name.startswith(self._key)
            is_needless = is_version and record and (record.inputs == new.inputs or versions == VERSIONS_MAX)
            if record is None or is_needless or size + record.size > self._limit:
                (entry / RECORD).unlink(missing_ok=True)
                shutil.rmtree(entry, ignore_errors=True)
            else:
                size, versions = size + record.size, versions + is_version

    def _entries(self, pattern: str) -> Iterator[tuple[Path, Record | None]]:
        """The most recently used is first."""
        for entry in sorted(self._folder.glob(pattern), key=lambda entry: -entry.stat().st_mtime_ns):
            try:
                record = msgspec.json.decode((entry / RECORD).read_bytes(), type=Record)
            except (OSError, msgspec.DecodeError):
                record = None
            yield entry, record

    @contextmanager
    def _locked(self, kind: int) -> Iterator[None]:
        self._folder.mkdir(0o700, parents=True, exist_ok=True)
        if self._folder.stat().st_uid != os.geteuid():  # nobody else may plant data
            raise PermissionError(self._folder)
        with (self._folder / "lock").open("a+b") as lock:
            fcntl.flock(lock, kind)
            yield


def copy_tree(source: Path, target: Path) -> None:
    """Copies the contents of a directory with their owners and times. Raises OSError."""
    target.mkdir(parents=True, exist_ok=True)
    words = ["cp", "-a", f"{source}/.", str(target)]
    if (done := subprocess.run(words, capture_output=True, text=True, check=False)).returncode:
        raise OSError(done.stderr.strip())


def _size(folder: Path) -> int:
    statuses = [os.lstat(f"{inner}/{name}") for inner, _, names in os.walk(folder) for name in names]
    return sum(status.st_size for status in statuses if stat.S_ISREG(status.st_mode))
