"""Compares values that come from the clock.

Times are compared instead of being masked, because a deadline that is an hour too early is a bug. But a value
only counts as the clock's if it has moved with the clock, so a large number or an old date must be exact.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final, NamedTuple

_ISO: Final = r"\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:[+-]\d\d(?::?\d\d)?|Z)?)?"
_OF_MAIL: Final = r"[A-Z][a-z]{2}, \d\d? [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d (?:GMT|[+-]\d{4})"
_OF_DAY: Final = r"\d\d?:\d\d(?::\d\d(?:\.\d+)?)?"
_COMPACT: Final = re.compile(r"20\d{12}")
TIME: Final = re.compile(f"{_ISO}|{_OF_MAIL}|{_OF_DAY}")
NUMBER: Final = re.compile(r"-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?")
UNITS_S: Final = (86_400, 3_600, 60)
SLACK_S: Final = 1.0
YEARS_S: Final = 10 * 365 * 86_400


class Period(NamedTuple):
    """When a play took place, in seconds since 1970."""

    began_s: float
    ended_s: float

    @property
    def length_s(self) -> float:
        return self.ended_s - self.began_s


def seconds_of(text: str, now_s: float) -> float | None:
    """The moment that a date or a timestamp stands for, or that a number would stand for if it were one."""
    try:
        if _COMPACT.fullmatch(text):
            return datetime.strptime(text, "%Y%m%d%H%M%S").replace(tzinfo=UTC).timestamp()
        if NUMBER.fullmatch(text):
            scaled = [float(text) / scale for scale in (1, 1e3, 1e6, 1e9)]
            return next((moment for moment in scaled if abs(moment - now_s) < YEARS_S), None)
        if re.fullmatch(_ISO, text):
            moment = datetime.fromisoformat(text)
        elif re.fullmatch(_OF_MAIL, text):
            moment = parsedate_to_datetime(text)
        else:
            return None
    except ValueError:
        return None
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()


def offsets_of(samples: Sequence[str], periods: Sequence[Period]) -> list[float] | None:
    """How far each sample lies after the beginning of its play, or None if they are no times. A timestamp may
    have a random part, as that of a retry does, but a number must have kept pace with the clock."""
    offsets = []
    for sample, period in zip(samples, periods, strict=True):
        if (moment := seconds_of(sample, period.began_s)) is None:
            return None
        offsets.append(moment - period.began_s)
    longest_s = max(period.length_s for period in periods)
    if NUMBER.fullmatch(samples[0]) and max(offsets) - min(offsets) > longest_s + SLACK_S:
        return None
    return offsets


def is_on_time(got: str, own: Period, offsets: Sequence[float], periods: Sequence[Period]) -> bool:
    """Whether a time is as far from its own play as the samples are from theirs."""
    if (moment := seconds_of(got, own.began_s)) is None:
        return False
    spread_s = max(offsets) - min(offsets)
    slack_s = SLACK_S + own.length_s + max(period.length_s for period in periods) + 2 * spread_s
    return min(offsets) - slack_s <= moment - own.began_s <= max(offsets) + slack_s


def has_just_turned(got: str, own: Period, sample: str, first: Period) -> bool:
    """Whether a rounded time differs because a new minute, hour or day began between the try and the `first`
    of its samples. The samples cannot show that, since they all come later."""
    earlier, later = _rounded(got), _rounded(sample)
    if earlier is None or later is None or first.began_s < own.began_s:
        return False
    for unit_s in UNITS_S:
        if earlier % unit_s == later % unit_s == 0:
            turns = first.ended_s // unit_s - own.began_s // unit_s
            return 0 < later - earlier <= turns * unit_s
    return False


def may_have_turned(sample: str, own: Period, first: Period) -> bool:
    """Whether `has_just_turned` may accept another time of the same form for this sample."""
    if first.began_s < own.began_s or (later := _rounded(sample)) is None:
        return False
    units_s = UNITS_S if ":" in sample else UNITS_S[:1]
    return any(later % unit_s == 0 and first.ended_s // unit_s > own.began_s // unit_s for unit_s in units_s)


def _rounded(text: str) -> float | None:
    if found := re.fullmatch(r"(\d\d?):(\d\d)", text):
        return int(found[1]) * 3_600 + int(found[2]) * 60
    return seconds_of(text, 0.0) if TIME.fullmatch(text) else None
