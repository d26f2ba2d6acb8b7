"""The system calls at which the tracer stops a thread, and the step that each of them is."""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Sequence
from functools import lru_cache, partial
from typing import NamedTuple

from stormcellar.harness.hosts.agent.tracing.kernel import Condition, read_memory
from stormcellar.harness.hosts.agent.tracing.log_files import DESCRIPTORS, OWN_CALL
from stormcellar.harness.hosts.agent.tracing.names import NO_NAME, FileNames, StepName, log_step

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
_MORE_WITH_PATH = {
    "creat": ("create", 0),
    "mkdir": ("create", 0),
    "mkdirat": ("create", 1),
    "link": ("create", 1),
    "linkat": ("create", 3),
    "rmdir": ("unlink", 0),
}
_WRITES = {
    **dict.fromkeys(("write", "writev", "pwrite", "pwritev", "pwritev2", "sendfile", "fallocate"), 0),
    "copy_file_range": 2,
}
"""With the position of the descriptor."""
_READS = ("read", "readv", "pread", "preadv", "preadv2")
_OF_STREAM = Condition(0, ranges=(range(1, 3),))
_TO_LOG = Condition(0, ranges=(range(1, 3), DESCRIPTORS))
TRACED: dict[str, Condition | None] = {
    "write": _TO_LOG,
    "writev": _TO_LOG,
    "close": OWN_CALL,
    "fcntl": OWN_CALL._replace(alternative=_OF_STREAM),
    **{
        name: Condition(flags, os.O_APPEND | os.O_TRUNC | os.O_CREAT | os.O_WRONLY)
        for name, flags in OPENS.items()
    },
    **dict.fromkeys((*SYNCS, *_WITH_PATH, "ftruncate")),
}
ALL_TRACED = {**TRACED, **dict.fromkeys((*OPENS, *_MORE_WITH_PATH, *_WRITES, *_READS))}
"""This also stops each `read` and `write` of a socket, so it is only used on request."""
_WITH_READS = {name: condition for name, condition in ALL_TRACED.items() if name != "sync_file_range"}
_WITH_OPENS = {name: condition for name, condition in _WITH_READS.items() if name not in _READS}
_WITH_SYNCS = {**_WITH_OPENS, **{name: TRACED[name] for name in OPENS}}
_CHANGES = {name: condition for name, condition in _WITH_SYNCS.items() if name not in SYNCS}
DETAILS = {
    "nothing": {},
    "changes": _CHANGES,
    "syncs": _WITH_SYNCS,
    "opens": _WITH_OPENS,
    "reads": _WITH_READS,
}
"""How much a sweep traces in one life of its node. A server may sync thousands of files when it starts."""
PATH_BYTES = 4096
LINE_BYTES = 2048
PIECES_MAX = 8
"""Of one `writev`."""
NAMES_KEPT = 4096
_WORKING_DIRECTORY = -100
_SAME_DIGITS = bytes.maketrans(b"123456789", b"000000000")


class Step(NamedTuple):
    """`path` is empty unless it concerns one file."""

    kind: str
    name: StepName
    path: str = ""


NO_STEP = Step("", NO_NAME)


class OpenFile(NamedTuple):
    """A descriptor of a traced thread. `link` leads to its file, even if that has been removed."""

    link: str
    status: os.stat_result
    position: int
    flags: int

    def start_of(self, call: str, arguments: Sequence[int]) -> int:
        """The offset that a read or a write asks for."""
        return arguments[3] if call.startswith(("pread", "pwrite")) and arguments[3] >= 0 else self.position


class StepReader:
    """Finds out which step a stopped thread is about to take. `nodes` are left out of the names. If it
    `sees_all`, the reads, writes, creations and opens in the directory `data` are steps, too."""

    def __init__(self, nodes: Sequence[str], data: str = "") -> None:
        self.sees_all = False
        self.names = FileNames(nodes)
        self._data = f"{data}/"
        self._file_name = lru_cache(NAMES_KEPT)(self.names.observe)
        unnumbered = [node.encode().translate(_SAME_DIGITS).decode() for node in nodes]
        self._log_step = lru_cache(NAMES_KEPT)(partial(log_step, nodes=unnumbered))
        self._data_files: set[str] = set()
        """The steps that have synced a file with a descriptor for logs. Such a file has data."""

    def step(self, thread: int, call: str, arguments: Sequence[int]) -> Step:
        """`NO_STEP` if the call is none, or if its arguments are invalid. Even then, an open has its path."""
        try:
            return self._step(thread, call, arguments)
        except (OSError, struct.error):
            return NO_STEP

    def sync_of(self, descriptor: int, path: str) -> Step:
        step = self._file_step("sync", path)
        if descriptor in DESCRIPTORS:
            self._data_files.add(step.name.plain)
        return step

    def _file_step(self, kind: str, path: str) -> Step:
        return Step(kind, self._file_name(kind, path.rpartition("/")[2]), path)

    def _is_watched(self, path: str) -> bool:
        return self.sees_all and f"{path}/".startswith(self._data)

    def _step(self, thread: int, call: str, arguments: Sequence[int]) -> Step:
        if call in SYNCS:
            return self._sync(thread, call, arguments[0])
        if call in _WRITES:
            path = path_of(thread, arguments[_WRITES[call]])
            if self._is_watched(path):
                return self._file_step("write", path)
            line = self._log_line(thread, call, arguments, path)
            return Step("log", StepName(line)) if line else NO_STEP
        if call in _READS:
            return self._read(thread, call, arguments)
        if call in OPENS:
            path = _path_at(thread, call, arguments, OPENS[call] - 1)
            return self._open(thread, path, arguments[OPENS[call]])
        if call == "ftruncate":
            return self._file_step("truncate", path_of(thread, arguments[0]))
        if call not in _WITH_PATH and call not in _MORE_WITH_PATH:
            return NO_STEP
        kind, position = _WITH_PATH.get(call) or _MORE_WITH_PATH[call]
        path = _path_at(thread, call, arguments, position)
        if kind == "unlink":  # servers often remove files that are not there
            os.lstat(_as_seen_by(thread, path))
        if kind == "create" and (not self._is_watched(path) or os.path.lexists(_as_seen_by(thread, path))):
            return NO_STEP
        return self._file_step(kind, path)

    def _read(self, thread: int, call: str, arguments: Sequence[int]) -> Step:
        """A read at the end of a file is no step, because it needs no disk."""
        path = path_of(thread, arguments[0])
        if self._is_watched(path):
            opened = open_file(thread, arguments[0])
            if arguments[2] and opened.start_of(call, arguments) < opened.status.st_size:
                return self._file_step("read", path)
        return NO_STEP

    def _open(self, thread: int, path: str, flags: int) -> Step:
        is_watched, kind = self._is_watched(path), ""
        if is_watched or flags & os.O_TRUNC:
            try:
                found = os.stat(_as_seen_by(thread, path))
            except FileNotFoundError:
                kind = "create" if is_watched and flags & os.O_CREAT else ""
            else:
                if flags & os.O_TRUNC and stat.S_ISREG(found.st_mode) and found.st_size:
                    kind = "truncate"
                elif is_watched:
                    kind = "open"
        return self._file_step(kind, path) if kind else Step("", NO_NAME, path)

    def _sync(self, thread: int, call: str, target: int) -> Step:
        if call in ("sync", "syncfs"):
            return Step("sync", StepName("sync.everything"))
        if call == "msync":
            return self._file_step("sync", _mapped_at(thread, target))
        return self.sync_of(target, path_of(thread, target))

    def _log_line(self, thread: int, call: str, arguments: Sequence[int], path: str) -> str:
        descriptor = _descriptor(arguments[0])
        if call not in ("write", "writev") or not (descriptor in (1, 2) or descriptor in DESCRIPTORS):
            return ""
        if path == os.devnull or not path.startswith(("/", "pipe:")):
            return ""
        if descriptor in DESCRIPTORS and self._file_step("sync", path).name.plain in self._data_files:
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


def open_file(thread: int, descriptor: int) -> OpenFile:
    """Raises OSError."""
    link = f"/proc/{thread}/fd/{_descriptor(descriptor)}"
    with open(link.replace("/fd/", "/fdinfo/"), "rb", buffering=0) as info:
        _, position, _, flags = info.read(200).split()[:4]
    return OpenFile(link, os.stat(link), int(position), int(flags, 8))


def _descriptor(register: int) -> int:
    """The kernel only looks at the low 32 bits."""
    return (register + (1 << 31)) % (1 << 32) - (1 << 31)


def _text(thread: int, address: int) -> str:
    return os.fsdecode(read_memory(thread, address, PATH_BYTES).partition(b"\0")[0])


def _path_at(thread: int, call: str, arguments: Sequence[int], position: int) -> str:
    """The absolute path. A call such as `openat` takes the folder of a relative one just before it."""
    path = _text(thread, arguments[position])
    if not path.startswith("/"):
        has_folder = position > 0 and call.endswith(("at", "at2"))
        folder = _descriptor(arguments[position - 1]) if has_folder else _WORKING_DIRECTORY
        start = "cwd" if folder == _WORKING_DIRECTORY else f"fd/{folder}"
        path = os.path.join(os.readlink(f"/proc/{thread}/{start}"), path)
    return os.path.normpath(path)


def _as_seen_by(thread: int, path: str) -> str:
    return f"/proc/{thread}/root{path}"


def _mapped_at(thread: int, address: int) -> str:
    with open(f"/proc/{thread}/maps", errors="replace") as maps:
        for line in maps:
            start, _, end = line.partition(" ")[0].partition("-")
            if int(start, 16) <= address < int(end, 16) and "/" in line:
                return line[line.index("/") :].rstrip("\n").replace(" (deleted)", "")
    raise FileNotFoundError(f"no file is mapped at {address:#x}")
