"""The lengths of time that a statement names, such as that after which a queue takes a job back."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from typing import Final

from stormcellar.checkers.serial.times import NUMBER, TIME, seconds_of
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.step import Step

_MOMENT: Final = re.compile(rf"([<>]=?\s*'?)?({TIME.pattern}|{NUMBER.pattern})")
_SECONDS: Final = re.compile(
    r"(?:(?:(?:unixepoch|unix_timestamp|strftime|extract)\([^()]*(?:\(\))?\)|\b1\d{9}(?:\.\d+)?)\s*[-+]"
    r"|\bsecs\s*(?:=>|:=))\s*(\d{1,6}(?:\.\d+)?)\b",
    re.IGNORECASE,
)
"""Seconds that SQL adds to the present, or takes from it, as in `unixepoch() + 30`."""
LEASE_MAX_S: Final = 86_400


def delays_s(step: Step, sent_s: float) -> Iterator[float]:
    """Its intervals and times to live, and how far each of its timestamps is from `sent_s`. A program often
    computes a deadline itself, as in `WHERE claimed_at < '2024-05-01 11:55:00'`."""
    yield from footprint(step).timeouts_s
    for text in (*TIME.findall(step.text), *NUMBER.findall(step.text)):
        if (moment_s := seconds_of(text, sent_s)) is not None:
            yield abs(moment_s - sent_s)


def leases_s(step: Step, sent_s: float) -> set[float]:
    """Those of its delays after which something may expire. A timestamp of the past only counts if it is
    compared with others, because programs also write old timestamps back. One that is more than a day away is
    no lease, and may be no time at all."""
    found = {*footprint(step).timeouts_s, *map(float, _SECONDS.findall(step.text))}
    is_range = step.uses_keys and "RANGE" in step.shape.upper()
    for comparison, text in _MOMENT.findall(step.text):
        if (moment_s := seconds_of(text, sent_s)) is None:
            continue
        ahead_s = moment_s - sent_s
        if 0.5 < ahead_s <= LEASE_MAX_S:
            found.add(math.ceil(ahead_s - 0.01))  # the program may have left out the fraction of a second
        elif 1 <= -ahead_s <= LEASE_MAX_S and (comparison or is_range):
            found.add(math.floor(-ahead_s))
    return found - {0}
