"""Rewrites MySQL's quotes, comments and placeholders as standard SQL, which the rest of the harness reads."""

from __future__ import annotations

import re
from itertools import count
from typing import Final, NamedTuple

from stormcellar.harness.statements.sql.text import plain_comment

_OTHERS: Final = (
    r"|`(?:[^`]|``)*+`|/\*M?!\d*(?P<code>.*?)\*/|/\*.*?\*/|(?:#|--\s)[^\n]*|-(?=-)|\?|\b0x[0-9a-fA-F]+\b"
)
_PREFIX: Final = r"(?:\b_(?:binary|utf8\w*) ?)?"
_WITH_ESCAPES: Final = re.compile(
    rf"""{_PREFIX}(?P<string>'(?:[^'\\]|\\.|'')*+'|"(?:[^"\\]|\\.|"")*+"){_OTHERS}""", re.DOTALL
)
_WITHOUT_ESCAPES: Final = re.compile(
    rf"""{_PREFIX}(?P<string>'(?:[^']|'')*+'|"(?:[^"]|"")*+"){_OTHERS}""", re.DOTALL
)
_ESCAPES: Final = {"0": "\0", "b": "\b", "n": "\n", "r": "\r", "t": "\t", "Z": "\x1a", "%": "\\%", "_": "\\_"}
_BINARY: Final = re.compile("[\0\udc80-\udcff]")


class Mode(NamedTuple):
    """The parts of `sql_mode` that decide what a quote means."""

    has_escapes: bool = True
    has_ansi_quotes: bool = False


USUAL: Final = Mode()


def standard(sql: bytes, mode: Mode = USUAL) -> str:
    numbers = count(1)
    tokens = _WITH_ESCAPES if mode.has_escapes else _WITHOUT_ESCAPES

    def rewritten(token: re.Match[str]) -> str:
        text = token["string"] or token[0]
        if token["code"] is not None:  # the server executes such a comment
            return tokens.sub(rewritten, token["code"])
        if token["string"] and not (text[0] == '"' and mode.has_ansi_quotes):
            return string(_unescaped(text, mode))
        match text[0]:
            case "`":
                return '"' + text[1:-1].replace("``", "`").replace('"', '""') + '"'
            case "#":
                return plain_comment(f"--{text[1:]}")
            case "/" | "-" if text != "-":
                return plain_comment(text)
            case "?":
                return f"${next(numbers)}"
            case "0":
                return f"X'{text[2:]}'"
        return "- " if text == "-" else text

    return tokens.sub(rewritten, sql.decode(errors="surrogateescape")).encode(errors="replace").decode()


def string(value: str) -> str:
    """The standard literal of a value that was decoded with `surrogateescape`."""
    if _BINARY.search(value):
        return f"X'{value.encode(errors='surrogateescape').hex()}'"
    return "'" + value.replace("'", "''") + "'"


def _unescaped(literal: str, mode: Mode) -> str:
    quote, body = literal[0], literal[1:-1]
    if not mode.has_escapes:
        return body.replace(quote + quote, quote)
    return re.sub(rf"(?s)[\\{quote}](.)", lambda pair: _ESCAPES.get(pair[1], pair[1]), body)
