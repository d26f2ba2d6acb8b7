"""Takes values apart: JSON into its members, and text into lines, words and their parts."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, TypeAlias

from stormcellar.checkers.serial.positions import Index, by_misses, set_of
from stormcellar.checkers.serial.times import NUMBER, TIME

Value: TypeAlias = "str | list[Value] | dict[str, Value] | None"
"""JSON whose numbers and truth values are text, as those of rows are."""

UUID: Final = re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_WHOLE: Final = rf"(?<![^\W_])(?:{UUID.pattern}|{TIME.pattern})(?![^\W_])"
_WORD: Final = re.compile(rf"{UUID.pattern}|\w+")
"""A UUID is one word, because among hundreds of rows, its short groups agree by chance."""
_SEPARATORS: Final = (
    re.compile(r"(\n)"),
    re.compile(rf"""({_WHOLE}|[\s"'<>,;(){{}}\[\]]+)"""),
    re.compile(r"([:=&?#@$|])"),
    re.compile(r"([/.])"),
    re.compile(r"([-_])"),
    re.compile(r"(\d+)"),
)
WORDS: Final = 1
"""The level at which text falls into words. The levels after it split single words."""
LEVELS: Final = len(_SEPARATORS)
DEPTH_MAX: Final = 50


def is_single(text: str) -> bool:
    return bool(NUMBER.fullmatch(text) or TIME.fullmatch(text) or UUID.fullmatch(text))


def split(text: str, level: int) -> list[str]:
    """The pieces together with what separates them, so that nothing is lost."""
    return _SEPARATORS[level].split(text)


def opened(value: Value) -> Value:
    """The object or array that a text holds as JSON, or else the value itself."""
    if isinstance(value, str) and value.lstrip()[:1] in ("{", "["):
        return _decoded(value)
    return value


@lru_cache(maxsize=256)
def _decoded(text: str) -> Value:
    try:
        return _as_value(json.loads(text, parse_int=str, parse_float=str, parse_constant=str), DEPTH_MAX)
    except (ValueError, RecursionError):
        return text


def _as_value(decoded: object, depth: int) -> Value:
    if not depth:
        raise ValueError("it is nested so deeply that it is compared as text")
    if isinstance(decoded, dict):
        return {key: _as_value(member, depth - 1) for key, member in decoded.items()}
    if isinstance(decoded, list):
        return [_as_value(member, depth - 1) for member in decoded]
    return decoded if isinstance(decoded, str | None) else json.dumps(decoded)


def text_of(value: Value) -> str:
    """The value for a reader."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key}: {text_of(member)}" for key, member in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(text_of, value)) + "]"
    return "NULL" if value is None else value


def counterparts(first: Sequence[Value], other: Sequence[Value]) -> list[int]:
    """For each item of `first`, the position of the item of `other` that was made in its place. Both come
    from plays of the same order, so that is the most similar one, and among equals the earliest."""
    if len(first) == 1:
        return [0]
    own, theirs = [_words(item) for item in first], [_words(item) for item in other]
    own_counts = Counter(word for words in own for word in words)
    their_counts = Counter(word for words in theirs for word in words)
    steady = {word for word, count in own_counts.items() if their_counts[word] == count}
    alike: dict[frozenset[tuple[str, str]], list[int]] = {}
    for position, words in enumerate(theirs):
        alike.setdefault(words & steady, []).append(position)
    found = {}
    for position, words in enumerate(own):
        if candidates := alike.get(words & steady):
            found[position] = candidates.pop(0)
    if len(found) < len(first):
        index, left = Index(theirs), set_of(set(range(len(other))) - set(found.values()))
        for position, words in enumerate(own):
            if position not in found:
                _, found[position] = next(by_misses(left, filter(None, map(index.having, words))))
                left &= ~set_of([found[position]])
    return [found[position] for position in range(len(first))]


def _words(item: Value) -> frozenset[tuple[str, str]]:
    members = item if isinstance(item, dict) else {"": item}
    words: set[tuple[str, str]] = set()
    for name, member in members.items():
        words.update((name, word) for word in _WORD.findall(TIME.sub("", text_of(member))))
    return frozenset(words)
