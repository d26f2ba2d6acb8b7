"""Jepsen's text files: `history.txt`, `jepsen.log`, and the output of a test on the console.

Jepsen prints an operation as process, type, f and value with tabs between, and an error in a fifth column.
The error is printed without quotes, so it may be any text, even with newlines."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any, Final

from stormcellar.checkers.formats.builder import Builder
from stormcellar.checkers.formats.edn import TOKEN, Parser, read_edn
from stormcellar.checkers.formats.operation import f_named, type_named
from stormcellar.checkers.formats.source import Source, lines, refusal
from stormcellar.checkers.history import NEMESIS, HistoryError, Op

_COLUMNS: Final = (
    r"(?P<process>:?[\w.-]+)\s+:(?P<type>[\w-]+)"
    r"\s+(?P<f>:[^\s\[\](){}\",;]+|nil|\"[^\"]*\"|\[[^\]]*\])(?:[ \t]+(?P<rest>.*))?"
)
_BARE: Final = re.compile(rf"\s*{_COLUMNS}")
_LOGGED: Final = re.compile(rf".*?\bjepsen\.(?:util|print)(?: -|:)?\s+{_COLUMNS}")
_OPERATION: Final = r":?[\w.-]+\s+:(?:invoke|ok|fail|info)\b"
_BEGUN: Final = {
    _BARE: re.compile(_OPERATION),
    _LOGGED: re.compile(rf".*?\bjepsen\.(?:util|print)(?: -|:)?\s+{_OPERATION}"),
}
"""A line that begins like an operation is never skipped."""
_LEVELS: Final = r"\b(?:TRACE|DEBUG|INFO|WARN|ERROR|FATAL)\b"
_ANY_LOGGED: Final = re.compile(rf"(?>.*?{_LEVELS}).*?\b(?:jepsen|maelstrom)\.[\w.$-]+(?: -|:)?\s")


def is_log(text: str) -> bool:
    """Whether `text`, the beginning of a file, is one of these files. A log may begin with much else."""
    return _is_bare(text) or any(map(_ANY_LOGGED.match, text.split("\n")))


def _is_bare(text: str) -> bool:
    return _BARE.fullmatch(text.lstrip().partition("\n")[0].rstrip()) is not None


def read_log(source: Source, builder: Builder) -> None:
    """Skips all lines of a log that are no operations (the test map, results, stack traces); in a
    `history.txt`, only those that continue an error."""
    pattern = _BARE if _is_bare(source.head) else _LOGGED
    can_continue = pattern is _LOGGED
    for number, data in enumerate(lines(source), 1):
        try:
            line = data.decode().rstrip()
            match = pattern.fullmatch(line)
            if match is not None:
                op = _operation(*match.groups())
                builder.add_foreign(op)
                can_continue = pattern is _LOGGED or op.error is not None
            elif line and (not can_continue or _BEGUN[pattern].match(line)):
                raise HistoryError(f"this is no operation as Jepsen prints it: {line[:60]!r}")
        except UnicodeDecodeError:
            raise refusal(source.name, number, "this is not UTF-8 text") from None
        except HistoryError as error:
            raise refusal(source.name, number, error) from None
    if not builder.history:
        raise HistoryError(f"{source.name}: there is no operation in this log")


def _operation(process: str, kind: str, f: str, rest: str | None) -> Op:
    type_ = type_named(f":{kind}")
    value, error = _value_and_error(rest) if rest else (None, None)
    is_error = type_ in ("fail", "info") and isinstance(value, str) and value.startswith(":")
    if is_error and error is None and process != f":{NEMESIS}":
        value, error = None, value
    return Op(
        process=int(process) if re.fullmatch("[0-9]{1,18}", process) else process.removeprefix(":"),
        type=type_,
        f="txn" if f == "nil" else f_named((f.strip('"[]').split() or [""])[-1]),
        value=value,
        error=error,
    )


@lru_cache(maxsize=4096)
def _value_and_error(text: str) -> tuple[Any, Any]:
    value, tab, error = text.partition("\t")
    if tab:
        return read_edn(value), _error(error)
    try:
        return read_edn(text), None
    except HistoryError:
        value, error = _first_value(text)
        if not error:
            raise
        return read_edn(value), _error(error)


def _first_value(text: str) -> tuple[str, str]:
    """The text of the first EDN value, and the rest."""
    parser = Parser()
    for match in TOKEN.finditer(text):
        if parser.feed([match[0]]):
            return text[: match.end()], text[match.end() :].strip()
    return text, ""


def _error(text: str) -> Any:
    """EDN if it is: a text is printed without quotes."""
    try:
        return read_edn(text.strip())
    except HistoryError:
        return text.strip() or None
