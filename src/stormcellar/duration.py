"""Times as people write them in options and plans: 500ms, 30s, 2m, 1h30m, or a number of seconds."""

from __future__ import annotations

import argparse
import math
import re
from typing import Final

TIMES: Final = "a number of seconds, or a time such as 500ms, 30s, 2m or 1h30m"
UNITS_MS: Final = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_PART: Final = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h|d)", re.ASCII)


def parse_seconds(text: str) -> float:
    """The seconds in one of `TIMES`; raises `ArgumentTypeError`."""
    parts = _PART.findall(text)
    if parts and "".join(count + unit for count, unit in parts) == text:
        return math.fsum(float(count) * UNITS_MS[unit] for count, unit in parts) / 1000
    try:
        return float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not {TIMES}") from None


def positive_seconds(option: str, given: object, error: type[Exception] = ValueError) -> float:
    """The seconds in a number or in one of `TIMES`. Raises `error`, with a message that names the option,
    unless that is a finite time of more than 0 seconds."""
    try:
        seconds = parse_seconds(str(given))
    except argparse.ArgumentTypeError as reason:
        raise error(f"{option}: {reason}") from None
    if not 0 < seconds < math.inf:
        raise error(f"{option} is {given!r}; allowed: more than 0 seconds")
    return seconds
