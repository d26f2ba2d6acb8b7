"""Removes the clients' statements from the log of a database that others use, too.

A statement has its client's data, and may have a password in any spelling. The run's own statements are
removed as well, because its history has them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

LEFT_OUT: Final = "[left out]"


class _Quotation(NamedTuple):
    """A line quotes a client from the end of `start` on, and so does each `continuation` after it."""

    start: re.Pattern[str]
    continuation: re.Pattern[str] = re.compile(r"(?!)")


_INDENTED: Final = re.compile(r"\t")
_WITHOUT_TIME: Final = re.compile(r"(?!\d\d[\d:T -]{6}|==> |\S+\.service: )")
_STATEMENT: Final = r"(?:duration: [\d.]+ ms  )?(?:statement|plan|AUDIT|(?:execute|parse|bind) [^:]*):\s"
_VALUE: Final = r'.*?(?:: |near )(?=")'
_OF_POSTGRESQL: Final = (
    rf"\b(?:STATEMENT|QUERY|CONTEXT):  |\bLOG:  (?:\w{{5}}: )?{_STATEMENT}|\bERROR:  {_VALUE}"
    r"|\bDETAIL:  (?:Failed process was running|[Pp]arameters|prepare): "
)
_OF_MYSQL: Final = (
    r"\b(?:Statement|Query(?: \(\w+\))?): (?=\S)|\bDuplicate entry |\d (?:Query|Prepare|Execute)\t"
    r"|^(?:MySQL|MariaDB) thread id |^# User@Host: "
)
_QUOTATIONS: Final = (
    _Quotation(re.compile(_OF_POSTGRESQL), _INDENTED),
    _Quotation(re.compile(_OF_MYSQL), _WITHOUT_TIME),
    _Quotation(re.compile(r"\bargv\[\d+\]:? |\bLatest backlog is: ")),  # Redis
    _Quotation(re.compile(r'\brequest (?="\w+:)|\brequest content = |\btrace\[\d+\] ')),  # etcd 3.4
)
_ERROR: Final = re.compile(r"\bERROR:  ")
_DETAIL: Final = _Quotation(re.compile(r"\bDETAIL:  "), _INDENTED)
"""After an error of PostgreSQL, it has the row or the statements at fault."""

_FIELDS: Final = (
    *("statement", "query", "internal_query", "context", "detail", "parameter"),  # PostgreSQL
    *("command", "originatingCommand", "commandArgs", "cmd", "cmdObj", "filter"),  # MongoDB
    *("CRUD", "oplogEntry", "errMsg", "keyValue"),
    *("request", "request content"),  # etcd
)
"""Those of logs in JSON."""
_FIELD: Final = re.compile(rf'"(?:{"|".join(_FIELDS)})": ?')
_MESSAGE: Final = re.compile(rf"{_STATEMENT}|{_VALUE}")


def without_statements(lines: Iterable[str]) -> Iterator[str]:
    """The lines have no ends."""
    current: _Quotation | None = None
    is_after_error = False
    for line in lines:
        if current is not None and current.continuation.match(line):
            continue
        if line.startswith("{"):
            current = None
            yield _of_json(line)
            continue
        current, end = _first_quotation(line, (*_QUOTATIONS, _DETAIL) if is_after_error else _QUOTATIONS)
        if not _INDENTED.match(line):
            is_after_error = _ERROR.search(line) is not None
        yield line if current is None else line[:end] + LEFT_OUT


def _first_quotation(line: str, quotations: Iterable[_Quotation]) -> tuple[_Quotation | None, int]:
    """A statement may itself contain anything that begins another quotation."""
    first, start, end = None, len(line), 0
    for quotation in quotations:
        if (found := quotation.start.search(line)) and found.start() < start:
            first, start, end = quotation, found.start(), found.end()
    return first, end


def _of_json(line: str) -> str:
    try:
        record = json.loads(line)
        cleaned = _without_fields(record)
    except (ValueError, RecursionError):
        found = _FIELD.search(line)
        return line[: found.end()] + LEFT_OUT if found else line
    return line if cleaned == record else json.dumps(cleaned, separators=(",", ":"))


def _without_fields(value: Any, name: str = "") -> Any:
    if name in _FIELDS and value:
        return LEFT_OUT
    if isinstance(value, dict):
        return {field: _without_fields(item, field) for field, item in value.items()}
    if isinstance(value, list):
        return [_without_fields(item) for item in value]
    if name == "message" and isinstance(value, str) and (found := _MESSAGE.match(value)):
        return found[0] + LEFT_OUT
    return value
