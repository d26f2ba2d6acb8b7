"""The footprint of a step: what it reads and writes, so that we can tell whether the order of two steps
matters. Where the text does not say, the answer is conservative: the step may touch anything on its
server."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final, NamedTuple

from stormcellar.harness.datastores import sql_text
from stormcellar.harness.datastores.redis import accesses as redis_accesses
from stormcellar.harness.datastores.redis.wire import words_of
from stormcellar.harness.steps.accesses import EVERYTHING, Access, may_meet
from stormcellar.harness.steps.step import Step

_COMMIT: Final = re.compile(r"(?:^|; )(?:COMMIT|END)\b|^EXEC$", re.IGNORECASE)
_SETTING: Final = re.compile(r"_timeout'?\s*(?:=|TO|,)\s*'?(\d+\s*[a-z]*)", re.IGNORECASE)
_INTERVAL: Final = re.compile(r"\bINTERVAL\s*'([^']*)'|'([^']*)'::interval|[-+]\s*'(\d[^']*)'", re.IGNORECASE)
_AMOUNT: Final = re.compile(
    r"(\d+):(\d\d):(\d+(?:\.\d+)?)|(\d+(?:\.\d+)?)\s*(ms|mil|min|m\b|[shd])", re.IGNORECASE
)
_UNITS_S: Final = {"ms": 0.001, "mil": 0.001, "s": 1, "m": 60, "min": 60, "h": 3_600, "d": 86_400}


class Footprint(NamedTuple):
    """`timeouts_s` are the times to live, timeouts and intervals that the step names. `is_commit` is true for
    `COMMIT` and `EXEC`, but not for a write that commits by itself because no transaction is open."""

    server: str
    accesses: tuple[Access, ...] = ()
    timeouts_s: tuple[float, ...] = ()
    is_commit: bool = False

    @property
    def reads(self) -> list[Access]:
        return [access for access in self.accesses if access.use == "read"]

    @property
    def writes(self) -> list[Access]:
        """The changes, and also the locks, such as `SELECT ... FOR UPDATE`."""
        return [access for access in self.accesses if access.use != "read"]


def footprint(step: Step) -> Footprint:
    if step.is_chatter:
        return Footprint(step.receiver)
    if step.protocol in ("sql", "redis"):
        return _of_database(step.receiver, step.protocol, step.text, bool(_COMMIT.search(step.shape)))
    is_read = step.protocol == "http" and step.shape.startswith(("GET ", "HEAD ", "OPTIONS "))
    return Footprint(step.receiver, (Access("read" if is_read else "write", EVERYTHING),))


def conflict(first: Footprint, second: Footprint) -> bool:
    """Whether the order of two steps may matter, because one writes or locks what the other one uses."""
    return first.server == second.server and any(
        may_meet(one, other)
        for one in first.accesses
        for other in second.accesses
        if not one.use == other.use == "read"
    )


@lru_cache(sql_text.CACHED)
def _of_database(server: str, protocol: str, text: str, is_commit: bool) -> Footprint:
    if protocol == "redis":
        words = words_of(text)
        found, timeouts = redis_accesses.accesses(words), redis_accesses.times_to_live_s(words)
    else:
        from stormcellar.harness.datastores import sql_accesses  # because importing sqlglot takes long

        found, timeouts = sql_accesses.accesses(text), _timeouts_s(text)
    return Footprint(server, tuple(found), tuple([each for each in timeouts if each > 0]), is_commit)


def _timeouts_s(sql: str) -> list[float]:
    """Those of settings such as `lock_timeout`, and the intervals, as in `now() + interval '30 seconds'`."""
    settings = [f"{value}ms" if value.strip().isdecimal() else value for value in _SETTING.findall(sql)]
    return [
        sum(
            float(amount) * _UNITS_S[unit.lower()]
            if unit
            else int(hours) * 3_600 + int(minutes) * 60 + float(seconds)
            for hours, minutes, seconds, amount, unit in _AMOUNT.findall(text)
        )
        for text in [*settings, *map("".join, _INTERVAL.findall(sql))]
    ]
