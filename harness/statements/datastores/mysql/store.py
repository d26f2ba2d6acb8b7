"""What the statements of MySQL mean. The wire has already given them the quotes of standard SQL."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.harness.statements.datastores.mysql.dialect import standard
from stormcellar.harness.statements.datastores.mysql.wire import GREETING, MySQLWire
from stormcellar.harness.statements.datastores.sql_store import SqlStore
from stormcellar.harness.statements.sql import dialects
from stormcellar.harness.statements.wire import Wire

_WAIT: Final = re.compile(r"lock_wait_timeout\s*=\s*(\d+)|GET_LOCK\([^,]*,\s*(\d+)", re.IGNORECASE)
_INTERVAL: Final = re.compile(
    r"\bINTERVAL\s+'?(\d+)'?\s+(MICROSECOND|SECOND|MINUTE|HOUR|DAY)\b", re.IGNORECASE
)
_UNITS_S: Final = {"microsecond": 1e-6, "second": 1, "minute": 60, "hour": 3_600, "day": 86_400}


class MySQLStore(SqlStore):
    protocol = "mysql"
    dialect = dialects.MYSQL
    greeting = GREETING
    has_snapshots = True
    spellings = (
        ("ON CONFLICT", "ON DUPLICATE KEY UPDATE"),
        ("on_conflict_do_nothing", "on_duplicate_key_update"),
    )

    def wire(self) -> Wire:
        return MySQLWire()

    def standard(self, sql: str) -> str:
        return standard(sql.encode(errors="replace"))

    def timeouts_s(self, text: str) -> list[float]:
        waits = [float("".join(groups)) for groups in _WAIT.findall(text)]
        return waits + [int(amount) * _UNITS_S[unit.lower()] for amount, unit in _INTERVAL.findall(text)]


MYSQL: Final = MySQLStore()
