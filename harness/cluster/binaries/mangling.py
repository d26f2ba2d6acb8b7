"""Shortens the symbols of C++ and Rust to their qualified names, without arguments or type parameters.

A finding stores these names, so they must not depend on which demangler a machine has. Several functions may
get the same one.
"""

from __future__ import annotations

import re
from typing import Final

_LENGTH: Final = re.compile(r"[1-9][0-9]*")
_OF_LIBRARY: Final = re.compile(r"_ZZ?N?[KVRO]*S[tabsiod]")
_WITHOUT_NAME: Final = re.compile(r"[ST][0-9A-Z]*_|L[a-z]n?[0-9]+E|[CD][0-5]|[a-z]L|Ut[0-9]*_")
"""References to earlier parts, numbers, constructors and the like, whose digits are no lengths."""
_RUST_HASH: Final = re.compile(r"h[0-9a-f]{16}")
_RUST_REFERENCE: Final = re.compile(r"[sB][0-9a-zA-Z]{0,12}_|K[a-z][0-9a-f]+_|L[0-9a-z]?_")


def readable(symbol: str) -> str:
    """Turns `_ZN5redis4Hash3SetERKSs` into `redis::Hash::Set`, and `lookup.part.0` into `lookup`."""
    parts = []
    if symbol.startswith("_Z"):
        parts = [_without_escapes(part) for part in _itanium_parts(symbol) if not _RUST_HASH.fullmatch(part)]
    elif symbol.startswith("_R"):
        parts = _rust_parts(symbol.partition(".")[0])
    return "::".join(parts) or symbol.partition(".")[0]


def _itanium_parts(symbol: str) -> list[str]:
    parts = ["std"] if _OF_LIBRARY.match(symbol) else []
    position, depth = len(symbol) - len(symbol.lstrip("_ZL")), 0
    while position < len(symbol):
        if length := _LENGTH.match(symbol, position):
            position = length.end() + int(length[0])
            is_tag = symbol[length.start() - 1] == "B" and not (parts and parts[-1].endswith("B"))
            name = symbol[length.end() : position]
            if depth <= 1 and not is_tag and not name.startswith("_GLOBAL__N"):
                parts.append(name)
            if not depth:
                break
        elif skipped := _WITHOUT_NAME.match(symbol, position):
            position = skipped.end()
        else:
            letter, position = symbol[position], position + 1
            if letter in "NIJXF" or (letter == "L" and depth > 1):
                depth += 1
            elif letter == "E" and (depth := depth - 1) <= 0:
                break
    return parts


def _without_escapes(part: str) -> str:
    """Of Rust's `<Log as Drop>`, it keeps the type."""
    first = part.removeprefix("_$LT$").removeprefix("impl$u20$").partition("$u20$as")[0].partition("$LT$")[0]
    return re.sub(r"_?\$\w+\$", "", first).replace("..", "::")


def _rust_parts(symbol: str) -> list[str]:
    parts, position = [], 2
    while position < len(symbol):
        if reference := _RUST_REFERENCE.match(symbol, position):
            position = reference.end()
        elif length := _LENGTH.match(symbol, position):
            start = length.end() + symbol.startswith("_", length.end())
            position = start + int(length[0])
            parts.append(symbol[start:position])
        else:
            position += 1
    return list(dict.fromkeys(parts))
