"""What the statements of SQLite mean. The wire has already given them the quotes of standard SQL."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.harness.statements.datastores.sql_store import SqlStore
from stormcellar.harness.statements.datastores.sqlite.wire import STARTUP, SQLiteWire, standard
from stormcellar.harness.statements.sql import dialects
from stormcellar.harness.statements.wire import Wire

_MODIFIER: Final = re.compile(r"'[-+]?(\d+(?:\.\d+)?) (second|minute|hour|day)s?'", re.IGNORECASE)
_UNITS_S: Final = {"second": 1, "minute": 60, "hour": 3_600, "day": 86_400}


class SQLiteStore(SqlStore):
    protocol = "sqlite"
    dialect = dialects.SQLITE
    startup = STARTUP
    has_snapshots = True
    has_row_locks = False
    is_embedded = True

    def wire(self) -> Wire:
        return SQLiteWire()

    def standard(self, sql: str) -> str:
        return standard(sql)[0]

    def timeouts_s(self, text: str) -> list[float]:
        return [float(amount) * _UNITS_S[unit.lower()] for amount, unit in _MODIFIER.findall(text)]


SQLITE: Final = SQLiteStore()
