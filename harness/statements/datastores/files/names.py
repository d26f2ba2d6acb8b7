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

SESSION: Final = re.compile(r"/(sess_|sessionid)[\w,-]{16,}$|/flask_session/|/sessions?/[^\W_]{26,}$")
"""The files of PHP, of Django, of Flask-Session and of Laravel."""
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
_WORDS: Final = re.compile(r"(?![a-f]+$|[a-f]{6})\.?[A-Za-z][a-z]{0,11}([-_.][a-z]{1,12})*")
"""A few hexadecimal digits may be the beginning of a hash."""
_ONSET: Final = r"s?[cpt][lr]?|[bfg][lr]?|dr|s?[cptw]h|s[hklmnw]|qu|[dhjklmnrsvwz]"
_VOWEL: Final = r"[aeiouy]|e[aeu]|o[aiou]|a[iuy]|i[aeo]|u[aei]|ey|eue"
_CODA: Final = r"[bcdfgklmnprstwx]|ck|[cfnprsx]t|n[cdgk]|r[dkmn]|l[dflt]|t?[cst]h|ght|m[bp]"
_PRONOUNCEABLE: Final = re.compile(
    rf"[a-z]{{0,4}}|({_ONSET})?({_VOWEL})(({_CODA})?({_ONSET})({_VOWEL}))*({_CODA})?s?"
)
"""A short word, or one of English syllables. Only about one in sixty words of eight random letters is."""
_OF_STATE: Final = (".json", ".jsonl", ".ndjson", ".csv", ".yaml", ".yml", ".toml", ".pickle", ".pkl")
_OF_PROGRAMS: Final = (*_OF_STATE, ".txt", ".xml", ".ini", ".db", ".dat", ".dir", ".bin", "lock", "-wal")
"""With any other ending, such as `.png`, a file is taken for an upload."""
_OF_LINES: Final = re.compile(r"\.(jsonl|ndjson)$|(?<![^\W_])\d{4}-\d\d-\d\d\.(txt|csv)$")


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
    if len(parts) == 1:
        has_state = name.endswith(_OF_PROGRAMS) or "." not in parts[0][1:]
    else:
        has_state = name.endswith(_OF_STATE)
    return name if has_state and all(map(_is_chosen, parts)) else table_of_folder(name)


def table_of_folder(name: str) -> str:
    folder, slash, _ = name.removeprefix(f"{FILES}/").partition("/")
    return f"{FILES}/{folder}/*" if slash and _is_chosen(folder) else f"{FILES}/*"


@lru_cache(65_536)
def _is_chosen(part: str) -> bool:
    """Whether it looks as if a programmer had chosen it. If in doubt, it does not, because a file with a
    fixed name is also compared as a row of its folder, while a random name would be a new table each time."""
    stem = part.lstrip(".").partition(".")[0].lower()
    return bool(_WORDS.fullmatch(part)) and all(map(_PRONOUNCEABLE.fullmatch, re.split(r"[-_]", stem)))


def is_of_lines(name: str) -> bool:
    """Whether lines are probably appended to it, although it shares its table, as a day's log does."""
    return bool(_OF_LINES.search(name))


def is_ignored(name: str, ignored: Iterable[str]) -> bool:
    """Whether the user has named this file or table, or a folder around it."""
    return any(f"{name}/".startswith(f"{own.removesuffix('*').rstrip('/')}/") for own in ignored)


def printable(name: str) -> str:
    """Linux allows any bytes in a name."""
    return name.encode(errors="backslashreplace").decode()
