"""The statements that fill MySQL's tables of time zones from the machine's own files (RFC 8536).

Without them, `CONVERT_TZ` returns NULL and `SET time_zone = 'UTC'` fails. The official images of MySQL and
MariaDB load them with a program that does not come with the server.
"""

from __future__ import annotations

import calendar
import re
import struct
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Final, NamedTuple
from zoneinfo import TZPATH

YEARS: Final = range(1970, 2038)
"""The server only converts the times that a TIMESTAMP can hold."""
ROWS_PER_STATEMENT: Final = 400
"""MariaDB takes at most 20,000 bytes in a statement while it is being set up."""
_HEADER: Final = struct.Struct(">20x6l")
_NAME, _TIME = r"(?:<.*?>|[A-Za-z]+)", r"([-+]?[\d:]+)"
_DAY: Final = rf",M(\d+)\.(\d)\.(\d)(?:/{_TIME})?"
_RULE: Final = re.compile(f"{_NAME}{_TIME}{_NAME}{_TIME}?{_DAY}{_DAY}")


class Transition(NamedTuple):
    """From this second since 1970 on, the zone has this offset from UTC."""

    at_s: int
    offset_s: int
    is_summer: bool


@cache
def statements() -> tuple[str, ...]:
    """Is empty on a machine without such files. Names for the same zone share its rows."""
    found = defaultdict[str, list[str]](list)
    for id, (data, names) in enumerate(_zones().items(), 1):
        changes = transitions(data)
        types = list(dict.fromkeys(change[1:] for change in changes))
        rows = {
            "time_zone": [f"({id},'N')"],
            "time_zone_name": [f"('{name}',{id})" for name in names],
            "time_zone_transition_type": [
                f"({id},{number},{offset_s},{is_summer:d},'')"
                for number, (offset_s, is_summer) in enumerate(types)
            ],
            "time_zone_transition": [f"({id},{change.at_s},{types.index(change[1:])})" for change in changes],
        }
        for table, values in rows.items():
            found[table] += values
    return tuple(
        f"INSERT INTO mysql.{table} VALUES {','.join(values[at : at + ROWS_PER_STATEMENT])}"
        for table, values in found.items()
        for at in range(0, len(values), ROWS_PER_STATEMENT)
    )


def transitions(data: bytes) -> list[Transition]:
    """Reads a file of version 2 or later. The first transition is at the beginning of 1970."""
    listed, rule = _listed(data)
    changes = [*listed, *(change for change in _by_rule(rule) if change.at_s > listed[-1].at_s)]
    first = [change for change in changes if change.at_s <= 0][-1]
    return [first._replace(at_s=0), *(change for change in changes if 0 < change.at_s < 2**31 - 1)]


def _zones() -> dict[bytes, list[str]]:
    folders = [Path(folder) for folder in TZPATH]
    if (package := find_spec("tzdata")) and package.origin:
        folders.append(Path(package.origin).with_name("zoneinfo"))
    zones = defaultdict[bytes, list[str]](list)
    for folder in [folder for folder in folders if (folder / "UTC").exists()][:1]:
        for path in sorted([*folder.glob("[A-Z]*"), *folder.glob("[A-Z]*/**/*")]):
            if path.is_file() and re.match(b"TZif[2-9]", data := path.read_bytes()):
                zones[data].append(path.relative_to(folder).as_posix())
    return zones


def _listed(data: bytes) -> tuple[list[Transition], str]:
    """Also returns the rule for later years. The file begins with the same data in an older format."""
    utc_flags, standard_flags, leaps, times, types, letters = _HEADER.unpack_from(data)
    at = _HEADER.size + 5 * times + 6 * types + letters + 8 * leaps + standard_flags + utc_flags
    _, _, _, times, types, _ = _HEADER.unpack_from(data, at)
    at += _HEADER.size
    seconds, numbers = struct.unpack_from(f">{times}q", data, at), data[at + 8 * times : at + 9 * times]
    kinds = list(struct.iter_unpack(">l?x", data[at + 9 * times :][: 6 * types]))
    listed = [Transition(at_s, *kinds[number]) for at_s, number in zip(seconds, numbers, strict=True)]
    return [Transition(-(2**63), *kinds[0]), *listed], data.split(b"\n")[-2].decode()


@cache
def _by_rule(rule: str) -> list[Transition]:
    """Follows a rule such as `CET-1CEST,M3.5.0,M10.5.0/3`, whose offsets count westwards."""
    if not (parts := _RULE.fullmatch(rule)):
        return []
    winter_s = -_seconds(parts[1])
    summer_s = -_seconds(parts[2]) if parts[2] else winter_s + 3_600
    beginnings = [Transition(at_s - winter_s, summer_s, True) for at_s in _local_times(*parts.groups()[2:6])]
    ends = [Transition(at_s - summer_s, winter_s, False) for at_s in _local_times(*parts.groups()[6:])]
    return sorted(beginnings + ends)


def _local_times(month: str, week: str, weekday: str, time: str | None) -> Iterator[int]:
    """The fifth week is the last one, and the weekdays begin with Sunday."""
    for year in YEARS:
        first_weekday, days = calendar.monthrange(year, int(month))
        day = 1 + (int(weekday) - first_weekday - 1) % 7 + 7 * (int(week) - 1)
        day = day - 7 if day > days else day
        yield calendar.timegm((year, int(month), day, 0, 0, 0)) + _seconds(time or "2")


def _seconds(time: str) -> int:
    seconds = sum(
        int(part) * unit_s for part, unit_s in zip(time.lstrip("+-").split(":"), (3_600, 60, 1), strict=False)
    )
    return -seconds if time.startswith("-") else seconds
