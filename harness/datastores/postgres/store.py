"""What the statements of PostgreSQL mean."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.harness.datastores.base import DataStore, Role
from stormcellar.harness.datastores.postgres.wire import STARTUP, PostgresWire
from stormcellar.harness.steps.accesses import EVERYTHING, Access
from stormcellar.harness.steps.wire import Content, Wire

_FIRST_VALUES: Final = re.compile(r"(?:^|\), )\(('[^']*'|\d+)[,)]")
_SETTING: Final = re.compile(r"_timeout'?\s*(?:=|TO|,)\s*'?(\d+\s*[a-z]*)", re.IGNORECASE)
_INTERVAL: Final = re.compile(r"\bINTERVAL\s*'([^']*)'|'([^']*)'::interval|[-+]\s*'(\d[^']*)'", re.IGNORECASE)
_AMOUNT: Final = re.compile(
    r"(\d+):(\d\d):(\d+(?:\.\d+)?)|(\d+(?:\.\d+)?)\s*(ms|mil|min|m\b|[shd])", re.IGNORECASE
)
_UNITS_S: Final = {"ms": 0.001, "mil": 0.001, "s": 1, "m": 60, "min": 60, "h": 3_600, "d": 86_400}

_SHAPES: Final = {
    Role.BEGINS: r"^(BEGIN|START TRANSACTION)\b",
    Role.COMMITS: r"(^|; )(COMMIT|END)\b",
    Role.FRAMES: r"^(BEGIN|START TRANSACTION|SAVEPOINT|RELEASE|ROLLBACK)\b",
    Role.QUEUES: r"^INSERT\b",
    Role.TAKES: r"\bFOR (NO KEY )?UPDATE\b|^(UPDATE|DELETE|WITH)\b.*\bRETURNING\b",
    Role.ADDS: r'\bUPDATE\b.*=\s*\(?[\w."]+ [-+] \?',
}


class PostgresStore(DataStore):
    protocol = "sql"
    is_cache = False
    has_tables = True
    startup = STARTUP
    shapes = _SHAPES

    def wire(self) -> Wire:
        return PostgresWire()

    def accesses(self, text: str) -> list[Access]:
        from stormcellar.harness.datastores import sql_accesses  # because importing sqlglot takes long

        return sql_accesses.accesses(text)

    def timeouts_s(self, text: str) -> list[float]:
        """Those of settings such as `lock_timeout`, and intervals, as in `now() + interval '30 seconds'`."""
        settings = [f"{value}ms" if value.strip().isdecimal() else value for value in _SETTING.findall(text)]
        return [
            sum(
                float(amount) * _UNITS_S[unit.lower()]
                if unit
                else int(hours) * 3_600 + int(minutes) * 60 + float(seconds)
                for hours, minutes, seconds, amount, unit in _AMOUNT.findall(duration)
            )
            for duration in [*settings, *map("".join, _INTERVAL.findall(text))]
        ]

    def jobs(self, statement: Content) -> list[str]:
        """The table and the first value of each row that the statement has returned."""
        tables = {access.name for access in self.accesses(statement.text) if access.use != "read"}
        ids = _FIRST_VALUES.findall(statement.result)
        return [f"{table} {id}" for table in sorted(tables - {EVERYTHING}) for id in ids]


POSTGRES: Final = PostgresStore()
