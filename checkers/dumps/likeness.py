"""Recognizes two values that differ, but may mean the same.

They still count as different, because an order or a time zone may be a part of the data. But the finding says
so, since the remedy is often to sort or to normalize in the client's `dump`.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from contextlib import suppress
from datetime import datetime
from email.utils import parsedate_to_datetime
from typing import Any, Final

from stormcellar.checkers.dumps.trees import ABSENT, TreePath

_FRACTION: Final = re.compile(r"(?<=:\d\d)[.,](\d+)")
_WORDS: Final = re.compile(r"[^\s,;]+")


def likeness(one: Any, other: Any, path: TreePath) -> str:
    """A clause if the two dumps are alike at this path, at which they differ. A list in another order differs
    at the path of an element."""
    for depth in range(len(path) + 1):
        if _is_reordered(one, other):
            return f"{'/'.join(path[:depth]) or 'the dump'} only differs in its order"
        if depth < len(path):
            one, other = _entry(one, path[depth]), _entry(other, path[depth])
    if (instant := _instant(one)) is not None and instant == _instant(other):
        return "these are two spellings of one instant"
    return ""


def _entry(tree: Any, key: str) -> Any:
    if isinstance(tree, list) and key.isdigit() and int(key) < len(tree):
        return tree[int(key)]
    return tree.get(key, ABSENT) if isinstance(tree, dict) else ABSENT


def _is_reordered(one: Any, other: Any) -> bool:
    if isinstance(one, list) and isinstance(other, list):
        return _elements(one) == _elements(other)
    if isinstance(one, str) and isinstance(other, str):
        words, other_words = _WORDS.findall(one), _WORDS.findall(other)
        return words != other_words and Counter(words) == Counter(other_words)
    return False


def _elements(values: list[Any]) -> Counter[str]:
    return Counter(json.dumps(value, sort_keys=True) for value in values)


def _instant(value: Any) -> tuple[datetime, str] | None:
    """The whole seconds, and their decimals, of which Python would only read six."""
    if not (isinstance(value, str) and ":" in value):
        return None
    fraction = _FRACTION.search(value)
    for parse in (datetime.fromisoformat, parsedate_to_datetime):
        with suppress(ValueError, OverflowError):
            return parse(_FRACTION.sub("", value)), fraction[1].rstrip("0") if fraction else ""
    return None
