"""What a journey knows about files besides their contents: which ones each request has changed, also outside
of `{data}`, and which session belongs to it.

A request brings its session along, because two checkouts can only overlap if both carts are full, and the
second session may not exist yet at that point of the journey.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Collection, Iterable, Sequence
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple
from urllib.parse import unquote

import msgspec

from stormcellar.checkers.serial.changes import FILES, SESSION_FILES, Change, is_of_files
from stormcellar.harness.overlaps.messages import Headers, RecordedRequest
from stormcellar.harness.overlaps.writes import JourneyWrite
from stormcellar.harness.statements.datastores.elsewhere import stamps_in
from stormcellar.harness.statements.datastores.files import names
from stormcellar.harness.statements.datastores.files.state import DataFiles, Files, Place

if TYPE_CHECKING:
    from stormcellar.harness.definitions.database.node import Node

COPIES: Final = "outside"
"""The folder in which a simulated node has its private copies."""
_TOKEN: Final = re.compile(r"[\w-]{16,}")
_OF_SESSIONS: Final = re.compile(r"(?<![a-z])sess", re.IGNORECASE)

Fate = Literal["new", "rewritten", "session", "uncompared", "left alone", "elsewhere"]
"""The first three are compared, but we have seen no call that wrote them. A `new` one has a generated name.
An `uncompared` one is still restored. The last two are not even that."""


class FileWrite(msgspec.Struct, frozen=True):
    """The request with this number, or its job, has changed a file."""

    request: int
    name: str
    fate: Fate


class FileSettings(NamedTuple):
    """The `nodes` have a folder `{data}` on this machine. The files with the base names in `outside` are
    databases. Real processes may also write in the `projects`, and simulated ones in the `shared` paths."""

    nodes: tuple[str, ...] = ()
    outside: tuple[object, ...] = ()
    projects: tuple[Path, ...] = ()
    shared: tuple[Path, ...] = ()


class JourneyFiles:
    def __init__(self, settings: FileSettings, nodes: Sequence[Node], ignored: Collection[str]) -> None:
        self.state = DataFiles([node.data for node in nodes], ignored, settings.outside)
        self._copies = [Path(node.home, COPIES) for node in nodes if node.is_simulated]
        self._watched = [*map(Path, self.state.folders), *self._copies, *settings.shared]
        self._projects = set(settings.projects)
        self._changed: dict[tuple[int, str], None] = {}
        """The number of each request with each path that it has changed."""
        self._stamps: set[tuple[str, int, int]] = set()
        self._sessions: dict[RecordedRequest, Files] = {}

    def before_request(self, request: RecordedRequest, contents: Files) -> None:
        """The user's script waits until `after_request`, so whatever changes is the application's doing."""
        if tokens := _tokens_in(request.headers, "cookie"):
            self._learn_sessions(tokens, contents)
            self._sessions.setdefault(request, self._session_among(contents, tokens))
        links = [place.path for place, file in contents.items() if stat.S_ISLNK(file.mode)]
        self._projects.update(Path(link).resolve() for link in links if os.path.isdir(link))
        self._stamps = stamps_in(self._watched, self._projects)

    def after_response(self, headers: Headers) -> None:
        if tokens := _tokens_in(headers, "set-cookie"):
            self._learn_sessions(tokens, self.state.read())

    def after_request(self, number: int) -> None:
        for path, *_ in sorted(self._stamps ^ stamps_in(self._watched, self._projects)):
            self._changed[number, path] = None

    def bring_session(self, request: RecordedRequest) -> None:
        """A request may be sent at a place of the journey where its session did not exist yet. It then brings
        the session along, as it would with one in a cookie. Sending its login again would not do, because
        that gets another id."""
        self.state.lend(self._sessions.get(request, {}))

    def writes(self, changes: Iterable[Sequence[Change]], seen: Sequence[JourneyWrite]) -> list[FileWrite]:
        """Takes the changes of each request. Leaves out the compared files whose calls were `seen`."""
        tables = {table for write in seen for table in write.tables}
        found = [
            FileWrite(number, change.table, _fate_of(change))
            for number, own in enumerate(changes, 1)
            for change in own
            if is_of_files(change.table) and change.table not in tables
        ]
        found += filter(None, [self._uncompared(number, path) for number, path in self._changed])
        return list(dict.fromkeys(found))

    def _learn_sessions(self, tokens: Collection[str], contents: Files) -> None:
        """A file such as `sessions/ID.json` may just as well hold a chat, unless a cookie has that id. And a
        cookie may just as well name a cart. So it takes both to make a difference a lesser one."""
        for place, token in product(contents, tokens):
            prefix, found, _ = place.name.partition(token)
            if found and _OF_SESSIONS.search(prefix):
                self.state.session_prefixes.add(prefix)

    def _session_among(self, contents: Files, tokens: Collection[str]) -> Files:
        """The files that a cookie names. Some frameworks hash or encrypt the id, so that any session may be
        the request's own."""
        own = [place for place in contents if any(token in place.name for token in tokens)]
        own = own or [place for place in contents if self.state.table_of(place) == SESSION_FILES]
        return {place: contents[place] for place in own}

    def _uncompared(self, number: int, path: str) -> FileWrite | None:
        for folder in self.state.folders:
            if path.startswith(f"{folder}/") and not _leads_out(path, folder):
                place = Place(folder, FILES + path.removeprefix(folder))
                if self.state.is_compared(place):
                    return None
                fate: Fate = "uncompared" if self.state.is_restored(place) else "left alone"
                return FileWrite(number, names.printable(place.name), fate)
        for copies in self._copies:
            path = path.removeprefix(str(copies))
        name = names.printable(path.removeprefix(f"{os.getcwd()}/"))
        is_left_alone = names.purpose_of(f"/{name}") in names.LEFT_ALONE
        return FileWrite(number, name, "left alone" if is_left_alone else "elsewhere")


def logs_among_files(changes: Sequence[Change], read: Collection[str]) -> list[str]:
    """The tables of files that have only gained lines, and that the application was not seen to `read`."""
    of_files = [change for change in changes if is_of_files(change.table)]
    rewritten = {change.table for change in of_files if "line" not in change.values}
    return sorted({change.table for change in of_files}.difference(rewritten, read))


def without_sessions(changes: Iterable[Change]) -> list[Change]:
    """A session also changes if its request only reads, or is refused."""
    return [change for change in changes if change.table != SESSION_FILES]


def _tokens_in(headers: Headers, wanted: str) -> list[str]:
    """The words of these headers that are long enough for the id of a session."""
    return _TOKEN.findall(unquote(" ".join(value for name, value in headers if name.lower() == wanted)))


def _leads_out(path: str, folder: str) -> bool:
    """Whether a symbolic link makes it a file outside of the folder, which may be that link itself."""
    return os.path.islink(folder) or not Path(path).resolve().is_relative_to(Path(folder).resolve())


def _fate_of(change: Change) -> Fate:
    if change.table == SESSION_FILES:
        return "session"
    is_new = change.kind == "new" and "contents" in change.values
    return "new" if is_new and change.table.endswith("*") else "rewritten"
