"""The functions of one build of a server, and the places in them at which a thread may be held."""

from __future__ import annotations

import os
from bisect import bisect_right
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically

FORMAT: Final = 1
CACHED_MAX: Final = 30


class Unsupported(Exception):
    """The reason why the threads of a program cannot be delayed."""


class CodePlace(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The entry of a function, a call, or the instruction behind an unlock. `line` is 0 if it is unknown."""

    address: int
    line: int
    follows_unlock: bool


class Function(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A function of the server's own code. Its first place is its entry, and `file` may be empty."""

    name: str
    file: str
    address: int
    size: int
    places: tuple[CodePlace, ...] = ()

    def name_of(self, number: int) -> str:
        """The name of one of its places, such as `handle:36`, or `handle#4` in a binary without lines."""
        line = self.places[number].line
        return f"{self.name}:{line}" if line else f"{self.name}#{number}"


class CodeTable(msgspec.Struct, frozen=True):
    """The `functions` of the program with this `name`, in the order of their addresses. At the `barriers`,
    Go's runtime waits for all goroutines. Without debug information, a table `guesses_files`."""

    name: str
    functions: tuple[Function, ...]
    barriers: tuple[int, ...] = ()
    guesses_files: bool = False

    @property
    def is_go(self) -> bool:
        return bool(self.barriers)

    def place_at(self, address: int) -> tuple[str, str]:
        """The name of the place with this address, and its file."""
        function = self.functions[bisect_right(self.functions, address, key=lambda each: each.address) - 1]
        number = [place.address for place in function.places].index(address)
        return function.name_of(number), "" if self.guesses_files else function.file


def cached_table(fingerprint: str) -> CodeTable | None:
    """Reading a large binary takes seconds, so the latest tables are kept in the user's cache."""
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.msgpack.decode(_path_of(fingerprint).read_bytes(), type=CodeTable)
    return None


def cache_table(fingerprint: str, table: CodeTable) -> None:
    path = _path_of(fingerprint)
    with suppress(OSError, ArtifactsError):
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, msgspec.msgpack.encode(table))
        for old in sorted(path.parent.glob("*.table"), key=os.path.getmtime)[:-CACHED_MAX]:
            old.unlink()


def _path_of(fingerprint: str) -> Path:
    """Under sudo, the variables may name the home of a user who could not remove root's files from it."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")).absolute()
    if os.geteuid() == 0 and next(filter(Path.exists, (cache, *cache.parents))).stat().st_uid:
        cache = Path(os.path.expanduser("~root/.cache"))
    return cache / "stormcellar" / "functions" / f"{fingerprint}-{FORMAT}.table"
