"""The system calls at which the tracer stops a thread, and the step that each of them is."""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Sequence
from functools import lru_cache, partial

from stormcellar.harness.hosts.agent.tracing.kernel import Condition, read_memory
from stormcellar.harness.hosts.agent.tracing.log_files import DESCRIPTORS, OWN_CALL
from stormcellar.harness.hosts.agent.tracing.names import file_step, log_step

SYNCS = ("fsync", "fdatasync", "sync_file_range", "syncfs", "msync", "sync")
OPENS = {"open": 1, "openat": 2}
"""With the position of their flags, which follow the path."""
_WITH_PATH = {
    "rename": ("rename", 1),
    "renameat": ("rename", 3),
    "renameat2": ("rename", 3),
    "unlink": ("unlink", 0),
    "unlinkat": ("unlink", 1),
    "truncate": ("truncate", 0),
}
"""The kind of step, and the position of the path that names it."""
_TO_LOG = Condition(0, ranges=(range(1, 3), DESCRIPTORS))
TRACED: dict[str, Condition | None] = {
    "write": _TO_LOG,
    "writev": _TO_LOG,
    "close": OWN_CALL,
    "fcntl": OWN_CALL,
    **{name: Condition(flags, os.O_APPEND | os.O_TRUNC) for name, flags in OPENS.items()},
    **dict.fromkeys((*SYNCS, *_WITH_PATH, "ftruncate")),
}
PATH_BYTES = 4096
LINE_BYTES = 2048
PIECES_MAX = 8
"""Of one `writev`."""
NAMES_KEPT = 4096
_WORKING_DIRECTORY = -100
_SAME_DIGITS = bytes.maketrans(b"123456789", b"000000000")


class StepReader:
    """Finds out which step a stopped thread is about to take. `nodes` are left out of the names."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self._file_step = lru_cache(NAMES_KEPT)(partial(file_step, nodes=nodes))
        unnumbered = [node.encode().translate(_SAME_DIGITS).decode() for node in nodes]
        self._log_step = lru_cache(NAMES_KEPT)(partial(log_step, nodes=unnumbered))
        self._data_files: set[str] = set()
        """The steps that have synced a file with a descriptor for logs. Such a file has data."""

    def step(self, thread: int, call: str, arguments: Sequence[int]) -> str:
        """Empty if the call is no step, or if its arguments are invalid."""
        try:
            return self._step(thread, call, arguments)
        except (OSError, struct.error):
            return ""

    def sync_of(self, descriptor: int, path: str) -> str:
        step = self._file_step("sync", path)
        if descriptor in DESCRIPTORS:
            self._data_files.add(step)
        return step

    def _step(self, thread: int, call: str, arguments: Sequence[int]) -> str:
        if call in SYNCS:
            return self._sync(thread, call, arguments[0])
        if call in ("write", "writev"):
            return self._log_line(thread, call, arguments)
        if call == "ftruncate":
            return self._file_step("truncate", path_of(thread, arguments[0]))
        if call in _WITH_PATH:
            kind, position = _WITH_PATH[call]
            path = _text(thread, arguments[position])
            if kind == "unlink":  # servers often remove files that are not there
                os.lstat(_as_seen_by(thread, call, arguments[0], path))
            return self._file_step(kind, path)
        if call in OPENS and arguments[OPENS[call]] & os.O_TRUNC:
            path = _text(thread, arguments[OPENS[call] - 1])
            found = os.stat(_as_seen_by(thread, call, arguments[0], path))
            return self._file_step("truncate", path) if stat.S_ISREG(found.st_mode) and found.st_size else ""
        return ""

    def _sync(self, thread: int, call: str, target: int) -> str:
        if call in ("sync", "syncfs"):
            return "sync.everything"
        if call == "msync":
            return self._file_step("sync", _mapped_at(thread, target))
        return self.sync_of(target, path_of(thread, target))

    def _log_line(self, thread: int, call: str, arguments: Sequence[int]) -> str:
        path = path_of(thread, arguments[0])
        if path == os.devnull or not path.startswith(("/", "pipe:")):
            return ""
        if arguments[0] in DESCRIPTORS and self._file_step("sync", path) in self._data_files:
            return ""
        pieces = [(arguments[1], arguments[2])]
        if call == "writev":
            vector = read_memory(thread, arguments[1], 16 * max(0, min(arguments[2], PIECES_MAX)))
            pieces = list(struct.iter_unpack("qq", vector))
        output = b"".join(read_memory(thread, at, min(size, LINE_BYTES)) for at, size in pieces if size > 0)
        return self._log_step(output.translate(_SAME_DIGITS).decode(errors="replace"))


def path_of(thread: int, descriptor: int) -> str:
    """Raises OSError."""
    path = os.readlink(f"/proc/{thread}/fd/{_descriptor(descriptor)}")
    return path[: -len(" (deleted)")] if path.endswith(" (deleted)") else path


def _descriptor(register: int) -> int:
    """The kernel only looks at the low 32 bits."""
    return (register + (1 << 31)) % (1 << 32) - (1 << 31)


def _text(thread: int, address: int) -> str:
    return os.fsdecode(read_memory(thread, address, PATH_BYTES).partition(b"\0")[0])


def _as_seen_by(thread: int, call: str, first_argument: int, path: str) -> str:
    """A call such as `openat` takes the folder of a relative path as its first argument."""
    folder = _descriptor(first_argument) if call.endswith("at") else _WORKING_DIRECTORY
    start = "cwd" if folder == _WORKING_DIRECTORY else f"fd/{folder}"
    return f"/proc/{thread}/{'root' if path.startswith('/') else start}/{path}"


def _mapped_at(thread: int, address: int) -> str:
    with open(f"/proc/{thread}/maps", errors="replace") as maps:
        for line in maps:
            start, _, end = line.partition(" ")[0].partition("-")
            if int(start, 16) <= address < int(end, 16) and "/" in line:
                return line[line.index("/") :].rstrip("\n").replace(" (deleted)", "")
    raise FileNotFoundError(f"no file is mapped at {address:#x}")
