"""The calls with which a simulated program uses its files, as steps such as `read {data}/index.json`."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from stormcellar.harness.statements.accesses import EVERYTHING, Access, Use
from stormcellar.harness.statements.datastores.base import DataStore, Role
from stormcellar.harness.statements.datastores.files.names import printable, purpose_of, table_of
from stormcellar.harness.statements.wire import Content, Wire

_USES: Final[dict[str, Sequence[Use]]] = {
    "check": ["read"],
    "read": ["read"],
    "lock": ["lock"],
    "write": ["write"],
    "create": ["write"],
    "append": ["write"],
    "remove": ["delete"],
    "rename": ["delete", "write"],
    "link": ["read", "write"],
}
"""How each call uses the files that it names."""
_WORD: Final = re.compile(r'"(?:[^"\\]|\\.)*"|\S+')


def call_text(call: str, names: Sequence[str]) -> str:
    words = [json.dumps(name) if re.search(r'[\s"]', name) else name for name in map(printable, names)]
    return " ".join([call, *words])


def _parsed(text: str) -> tuple[str, list[str]]:
    call, *words = _WORD.findall(text)
    return call, [json.loads(word) if word.startswith('"') else word for word in words]


@dataclass(eq=False)
class _Call(Content):
    """It is reported before it is made, so its outcome is not known."""

    text: str = ""
    shape: str = ""
    result: str = ""


class FileWire(Wire):
    """Each request is the text of one call, and any response lets the oldest call continue."""

    protocol = "file"

    def __init__(self) -> None:
        self._waiting: list[Content] = []

    def request(self, data: bytes) -> list[Content]:
        call, names = _parsed(text := data.decode())
        self._waiting.append(_Call(text, " ".join([call, *map(table_of, names)])))
        return self._waiting[-1:]

    def response(self, data: bytes) -> list[Content]:
        return [self._waiting.pop(0)]


class FileStore(DataStore):
    """A file is like a key: it has one value, and no transaction protects it."""

    protocol = "file"
    is_cache = False
    has_tables = False
    is_embedded = True
    shapes = {Role.GETS: r"^(read|check) ", Role.SETS: r"^(write|rename) "}  # noqa: RUF012 -- a `Mapping`

    def wire(self) -> Wire:
        return FileWire()

    def accesses(self, text: str) -> list[Access]:
        call, names = _parsed(text)
        if call == "list":
            return [Access("read", EVERYTHING)]
        uses = zip(_USES[call], names, strict=True)
        return [Access("lock" if purpose_of(name) == "lock" else use, name) for use, name in uses]

    def timeouts_s(self, text: str) -> list[float]:
        return []

    def jobs(self, statement: Content) -> list[str]:
        return []


FILE_STORE: Final = FileStore()
