"""The files in the data folders of a run's nodes.

Nothing outside of these folders is ever changed: a symbolic link is only a name with a target, and a file
with a second name is replaced instead of being overwritten.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from glob import iglob
from typing import Final, NamedTuple

from stormcellar.checkers.serial.changes import FILES, SESSION_FILES, Change
from stormcellar.harness.statements.datastores.elsewhere import SQLITE_HEADER
from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.files import names
from stormcellar.harness.statements.datastores.files.contents import text_of

BYTES_MAX: Final = 64 << 20
"""A larger file is left alone."""
LINES_MAX: Final = 50
"""If more lines are appended at once, the file is compared as a whole."""


class Place(NamedTuple):
    """`name` begins with `{data}`, which stands for the `folder`."""

    folder: str
    name: str

    @property
    def path(self) -> str:
        return self.folder + self.name.removeprefix(FILES)


class File(NamedTuple):
    """`data` is the target of a symbolic link, and empty for a directory."""

    mode: int
    data: bytes = b""


Files = Mapping[Place, File]


class DataFiles:
    """Implements `State`. The `folders` must have been made by the run. Files that are `ignored` are still
    restored, but those with the base names in `outside` are not."""

    def __init__(
        self, folders: Sequence[str], ignored: Collection[str] = (), outside: Collection[object] = ()
    ) -> None:
        self.folders = folders
        self.session_prefixes: set[str] = set()
        """How the names of further sessions begin, which no pattern of `names.py` can recognize."""
        self._tables: set[str] | None = None
        self._ignored, self._outside = ignored, outside
        self._left_alone: set[Place] = set()
        """The files that have turned out to be databases, or too large."""
        self._known: dict[Place, tuple[tuple[int, int, int], File]] = {}
        self._latest_ns = 0
        """The latest time of a change that we have seen."""
        self._restored: Files = {}
        self._as_absent: dict[Place, File] = {}
        """Files that count as missing for as long as they have these contents."""
        self._closed_tables: set[str] = set()
        """The tables whose files the application was seen not to keep open."""

    def read(self) -> Files:
        return {place: file for place, file in self._present().items() if self._as_absent.get(place) != file}

    def changes(self, before: Files, after: Files) -> list[Change]:
        found: list[Change] = []
        for place in sorted(before.keys() | after.keys(), key=lambda place: place.name):
            old, new = before.get(place), after.get(place)
            if old != new and self.is_compared(place):
                found += _changes(place.name, self.table_of(place), _data_of(old), _data_of(new))
        return found

    def restore(self, contents: Files, *, shift_ids: bool | Collection[str] = False) -> None:
        """A file is rewritten in place, because the application may have it open."""
        present, self._as_absent, self._restored = self._present(), {}, contents
        try:
            for place, file in reversed(present.items()):
                if place not in contents:
                    _check_is_inside(place)
                    self._remove(place, file)
                elif not _can_become(file, contents[place]):
                    _check_is_inside(place)
                    (os.rmdir if stat.S_ISDIR(file.mode) else os.unlink)(place.path)
            for place, file in contents.items():
                if present.get(place) != file and place not in self._left_alone:
                    _put(place, file)
        except OSError as error:
            raise NotRestorable(f"the files in {FILES} cannot be restored: {error}") from None

    def lend(self, files: Files) -> None:
        """Adds those of the files that the last restore has not brought back, unless it has done so before.
        They only count as new once they have changed."""
        for place, file in files.items():
            is_new = place not in self._restored and place not in self._as_absent
            if is_new and not os.path.lexists(place.path):
                self._as_absent[place] = file
                with suppress(OSError):  # its folder does not exist yet
                    _put(place, file)

    def table_of(self, place: Place) -> str:
        if place.name.startswith(tuple(self.session_prefixes)):
            return SESSION_FILES
        table = names.table_of(place.name)
        if self._tables is None or table in self._tables:
            return table
        table = names.table_of_folder(place.name)
        return table if table in self._tables else f"{FILES}/*"

    def allow_only_tables_of(self, recorded: Iterable[Files]) -> None:
        """A random name may look like a fixed one by chance, and would then be a table that only one try has.
        So any further file belongs to its folder."""
        places = {place for contents in recorded for place in contents}
        self._tables = {SESSION_FILES, *(names.table_of(place.name) for place in places)}

    def is_restored(self, place: Place) -> bool:
        is_outside = place.name.rpartition("/")[2] in self._outside or place in self._left_alone
        return not is_outside and names.purpose_of(place.name) not in names.LEFT_ALONE

    def is_compared(self, place: Place) -> bool:
        is_data = names.purpose_of(place.name) in names.COMPARED
        return is_data and self.is_restored(place) and not names.is_ignored(place.name, self._ignored)

    def columns(self) -> Mapping[str, Sequence[str]]:
        return {}

    def expired(self, before: Files, after: Files) -> Files:
        return after

    def is_busy(self) -> bool:
        return False

    def close(self) -> None:
        self._known = {}

    def _present(self) -> dict[Place, File]:
        """Has each directory before its contents. The clock of a file system ticks slowly, so we only rely on
        the time of a file once we have seen a later one."""
        found, known, settled_ns = {}, {}, self._latest_ns
        for place, status in self._entries():
            stamp = status.st_ino, status.st_size, status.st_ctime_ns
            self._latest_ns = max(self._latest_ns, status.st_ctime_ns)
            old_stamp, file = self._known.get(place, (None, None))
            if file := file if stamp == old_stamp else self._file_at(place, status):
                found[place] = file
                if status.st_ctime_ns < settled_ns:
                    known[place] = stamp, file
        self._known = known
        return found

    def _entries(self) -> Iterator[tuple[Place, os.stat_result]]:
        directories = [Place(folder, FILES) for folder in self.folders if not os.path.islink(folder)]
        for directory in directories:
            try:
                entries = sorted(os.scandir(directory.path), key=lambda entry: entry.name)
            except OSError:  # the application has just removed it
                continue
            for entry in entries:
                with suppress(FileNotFoundError):
                    place = Place(directory.folder, f"{directory.name}/{entry.name}")
                    status = entry.stat(follow_symlinks=False)
                    if stat.S_ISDIR(status.st_mode):
                        directories.append(place)
                    yield place, status

    def _file_at(self, place: Place, status: os.stat_result) -> File | None:
        """Returns None for what is left alone, which includes sockets and pipes."""
        try:
            if stat.S_ISDIR(status.st_mode):
                return File(status.st_mode)
            if stat.S_ISLNK(status.st_mode):
                return File(status.st_mode, os.readlink(os.fsencode(place.path)))
            if not (stat.S_ISREG(status.st_mode) and self.is_restored(place)):
                return None
            if status.st_size <= BYTES_MAX:
                with open(place.path, "rb", buffering=0) as file:
                    if not (data := file.readall()).startswith(SQLITE_HEADER):
                        return File(status.st_mode, data)
        except FileNotFoundError:
            return None
        except PermissionError:
            pass
        self._left_alone.add(place)
        return None

    def _remove(self, place: Place, file: File) -> None:
        """A file that the application keeps open is only emptied, or its later writes and locks would go to
        a file without a name. A directory stays if it has something that is left alone."""
        if stat.S_ISDIR(file.mode):
            if names.purpose_of(f"{place.name}/") not in names.LEFT_ALONE:
                with suppress(OSError):
                    os.rmdir(place.path)
        elif stat.S_ISREG(file.mode) and self._is_kept_open(place):
            self._as_absent[place] = File(file.mode)
            _put(place, File(file.mode))
        else:
            with suppress(FileNotFoundError):
                os.unlink(place.path)

    def _is_kept_open(self, place: Place) -> bool:
        """Looking through all processes is slow, so one closed file stands for its whole table."""
        if (table := names.table_of(place.name)) in self._closed_tables:
            return False
        path = os.path.realpath(place.path)
        for descriptor in iglob("/proc/[0-9]*/fd/*"):
            with suppress(OSError):
                if os.readlink(descriptor) == path:
                    return True
        self._closed_tables.add(table)
        return False


def _can_become(file: File, wanted: File) -> bool:
    is_same_kind = stat.S_IFMT(file.mode) == stat.S_IFMT(wanted.mode)
    return is_same_kind and (file == wanted or not stat.S_ISLNK(file.mode))


def _check_is_inside(place: Place) -> None:
    """The application keeps running, so it may have made a link of a directory since we have looked."""
    parent = os.path.dirname(place.name.removeprefix(FILES)).rstrip("/")
    real_folder = os.path.join(
        os.path.realpath(os.path.dirname(place.folder)), os.path.basename(place.folder)
    )
    if os.path.realpath(place.folder + parent) != real_folder + parent:
        raise OSError(f"a symbolic link leads {place.name} to another place")


def _put(place: Place, file: File) -> None:
    _check_is_inside(place)
    path = place.path
    if stat.S_ISLNK(file.mode):
        os.symlink(file.data, path)
        return
    if stat.S_ISDIR(file.mode):
        os.makedirs(path, exist_ok=True)
    else:
        _write(path, file.data)
    os.chmod(path, stat.S_IMODE(file.mode))


def _write(path: str, data: bytes) -> None:
    with suppress(FileNotFoundError):
        status = os.lstat(path)  # a pipe would block us, and a device is nothing of the run's
        if status.st_nlink > 1 or not (stat.S_ISREG(status.st_mode) and os.access(path, os.W_OK)):
            os.unlink(path)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600), "wb") as file:
        file.write(data)
        file.truncate()


def _data_of(file: File | None) -> bytes | None:
    return None if file is None or stat.S_ISDIR(file.mode) else file.data


def _changes(name: str, table: str, old: bytes | None, new: bytes | None) -> list[Change]:
    """Each line that is appended counts as a new row, so that the order of the lines does not matter."""
    if old == new:
        return []
    key = names.printable(name.removeprefix(f"{FILES}/"))
    may_append = old is not None or table == name or names.is_of_lines(name)
    if new and may_append and (lines := _appended_lines(name, old or b"", new)):
        return [Change(table, "new", key, {"name": key, "line": text_of(line)}) for line in lines]
    before, after = _row(key, old), _row(key, new)
    if old is None:
        return [Change(table, "new", key, after)]
    return [Change(table, "gone" if new is None else "changed", key, after, before)]


def _appended_lines(name: str, old: bytes, new: bytes) -> list[bytes]:
    are_lines = new.endswith(b"\n") and old[-1:] in (b"", b"\n") and not name.endswith(".json")
    if not (are_lines and new.startswith(old)):
        return []
    lines = new[len(old) : -1].split(b"\n")
    return lines if len(lines) <= LINES_MAX else []


def _row(key: str, data: bytes | None) -> dict[str, str | None]:
    return {} if data is None else {"name": key, "contents": text_of(data)}
