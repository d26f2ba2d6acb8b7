"""What the statements of SQLite mean. The wire has already given them the quotes of standard SQL."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.harness.statements.accesses import Access
from stormcellar.harness.statements.datastores.sql_store import SqlStore
from stormcellar.harness.statements.datastores.sqlite.wire import STARTUP, SQLiteWire
from stormcellar.harness.statements.wire import Wire

_EQUIVALENTS: Final = {
    r"\b(?:last_insert_rowid|changes|datetime|strftime|julianday|unixepoch|total|django_\w+)\(": "age(",
    r"\b(INSERT|UPDATE) OR (?:IGNORE|ABORT|FAIL|ROLLBACK) ": r"\1 ",
    r"^(?:INSERT OR )?REPLACE (INTO [^;]*)$": r"INSERT \1 ON DUPLICATE KEY UPDATE any_column = NULL",
    r"^PRAGMA ": "SET ",
}
_MODIFIER: Final = re.compile(r"'[-+]?(\d+(?:\.\d+)?) (second|minute|hour|day)s?'", re.IGNORECASE)
_UNITS_S: Final = {"second": 1, "minute": 60, "hour": 3_600, "day": 86_400}


class SQLiteStore(SqlStore):
    protocol = "sqlite"
    startup = STARTUP
    has_snapshots = True
    has_row_locks = False
    is_embedded = True

    def wire(self) -> Wire:
        return SQLiteWire()

    def accesses(self, text: str) -> list[Access]:
        """SQLite ignores the letter case of a table's name, even in quotes."""
        found = self._accesses_in_dialect(text, _EQUIVALENTS)
        return [access._replace(name=access.name.lower()) for access in found]

    def timeouts_s(self, text: str) -> list[float]:
        return [float(amount) * _UNITS_S[unit.lower()] for amount, unit in _MODIFIER.findall(text)]


SQLITE: Final = SQLiteStore()
