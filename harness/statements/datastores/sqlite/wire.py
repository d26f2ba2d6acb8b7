"""Reads what `statements/drivers/sqlite.py` reports: one line of JSON before each statement, and one after
it.

The application waits for an empty line after each of them. So the first report is a step's request and the
second empty line is its response, and both can be held as if a server executed the statement.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from stormcellar import passwords
from stormcellar.harness.statements.sql.statement import CHANGES, Outcome, Statement
from stormcellar.harness.statements.sql.text import plain_comment
from stormcellar.harness.statements.wire import Content, Wire

STARTUP: Final = re.compile(rb'\{"sqlite": ')
_TOKENS: Final = re.compile(
    r"""'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/|(?P<name>`[^`]*`|\[[^\]]*\])|(?P<parameter>\?\d*|(?:[:@]|\B\$)\w+)""",
    re.DOTALL,
)
_LOCKED, _DEADLOCK = "55P03", "40P01"
_STATES: Final = {"UNIQUE constraint failed": "23505", "database is locked": _LOCKED}
"""The SQLSTATEs for the beginnings of SQLite's messages."""


@dataclass
class _Before:
    """`sqlite` is the statement."""

    sqlite: str
    literals: Sequence[str] | Mapping[str, str] = ()
    place: tuple[str, int, str] | None = None


@dataclass
class _After:
    """`count` is the number of rows that were returned or changed, and `rows` has the first of them."""

    is_in_transaction: bool
    error: str = ""
    count: int = -1
    new_id: int = 0
    columns: Sequence[str] = ()
    rows: Sequence[Sequence[str]] = ()


class _Reported(Statement):
    chatter = re.compile(r"PRAGMA [^;]*$|SELECT (?:QUOTE|JSON|sqlite_\w+)\((?!.*\bFROM\b)", re.IGNORECASE)

    def __init__(self, report: _Before) -> None:
        super().__init__(*standard(report.sqlite, report.literals))
        self._place = (*report.place,) if report.place else None

    @property
    def place(self) -> tuple[str, int, str] | None:
        return self._place


class SQLiteWire(Wire):
    protocol = "sqlite"

    def __init__(self) -> None:
        self._unread = b""
        self._statement: Statement | None = None
        self._report: _After | None = None
        self._has_read = False
        """Whether the open transaction has read something."""

    def request(self, data: bytes) -> list[Content]:
        self._unread += data
        if not data.endswith(b"\n"):
            return []
        line, self._unread = self._unread, b""
        if self._statement is not None:
            self._report = _After(**json.loads(line))
            return []
        self._statement = _Reported(_Before(**json.loads(line)))
        return [self._statement]

    def response(self, data: bytes) -> list[Content]:
        statement, report = self._statement, self._report
        if statement is None or report is None:
            return []
        self._statement = self._report = None
        statement.outcomes = [_outcome(statement.shape.upper(), report)]
        statement.is_in_transaction = report.is_in_transaction
        if report.error:
            statement.error = _STATES.get(report.error.partition(":")[0], "HY000")
        if statement.error == _LOCKED and self._has_read and CHANGES.match(statement.shape):
            statement.error = _DEADLOCK  # SQLite does not let a reader wait for a writer, who may wait for it
        self._has_read = report.is_in_transaction and (self._has_read or bool(report.columns))
        return [statement]


def standard(sql: str, literals: Sequence[str] | Mapping[str, str] = ()) -> tuple[str, Sequence[str]]:
    """The statement with standard quotes and numbered placeholders, and the literals in their order."""
    numbers: dict[str, int] = {}
    highest = 0

    def rewritten(token: re.Match[str]) -> str:
        nonlocal highest
        text = token[0]
        if token["name"]:
            return '"' + text[1:-1].replace('"', '""') + '"'
        if text.startswith(("/*", "--")):
            return plain_comment(text)
        if not token["parameter"]:
            return text
        number = int(text[1:] or highest + 1) if text[0] == "?" else numbers.setdefault(text, highest + 1)
        highest = max(highest, number)
        return f"${number}"

    sql = _TOKENS.sub(rewritten, sql)
    if isinstance(literals, Mapping):
        return sql, [literals.get(name[1:], f"${number}") for name, number in numbers.items()]
    return sql, literals


def _outcome(shape: str, report: _After) -> Outcome:
    if report.error:
        return Outcome(message=f"ERROR: {report.error}")
    if report.columns:
        return Outcome(report.count, [_row(report.columns, row) for row in report.rows])
    if report.count >= 0 and CHANGES.match(shape):
        is_new = shape.startswith("INSERT") and "DO UPDATE" not in shape and report.count == 1
        return Outcome(report.count, new_id=report.new_id if is_new else 0)
    return Outcome(message="rolled back" if shape.startswith("ROLLBACK") else "ok")


def _row(columns: Sequence[str], literals: Sequence[str]) -> str:
    return f"({', '.join(map(passwords.masked_literal, columns, literals))})"
