"""Removes each secret of a try from all the texts of its findings.

A difference only knows that its own column is called `token`, whereas the same value also appears in
statements, in the request's target, and in the words for the cause. CI servers keep all of these. So we first
collect each value that appears under a secret's name anywhere in the try, and then mask it everywhere.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final
from urllib.parse import unquote_plus

from msgspec.structs import replace

from stormcellar import passwords
from stormcellar.harness.overlaps.diagnosis.rows import returned_columns
from stormcellar.harness.races.model.results import Finding
from stormcellar.harness.races.setups.played import PlayedTry
from stormcellar.known_secrets import spellings_of

_NAMED: Final = re.compile(
    rf"""({passwords.SECRET_NAME})["`]?\ ?[=:]\ ?
    (?:'((?:[^']|'')*)'|"((?:[^"\\]|\\.)*)"|([^\s&,;(){{}}\[\]]+))""",
    re.IGNORECASE | re.VERBOSE,
)
"""A name with its value, as in SQL, JSON, a query string, or the key of a row."""
_BEFORE_VALUE: Final = r"""(?:(?<=['"=/])|(?<== )|(?<= is )|(?<= instead of ))"""
_CUT: Final = "…"


class Secrets:
    """The secret ones among some named values."""

    def __init__(self, named: Iterable[tuple[str, str]]) -> None:
        values = {value for name, value in named if passwords.is_secret(name, value)} - {passwords.MASK}
        spellings = {each for value in values for each in spellings_of(value)}
        self._values = sorted(spellings, key=len, reverse=True)

    def masked(self, text: str) -> str:
        """Masks the secrets in a text. One that is a plain word or number, such as `test`, may also be a word
        of our own sentence. So it is only masked where a value stands."""
        for value in self._values:
            if value in text:
                before = _BEFORE_VALUE if value.isalpha() or value.isdecimal() else r"(?<![^\W_])"
                text = re.sub(rf"{before}{re.escape(value)}(?![^\W_])", passwords.MASK, text)
        *cut, last = text.split(_CUT)
        first, *continued = [*map(self._without_beginning, cut), last]
        return _CUT.join([first, *map(self._without_ending, continued)])

    def _without_beginning(self, text: str) -> str:
        """Masks the end of a text that was cut off within a secret."""
        for word in re.finditer(r"(?<!\w)\S", text):
            if any(value.startswith(text[word.start() :]) for value in self._values):
                return text[: word.start()] + passwords.MASK
        return text

    def _without_ending(self, text: str) -> str:
        """Masks the rest of a secret after the gap in a text that has lost its middle."""
        for word in reversed(list(re.finditer(r"\S(?!\w)", text))):
            if any(value.endswith(text[: word.end()]) for value in self._values):
                return passwords.MASK + text[word.end() :]
        return text

    def masked_within(self, value: Any) -> Any:
        """The same record, with all its texts masked."""
        if isinstance(value, str):
            return self.masked(value)
        if isinstance(value, tuple):
            items = map(self.masked_within, value)
            return type(value)(*items) if hasattr(value, "_fields") else tuple(items)
        if dataclasses.is_dataclass(value) and not isinstance(value, type):
            names = [field.name for field in dataclasses.fields(value)]
            return type(value)(**{name: self.masked_within(getattr(value, name)) for name in names})
        return value


def without_secrets(found: Finding, played: PlayedTry) -> Finding:
    """Masks the secrets of a try in its finding. The names, tests and source lines stay, because they have
    no values."""
    secrets = Secrets(_named_values(played))
    return replace(
        found,
        parties=tuple(replace(party, title=secrets.masked(party.title)) for party in found.parties),
        difference=secrets.masked(found.difference),
        explanation=secrets.masked_within(found.explanation),
        derivation=secrets.masked(found.derivation),
        caveat=secrets.masked(found.caveat),
    )


def named_in(text: str) -> Iterator[tuple[str, str]]:
    for name, in_sql, in_json, bare in _NAMED.findall(text):
        yield name, in_sql.replace("''", "'") or in_json or bare
        if bare:
            yield name, unquote_plus(bare)


def _named_values(played: PlayedTry) -> Iterator[tuple[str, str]]:
    outcomes = [played.facts.got, *(outcome for _, outcome in played.facts.serial)]
    for outcome in outcomes:
        for reply in outcome.replies:
            yield from named_in(f"{reply.location} {reply.body}")
        for change in outcome.changes:
            yield from named_in(change.key)
            for name, value in (*change.values.items(), *change.before.items()):
                yield from [(name, value), *named_in(value)] if value else ()
    for execution in played.executions:
        request = execution.replay.request
        yield from named_in(f"{request.target} {request.body.decode(errors='replace')}")
    for step in played.steps:
        yield from named_in(step.text)
        for name, values in returned_columns(step).items():
            yield from ((name, value) for value in values)
