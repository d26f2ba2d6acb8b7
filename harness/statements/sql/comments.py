"""Finds the application's line in the comment that sqlcommenter or Rails has added to a statement."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final
from urllib.parse import unquote

from stormcellar.harness.statements.sql import text as sql_text

_TAG: Final = re.compile(r"(\w+)(?:='((?:[^'\\]|\\.)*)'|:([^,]*))")
_PLACE: Final = re.compile(r"(?:file://)?([^\x00-\x1f]+?):(\d{1,9})(?::\d+)?(?::in[ +][`']([^\x00-\x1f]*)')?")


@lru_cache(sql_text.CACHED)
def place(sql: str) -> tuple[str, int, str] | None:
    """The file, the line and the function, which may be empty."""
    if "/*" not in sql:
        return None
    tags = {}
    for kind, text in sql_text.pieces(sql):
        if kind == "comment":
            for name, encoded, plain in _TAG.findall(text.removesuffix("*/")):
                tags[name] = plain.strip() or unquote(encoded.replace("\\'", "'"))
    file, line = tags.get("file", ""), tags.get("line", "")
    for text in (tags.get("source_location", ""), file, line, f"{file}:{line}"):
        if found := _PLACE.fullmatch(text):
            return found[1], int(found[2]), found[3] or ""
    return None
