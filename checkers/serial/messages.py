"""Compares what two replies tell their clients, such as "saved" or "please try again".

No list of words decides that. A reply says something else if it differs from the usual ones in anything but
the data that it shows.
"""

from __future__ import annotations

import dataclasses
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from stormcellar.checkers.serial.changes import Change
from stormcellar.checkers.serial.facts import Reply
from stormcellar.checkers.serial.times import NUMBER, TIME
from stormcellar.checkers.serial.values import Match, Matcher, Mismatch

_WORD: Final = re.compile(r"\b[^\W\d]+\b")
_TRUTHS: Final = {"true": "1", "t": "1", "false": "0", "f": "0"}


def match_content(matcher: Matcher, reply: Reply, usual: Sequence[Reply], ignored: Collection[str]) -> Match:
    """Compares the body and the Location. A list may come in any order, because that depends on ids and on
    where the rows are stored."""
    members = {name.rpartition(".")[2] for name in ignored}
    matcher = dataclasses.replace(matcher, keeps_order=False, ignored=members)
    found = matcher.match(("", "body"), reply.body, [other.body for other in usual])
    found.add(matcher.match(("", "Location"), reply.location, [other.location for other in usual]))
    return found


def match_notices(matcher: Matcher, reply: Reply, usual: Sequence[Reply]) -> Match:
    """Compares the parts that only matter for their messages."""
    found = matcher.match(("", "cookies"), reply.cookies or "{}", [other.cookies or "{}" for other in usual])
    found.add(matcher.match(("", "page"), reply.page, [other.page for other in usual]))
    return found


def plain_name(name: str) -> str:
    """Is equal for the column `seat_count` and the member `seatCount`."""
    return name.replace("_", "").lower()


class Data:
    """The values that some rows have held."""

    def __init__(self, changes: Iterable[Change]) -> None:
        self._held = defaultdict[str, set[str]](set)
        self._words: set[str] = set()
        for change in changes:
            for column, value in (*change.values.items(), *change.before.items()):
                self._held[plain_name(column)].add(_plain_value("NULL" if value is None else value))
                self._words |= _words(value or "")

    def is_message(self, mismatch: Mismatch) -> bool:
        """Whether a reply's difference is more than another state of these rows."""
        _, part, *members = mismatch.path
        if part == "Location" or not mismatch.got:
            return True
        if TIME.fullmatch(mismatch.got):
            return False
        if members and mismatch.is_single:
            values = {_plain_value(mismatch.got), _plain_value(mismatch.expected)}
            return not values <= self._held[plain_name(members[-1])]
        return bool(_words(mismatch.got) - _words(mismatch.expected) - self._words)


def _plain_value(text: str) -> str:
    text = _TRUTHS.get(text.lower(), text)
    return repr(float(text)) if NUMBER.fullmatch(text) else text


def _words(text: str) -> set[str]:
    return set(_WORD.findall(text.lower()))
