"""Reports each use of a file below `{data}` before it happens, and waits until the simulator allows it. So a
journey can hold a request between reading a file and replacing it.

Only the calling thread waits, as it would for a slow disk. Python's audit events show most calls, however the
program has imported their functions. Calls of libraries in C are not seen, apart from those of `dbm`.
"""

from __future__ import annotations

import io
import os
import stat
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from types import FrameType
from typing import Any, Self

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.origins import origins
from stormcellar.harness.simulator.inside.scheduler import Strand, scheduler
from stormcellar.harness.simulator.protocol import actions, events
from stormcellar.harness.simulator.protocol.order import Order
from stormcellar.harness.statements.drivers.imports import after_import
from stormcellar.trace_context import traceparent

AUDITED = {
    "os.rename": ("rename", 2),
    "os.link": ("link", 2),
    "os.remove": ("remove", 1),
    "os.truncate": ("write", 1),
    "os.listdir": ("list", 1),
    "os.scandir": ("list", 1),
}
"""The call for each audit event, and how many of its arguments are paths."""
ALONE = {"rename": ("remove", "write"), "link": ("read", "create")}
"""What such a call is to each of its two files, if the other one lies elsewhere."""
DBM_METHODS = {"get": "read", "keys": "read", "firstkey": "read", "setdefault": "write", "clear": "write"}

_real_stat = os.stat


class FileCalls:
    """`folders` has the ways to write the path of `{data}`, of which the last one has no links. It is empty
    if nothing is reported."""

    def __init__(self) -> None:
        self.folders: tuple[str, ...] = ()
        self.is_paused = False
        self._numbers = count()
        self._waiting: dict[int, Strand] = {}

    def name_of(self, file: Any) -> str:
        """Takes a path or a descriptor. The name begins with a slash, and is empty for a file elsewhere."""
        if not self.folders or self.is_paused:
            return ""
        with suppress(OSError, TypeError, ValueError):
            path = os.readlink(f"/proc/self/fd/{file}") if isinstance(file, int) else os.fsdecode(file)
            path = os.path.abspath(path)
            for folder in self.folders:
                if path == folder or path.startswith(f"{folder}/"):
                    return self._name_behind_links(path)
        return ""

    def _name_behind_links(self, path: str) -> str:
        """A link among its directories may lead elsewhere. The file itself may be a link that is replaced."""
        directory, name = os.path.split(path)
        path, folder = os.path.join(os.path.realpath(directory), name), self.folders[-1]
        if path == folder:
            return "/"
        return path.removeprefix(folder) if path.startswith(f"{folder}/") else ""

    def report(self, call: str, *names: str) -> None:
        if not all(names):
            for own, name in zip(ALONE.get(call, ()), names, strict=False):
                self.report(own, name)
        elif not _is_importing():
            number, me = next(self._numbers), scheduler.current
            self._waiting[number] = me
            kernel.act(actions.UseFile, number, me.number, call, names, traceparent.get(), origins())
            while number in self._waiting:
                scheduler.wait()

    def proceed(self, number: int) -> None:
        if strand := self._waiting.pop(number, None):
            scheduler.wake(strand)


file_calls = FileCalls()


class _Reporting:
    """A file that is open for both reading and writing. It reports each change from one to the other."""

    name_in_data = ""
    last_call = ""

    def _before(self, call: str) -> None:
        if call != self.last_call:
            self.last_call = call
            file_calls.report(call, self.name_in_data)


class _Updated(_Reporting):
    appends = False

    def read(self, *arguments: Any) -> Any:
        self._before("read")
        return super().read(*arguments)  # type: ignore[misc]

    def readline(self, *arguments: Any) -> Any:
        self._before("read")
        return super().readline(*arguments)  # type: ignore[misc]

    def write(self, data: Any) -> Any:
        if self.last_call != "write":
            self._before("append" if self.appends else "write")
        return super().write(data)  # type: ignore[misc]

    def truncate(self, *arguments: Any) -> Any:
        self._before("write")
        return super().truncate(*arguments)  # type: ignore[misc]


class _UpdatedText(_Updated, io.TextIOWrapper):
    mode = ""


class _UpdatedBytes(_Updated, io.BufferedRandom):
    pass


class _UpdatedRaw(_Updated, io.FileIO):
    pass


class _Dbm(_Reporting):
    """Wraps a database of `dbm.gnu` or `dbm.ndbm`, in which `shelve` keeps its values."""

    def __init__(self, database: Any, name: str) -> None:
        self._database, self.name_in_data = database, name

    def __getattr__(self, name: str) -> Any:
        if name in DBM_METHODS:
            self._before(DBM_METHODS[name])
        return getattr(self._database, name)

    def __getitem__(self, key: Any) -> Any:
        self._before("read")
        return self._database[key]

    def __contains__(self, key: Any) -> bool:
        self._before("read")
        return key in self._database

    def __len__(self) -> int:
        self._before("read")
        return len(self._database)

    def __setitem__(self, key: Any, value: Any) -> None:
        self._before("write")
        self._database[key] = value

    def __delitem__(self, key: Any) -> None:
        self._before("write")
        del self._database[key]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._database.close()


def _adapt_dbm(endings: Sequence[str], module: Any) -> None:
    """Its library adds one of the `endings` to the path."""
    real_open = module.open

    def open_dbm(path: Any, *arguments: Any) -> Any:
        database = real_open(path, *arguments)
        files = filter(os.path.lexists, [os.fsdecode(path) + ending for ending in endings])
        name = file_calls.name_of(next(files, path))
        return _Dbm(database, name) if name else database

    module.open = open_dbm


def open_for_update(
    real_open: Callable[..., Any],
    file: Any,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
    opener: Any = None,
) -> Any:
    """Takes the arguments of `open`. Returns None unless they open a file in `{data}` with a `+`."""
    if not (isinstance(mode, str) and "+" in mode and (name := file_calls.name_of(file))):
        return None
    opened: _Updated
    raw_mode = mode.replace("t", "").replace("b", "") + "b"
    if "b" not in mode:
        binary = real_open(
            file, raw_mode, -1 if buffering == 1 else buffering, closefd=closefd, opener=opener
        )
        opened = text = _UpdatedText(binary, encoding, errors, newline, buffering == 1)
        text.mode = mode
    elif buffering == 0:
        opened = _UpdatedRaw(file, raw_mode, closefd, opener)
    else:
        opened = _UpdatedBytes(real_open(file, raw_mode, 0, closefd=closefd, opener=opener))
    opened.name_in_data, opened.appends = name, "a" in mode
    if "w" in mode or "x" in mode:  # opening it has been reported as a write
        opened.last_call = "write"
    return opened


def _call_of_open(flags: int) -> str:
    if flags & os.O_EXCL:
        return "create"
    if flags & os.O_TRUNC:
        return "write"
    if flags & os.O_WRONLY:
        return "append" if flags & os.O_APPEND else "write"
    return "read"


def _report_unless_directory(call: str, path: Any) -> None:
    if isinstance(path, int) or not (name := file_calls.name_of(path)):
        return
    try:
        is_directory = stat.S_ISDIR(_real_stat(path).st_mode)
    except (OSError, ValueError):
        is_directory = False
    if not is_directory:
        file_calls.report(call, name)


def _audit(event: str, values: tuple[Any, ...]) -> None:
    if event == "open":
        _report_unless_directory(_call_of_open(values[2]), values[0])
    elif event in AUDITED:
        call, paths = AUDITED[event]
        file_calls.report(call, *map(file_calls.name_of, values[:paths]))


def _stat(path: Any, **options: Any) -> os.stat_result:
    """Replaces `os.stat`, which has no audit event. It tells whether a file exists, and how large it is."""
    _report_unless_directory("check", path)
    return _real_stat(path, **options)


def _is_importing() -> bool:
    """An import holds a real lock, so no other thread may run."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_code.co_filename != "<frozen importlib._bootstrap>":
        frame = frame.f_back
    return frame is not None


def begin(order: Order) -> None:
    """Sets up the process after its fork."""
    kernel.on(events.Proceed, file_calls.proceed)
    if order.reports_files:
        file_calls.folders = f"{order.home}/data", f"{os.path.realpath(order.home)}/data"
        sys.addaudithook(_audit)
        os.stat = staticmethod(_stat)
        for functions in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
            functions.add(os.stat)
        after_import("dbm.gnu", partial(_adapt_dbm, [""]))
        after_import("dbm.ndbm", partial(_adapt_dbm, [".db", ".pag"]))
