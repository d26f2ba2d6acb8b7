"""Generates the commands of the workload `dumps` from one line for each."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from copy import copy
from functools import lru_cache
from random import Random
from typing import Final

from stormcellar.harness.definitions.database.long_words import SHORT_FORM, random_short_form, sizes_in

DEPTH_MAX: Final = 50
KIND_CHARS_MAX: Final = 80
OPTIONAL_SHARE: Final = 0.3
SHARES_OF_LINES: Final = (0.15, 0.3, 0.6, 1.0)
SHARES_OF_CONTENTION: Final = (0.0, 0.2, 0.5, 0.9)
_PLACEHOLDER: Final = re.compile(r"<([a-z_]\w*)(\??)>")
_OPENING: Final = re.compile(r"<(?![\s=])")
_MARK: Final = re.compile(r"[<|>]")

Values = str | Sequence[object] | Callable[[Random], object]

_BUILT_IN: Final[dict[str, Values]] = {"lt": ["<"], "bar": ["|"], "gt": [">"], "large": random_short_form}


class ContendedRandom(Random):
    """What `script` gets if other clients write to the same namespace meanwhile. It passes through any method
    that chooses among several `Templates`."""


class Command(str):
    """A command that knows its `kind`, by which a report says what the server has never accepted."""

    kind: str = ""


class Templates:
    """A client's `script`, made of one line for each command:

        script = Templates(
            '''
            SET <key> <value> <NX|XX|> <expiry?>
            DEL <key>
            ''',
            key="k1 k2", value=["1", "'two words'"], expiry=["EXAT 4000000000"],
        )

    `<key>` stands for one of the values of that name, `<expiry?>` is usually left out, and `<NX|XX|>` is one
    of its alternatives, which may be nested. Values are words, a list, or a function of a `Random`, and may
    have placeholders themselves. Repeat a line or a value to make it more frequent.
    Lines that begin with `#` are comments.

    `<lt>`, `<bar>` and `<gt>` are the characters `<`, `|` and `>`. `<large_5000>` is a word of 5,000 letters
    and digits, and `<large>` one of about 256 bytes to 64 KiB. Such a word is only spelled out for `execute`.
    Your own values take precedence over these names. A `<` before a space or `=` never opens a choice.

    A script begins with all lines of the `opening`, followed by up to `length` commands. Each script only
    uses a random part of the lines, because one command often undoes what another needs to show its bug."""

    def __init__(self, lines: str, /, opening: str = "", length: int = 30, **values: Values) -> None:
        self._lines, self._opening, self._length = _lines(lines), _lines(opening), length
        self._contended: list[str] = []
        self._values = _BUILT_IN | {
            name: given.split() if isinstance(given, str) else given for name, given in values.items()
        }
        if not self._lines or length < 1:
            raise ValueError("Templates needs at least one line, and a length of at least 1")
        texts = [*self._lines, *self._opening]
        for name, given in self._values.items():
            if not given:
                raise ValueError(f"Templates has no values for <{name}>; give at least one")
            if not callable(given):
                texts += map(str, given)
        self._check(texts)

    def with_contention(self, lines: str, /) -> Templates:
        """Returns the same templates with further lines, for namespaces that have several writers at once.

        Give the commands that create, alter and delete the one table or stream which most others use. They
        make up 40% of such a script on average, because a race needs two of them at the same moment. A single
        writer never gets them, so its namespace keeps its data."""
        if not _lines(lines):
            raise ValueError("with_contention needs at least one line")
        self._check(_lines(lines))
        extended = copy(self)
        extended._contended = [*self._contended, *_lines(lines)]
        return extended

    def _check(self, texts: Sequence[str]) -> None:
        for text in texts:
            for found in _PLACEHOLDER.finditer(text):
                if (name := found[1]) not in self._values and not sizes_in(found[0]):
                    raise ValueError(f"{text!r} has the placeholder <{name}>; give its values as {name}=...")

    def __call__(self, random: Random) -> list[str]:
        share = random.choice(SHARES_OF_LINES)
        lines = [line for line in self._lines if random.random() < share] or self._lines
        chosen = random.choices(lines, k=random.randint(1 + self._length // 8, self._length))
        if self._contended and isinstance(random, ContendedRandom):
            share = random.choice(SHARES_OF_CONTENTION)
            chosen = [random.choice(self._contended) if random.random() < share else line for line in chosen]
        commands: list[str] = []
        for line in (*self._opening, *chosen):
            if command := Command(self._filled(line, random).strip()):
                command.kind = line[:KIND_CHARS_MAX]
                commands.append(command)
        return commands

    def _filled(self, text: str, random: Random, depth: int = 0) -> str:
        if depth > DEPTH_MAX:
            raise ValueError(f"the placeholders in {text!r} refer to each other without an end")
        filled, end = "", 0
        for found in _OPENING.finditer(text):
            if found.start() < end:
                continue
            alternatives, after = _alternatives(text, found.end())
            if (chosen := self._chosen(alternatives, random)) is not None:
                filled += text[end : found.start()]
                value, end = self._filled(chosen, random, depth + 1), after
                is_alone = text[end : end + 1] in ("", " ")
                filled = filled.removesuffix(" ") if is_alone and not value else filled + value
        return filled + text[end:]

    def _chosen(self, alternatives: Sequence[str], random: Random) -> str | None:
        """None if the angle brackets are a part of the command, as in SQL's `<>`."""
        if len(alternatives) > 1:
            return random.choice(alternatives)
        if not (placeholder := _PLACEHOLDER.fullmatch(f"<{''.join(alternatives)}>")):
            return None
        name, is_optional = placeholder.groups()
        if name not in self._values and SHORT_FORM.fullmatch(placeholder[0]):
            return None
        if is_optional and random.random() >= OPTIONAL_SHARE:
            return ""
        values = self._values[name]
        return str(values(random) if callable(values) else random.choice(values))


@lru_cache(maxsize=4096)
def _alternatives(text: str, start: int) -> tuple[Sequence[str], int]:
    """Those in the bracket whose contents begin at `start`, and its end. None are in an unclosed one."""
    alternatives, depth = [], 0
    for mark in _MARK.finditer(text, start):
        if _OPENING.match(text, mark.start()):
            depth += 1
        elif depth and mark[0] == ">":
            depth -= 1
        elif not depth and mark[0] != "<":
            alternatives.append(text[start : mark.start()])
            start = mark.end()
            if mark[0] == ">":
                return alternatives, start
    return [], start


def _lines(text: str) -> list[str]:
    return [line for line in map(str.strip, text.splitlines()) if line and not line.startswith("#")]
