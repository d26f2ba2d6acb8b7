"""What the statements of MySQL mean. The wire has already given them the quotes of standard SQL."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.harness.statements.accesses import Access
from stormcellar.harness.statements.datastores.mysql.wire import GREETING, MySQLWire
from stormcellar.harness.statements.datastores.sql_store import SqlStore
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.wire import Wire

_UNCLEAR: Final = re.compile(
    r"(?:^|; |\) )(?:UPDATE (?:(?! SET ).)*(?:,|JOIN )|DELETE (?!FROM )|DELETE .*\bUSING |LOCK TABLE"
    r"|SET .*\b(?:SELECT|FOR)\b)",
    re.IGNORECASE,
)
"""Changes of several tables at once, and other statements that would be misread as standard SQL."""
_EQUIVALENTS: Final = {
    r"\b(?:LAST_INSERT_ID|FOUND_ROWS|ROW_COUNT|UNIX_TIMESTAMP|FROM_UNIXTIME|DATE_FORMAT|CURDATE)\(": "age(",
    r"\b(?:SYSDATE|CURTIME|UTC_TIMESTAMP|FIND_IN_SET|FIELD|CONNECTION_ID)\(": "age(",
    r"\b(?:GET|RELEASE)_LOCK\((\$\d+)(?:, ?-?\$\d+)?": r"pg_advisory_lock(\1",
    r"\b(?:SQL_CALC_FOUND_ROWS|SQL_NO_CACHE|LOW_PRIORITY|HIGH_PRIORITY) ": "",
    r"\b(INSERT|UPDATE|DELETE) IGNORE ": r"\1 ",
    r"\b(?:USE|FORCE|IGNORE) (?:INDEX|KEY) ?\([^)]*\)": "",
    r"^REPLACE (INTO [^;]*)$": r"INSERT \1 ON DUPLICATE KEY UPDATE any_column = NULL",
}
_WAIT: Final = re.compile(r"lock_wait_timeout\s*=\s*(\d+)|GET_LOCK\([^,]*,\s*(\d+)", re.IGNORECASE)
_INTERVAL: Final = re.compile(
    r"\bINTERVAL\s+'?(\d+)'?\s+(MICROSECOND|SECOND|MINUTE|HOUR|DAY)\b", re.IGNORECASE
)
_UNITS_S: Final = {"microsecond": 1e-6, "second": 1, "minute": 60, "hour": 3_600, "day": 86_400}


class MySQLStore(SqlStore):
    protocol = "mysql"
    greeting = GREETING
    has_snapshots = True
    spellings = (
        ("ON CONFLICT", "ON DUPLICATE KEY UPDATE"),
        ("on_conflict_do_nothing", "on_duplicate_key_update"),
    )

    def wire(self) -> Wire:
        return MySQLWire()

    def accesses(self, text: str) -> list[Access]:
        found = self._accesses_in_dialect(text, _EQUIVALENTS, _UNCLEAR)
        template, _ = sql_text.separated(text)
        return [access._replace(name=_as_written(access.name, template)) for access in found]

    def timeouts_s(self, text: str) -> list[float]:
        waits = [float("".join(groups)) for groups in _WAIT.findall(text)]
        return waits + [int(amount) * _UNITS_S[unit.lower()] for amount, unit in _INTERVAL.findall(text)]


def _as_written(table: str, statement: str) -> str:
    """Unlike standard SQL, MySQL keeps the letter case of a table's name without quotes."""
    for before in (r"\b(?:FROM|JOIN|INTO|UPDATE) ", r"[ ,.]"):
        if written := re.search(rf'{before}"?({re.escape(table)})\b', statement, re.IGNORECASE):
            return written[1]
    return table


MYSQL: Final = MySQLStore()
