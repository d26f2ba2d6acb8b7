"""One statement for MySQL or SQLite, with its results."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from stormcellar import passwords
from stormcellar.harness.statements.sql import comments as sql_comments
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.wire import Content

CHANGES: Final = re.compile(r"(INSERT|REPLACE|UPDATE|DELETE|WITH|LOAD)\b", re.IGNORECASE)


@dataclass(slots=True)
class Outcome:
    """`count` is the number of rows that were returned or matched, and `rows` has the first of them as
    literals. `message` stands in their place, as an error does."""

    count: int = 0
    rows: list[str] = field(default_factory=list)
    new_id: int = 0
    message: str = ""

    def describe(self) -> str:
        if self.message:
            return self.message
        if self.rows:
            more, rows = self.count - len(self.rows), passwords.masked(", ".join(self.rows))
            return f"{rows} and {more} more {'row' if more == 1 else 'rows'}" if more else rows
        rows = {0: "no rows", 1: "1 row"}.get(self.count, f"{self.count} rows")
        return f"{rows}, id {self.new_id}" if self.new_id else rows


class Statement(Content):
    """`sql` is standard SQL, and `literals` are its parameters."""

    chatter: re.Pattern[str]
    """Matches the shapes that only the drivers of this database send by themselves."""

    def __init__(self, sql: str, literals: Sequence[str] = ()) -> None:
        self.sql = sql
        self._literals = literals
        self.outcomes: list[Outcome] = []

    @cached_property
    def text(self) -> str:
        return sql_text.masked(sql_text.bound(self.sql, self._literals))

    @property
    def shape(self) -> str:
        return sql_text.shape(self.sql)

    @property
    def place(self) -> tuple[str, int, str] | None:
        return sql_comments.place(self.sql)

    @property
    def result(self) -> str:
        return "; ".join(outcome.describe() for outcome in self.outcomes)

    @property
    def is_chatter(self) -> bool:
        return sql_text.is_chatter(self.sql) or self.chatter.match(self.shape) is not None

    @property
    def is_empty(self) -> bool:
        return {outcome.count for outcome in self.outcomes if not outcome.message} == {0}
