"""Fast ways to read EDN in which each line is a map, as Jepsen writes it: by turning the text into JSON, for
which there is a parser in C."""

from __future__ import annotations

import re
from itertools import chain
from typing import Any, Final

import msgspec

from stormcellar.checkers.formats.edn import DEPTH_MAX, map_of
from stormcellar.checkers.history import Op

_KEYWORD: Final = re.compile(r":[\w.*+!?<>=$&/-]+", re.ASCII)
_COLON, _STRING, _MAP = "\1", "\2", "\3"
"""Characters that stand for the colon of a keyword, for a string, and for a map in a map."""
_DECODE: Final = msgspec.json.Decoder(list[list[Any]]).decode

_WORDING: Final = re.compile(
    r"(?:(?:, |\{):[a-z-]+ (?::[\w.-]+(?=[,}]))?)+"  # fields, with values that are keywords
    r"|:[\w.*+!?<>=$&/-]+[ \]]",  # a keyword in a vector
    re.ASCII,
)
_FIELD: Final = re.compile(r"(, |\{):([a-z-]+) (?::([\w.-]+))?", re.ASCII)
_WORDINGS_MAX: Final = 64
_WITHOUT_COLON: Final = frozenset({"type", "f", "process", "level"})
_LEFT_TO_OTHERS: Final = frozenset({"final", "independent"})
"""Fields that do not stand for a field of `Op`."""
_DECODE_OPS: Final = msgspec.json.Decoder(list[Op]).decode


class OperationLines:
    """Reads lines with ordinary operations. A file words its lines in few ways, such as
    `, :type :ok, :process `, so each wording is turned into JSON once, and then replaced in all lines."""

    def __init__(self) -> None:
        self._json: dict[str, str] = {}
        """The JSON for each wording, the longest first."""
        self.names: set[str] = set()
        """The names of the fields in these wordings."""

    def read(self, text: str) -> list[Op] | None:
        """The operations in whole lines. None: something else is there."""
        parts = text.split('"')
        code = "\n" + _STRING.join(parts[::2])
        count = code.count("\n") - 1
        if not code.count("{") == count == code.count("\n{") == code.count("}\n"):
            return None
        if "\\" in text or '":' in text:
            return None
        if max(line.count("[") for line in code.split("\n")) > DEPTH_MAX:
            return None
        strings = [f'"{part}"' for part in parts[1::2]]
        ops = self._decoded(code, strings)
        if ops is None and self._learn(code):
            ops = self._decoded(code, strings)
        return ops if ops is not None and len(ops) == count and all(op.f for op in ops) else None

    def _decoded(self, code: str, strings: list[str]) -> list[Op] | None:
        json = code.replace(" nil", " null")
        for wording, replacement in self._json.items():
            json = json.replace(wording, replacement)
        if json.count('"type":') != json.count("{"):
            return None
        json = json.replace(" ", ",").replace("\n", ",")
        try:
            if strings:
                json = "".join(chain.from_iterable(zip(json.split(_STRING), [*strings, ""], strict=True)))
            return _DECODE_OPS(f"[{json[1:-1]}]")
        except (msgspec.DecodeError, ValueError):
            return None

    def _learn(self, code: str) -> bool:
        """Whether there are new wordings in the lines."""
        new = set(_WORDING.findall(code)) - self._json.keys()
        if not new or len(new) + len(self._json) > _WORDINGS_MAX:
            return False
        self.names.update(field[2] for wording in new for field in _FIELD.finditer(wording))
        known = self._json | {wording: _as_json(wording) for wording in new}
        self._json = {wording: known[wording] for wording in sorted(known, key=len, reverse=True)}
        return True


def _as_json(wording: str) -> str:
    if wording[0] == ":":
        return f'"{wording[:-1]}"{wording[-1]}'
    return _FIELD.sub(_field_as_json, wording)


def _field_as_json(match: re.Match[str]) -> str:
    separator, name, keyword = match.groups()
    if name in _LEFT_TO_OTHERS:
        return match[0]
    value = "" if keyword is None else f'"{"" if name in _WITHOUT_COLON else ":"}{keyword}"'
    return f'{separator[0]}"{name}":{value}'


def maps_of_lines(text: str) -> list[dict[str, Any]] | None:
    """The maps in whole lines of text. None: something else is there, so only the full parser can read it."""
    parts = text.split('"')
    code = "\n" + _STRING.join(parts[::2])
    count = code.count("\n") - 1
    if "\\" in text or not code.count("\n{") == count == code.count("}\n"):
        return None
    if code.count("{") != code.count("}") or code.count("[") != code.count("]"):
        return None
    json = code.replace("\n{", "\n[").replace("{", r'["\u0003",').replace("}", "]")
    if max(line.count("[") for line in json.split("\n")) > DEPTH_MAX:
        return None
    json = json.replace(", ", ",").replace(" ", ",").replace("\n", ",")
    for keyword in sorted(set(_KEYWORD.findall(json)), key=len, reverse=True):
        json = json.replace(keyword, f'"{_COLON}{keyword[1:]}"')
    json = json.replace(_COLON, ":").replace(",nil", ",null").replace("[nil", "[null")
    strings = [f'"{part}"' for part in parts[1::2]]
    try:
        json = "".join(chain.from_iterable(zip(json.split(_STRING), [*strings, ""], strict=True)))
        lines = _DECODE(f"[{json[1:-1]}]")
        maps = [dict(zip(line[::2], line[1::2], strict=True)) for line in lines]
    except (msgspec.DecodeError, TypeError, ValueError):  # TypeError: a key that is a list
        return None
    if len(maps) != count:
        return None
    if code.count("{") > count:
        try:
            return [{key: _with_maps(value) for key, value in line.items()} for line in maps]
        except ValueError:  # the full parser names the line
            return None
    return maps


def _with_maps(value: Any) -> Any:
    """The value with maps for the lists that stand for them."""
    if not isinstance(value, list):
        return value
    items = [_with_maps(element) for element in value]
    if not items or items[0] != _MAP:
        return items
    return map_of(items[1:])
