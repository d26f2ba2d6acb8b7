"""The undo log: each change to the host is on disk here before it is made.

One JSON object a line: `{"n": 3, "kind": "iptables", "args": {...}}` before a change, and `{"done": 3}` after
it is undone. The writer may be killed at any byte, or find the disk full: an incomplete last line belongs to
a change that was never made.
"""

from __future__ import annotations

import errno
import json
import os
from pathlib import Path
from typing import Any, NamedTuple

UNREADABLE = "unreadable"
"""The kind of an entry for a complete line that cannot be parsed. It stays open until the log is set aside;
its number is the line's, negated."""


class UndoEntry(NamedTuple):
    n: int
    kind: str
    args: dict[str, Any]


class UndoLog:
    """For one process at a time. A method's effect is on disk when it returns; if it raises `OSError`, it had
    none."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._open: dict[int, UndoEntry] = {}
        self._last = 0
        self._read()

    def open(self) -> list[UndoEntry]:
        """The entries that are not undone yet, oldest first."""
        return [self._open[n] for n in sorted(self._open)]

    def add(self, kind: str, args: dict[str, Any]) -> int:
        """Records how to undo a change that is about to be made; returns the entry's number. An equal open
        entry is reused."""
        line = json.dumps({"n": self._last + 1, "kind": kind, "args": args})
        wanted = UndoEntry(**json.loads(line))
        for entry in self._open.values():
            if (entry.kind, entry.args) == (wanted.kind, wanted.args):
                return entry.n
        self._last = wanted.n  # first: if interrupted, no other entry may get this number
        self._append(line)
        self._open[wanted.n] = wanted
        return wanted.n

    def done(self, n: int) -> None:
        if n not in self._open:
            return
        if len(self._open) > 1:
            self._append(json.dumps({"done": n}))
        else:
            self.path.unlink(missing_ok=True)
            _sync(self.path.parent)
        del self._open[n]

    def set_aside(self) -> Path:
        """Renames the file, replacing an earlier one; returns the new path. All entries are closed."""
        aside = self.path.with_name(f"{self.path.name}.{UNREADABLE}")
        self.path.replace(aside)
        _sync(self.path.parent)
        self._open.clear()
        return aside

    def _read(self) -> None:
        try:
            lines = self.path.read_bytes().split(b"\n")
        except FileNotFoundError:
            return
        for number, line in enumerate(lines[:-1], 1):
            try:
                value = json.loads(line)
                if "done" in value:
                    self._open.pop(value["done"], None)
                else:
                    entry = UndoEntry(int(value["n"]), str(value["kind"]), dict(value["args"]))
                    self._open[entry.n] = entry
                    self._last = max(self._last, entry.n)
            except Exception:  # any JSON value
                text = line.decode(errors="backslashreplace")
                self._open[-number] = UndoEntry(-number, UNREADABLE, {"line": text})
        if lines[-1]:
            os.truncate(self.path, sum(len(line) + 1 for line in lines[:-1]))

    def _append(self, line: str) -> None:
        created = not self.path.exists()
        descriptor = os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            length = os.fstat(descriptor).st_size
            data = line.encode() + b"\n"
            try:
                if os.write(descriptor, data) != len(data):
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(self.path))
                os.fsync(descriptor)
            except OSError:
                os.ftruncate(descriptor, length)
                raise
        finally:
            os.close(descriptor)
        if created:
            _sync(self.path.parent)


def _sync(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
