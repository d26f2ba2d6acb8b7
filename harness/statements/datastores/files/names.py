"""What the name of a file tells about it. A name has the form `{data}/uploads/photo.jpg`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final, Literal

from stormcellar.checkers.serial.changes import FILES, SESSION_FILES

Purpose = Literal["data", "session", "temporary", "cache", "lock", "log", "database"]
"""A `log` is any file in which a process records its own life, which includes its id."""

COMPARED: Final[tuple[Purpose, ...]] = ("data", "session")
LEFT_ALONE: Final[tuple[Purpose, ...]] = ("log", "database")
"""These are not even restored, because their programs rely on them while they run."""

SESSION: Final = re.compile(r"/(?:sess_|sessionid)(?P<id>[\w,-]{16,})$|/flask_session/")
"""The files of PHP and of Django, whose names have the value of the cookie, and those of Flask-Session."""
_PURPOSES: Final[dict[Purpose, re.Pattern[str]]] = {
    "session": SESSION,
    "database": re.compile(
        r"(-wal|-shm|-journal|\.(mdb|ldb|sst|rdb|aof|duckdb|duckdb\.wal))$|/celerybeat-schedule"
    ),
    "log": re.compile(r"\.log([.-][\w.-]*\d[\w.-]*)?$|\.(pid|pyc)$|/(logs?|pids)/|/(nohup\.out|\w+_log)$"),
    "lock": re.compile(r"[./_-]lock(file)?$|\.lck$|/locks/", re.IGNORECASE),
    "temporary": re.compile(r"\.(te?mp|part|swp)(?![a-z])[^/]*$|~$|/\.?te?mp/|/\.?tmp[\w.-]+"),
    "cache": re.compile(r"(?<![a-z])caches?(?![a-z])|\.djcache$"),
}
_WORDS: Final = re.compile(r"(?![a-f]+$)\.?[A-Za-z][a-z]{0,11}([-_.][a-z]{1,12})*")
"""A name that a programmer has chosen. A few hexadecimal digits may be the beginning of a hash."""
_OF_STATE: Final = (".json", ".jsonl", ".ndjson", ".csv", ".yaml", ".yml", ".toml", ".pickle", ".pkl")


@lru_cache(65_536)
def purpose_of(name: str) -> Purpose:
    return next((purpose for purpose, pattern in _PURPOSES.items() if pattern.search(name)), "data")


def table_of(name: str) -> str:
    """A file with a fixed name, such as `{data}/index.json`, is a table of its own. The others are the rows
    of their first folder, such as `{data}/uploads/*`, so that a random name gets the same table in each
    try."""
    parts, purpose = name.split("/")[1:], purpose_of(name)
    if purpose == "session":
        return SESSION_FILES
    if purpose == "temporary":
        return f"{FILES}/(temporary files)"
    if all(map(_WORDS.fullmatch, parts)) and (len(parts) == 1 or name.endswith(_OF_STATE)):
        return name
    return f"{FILES}/{parts[0]}/*" if len(parts) > 1 and _WORDS.fullmatch(parts[0]) else f"{FILES}/*"


def is_ignored(name: str, ignored: Iterable[str]) -> bool:
    """Whether the user has named this file or table, or a folder around it."""
    return any(f"{name}/".startswith(f"{own.removesuffix('*').rstrip('/')}/") for own in ignored)


def printable(name: str) -> str:
    """Linux allows any bytes in a name."""
    return name.encode(errors="backslashreplace").decode()
