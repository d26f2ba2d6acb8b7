"""What the statements of PostgreSQL mean."""

from __future__ import annotations

import re
from typing import Final

from stormcellar.harness.statements.datastores.postgres.wire import STARTUP, PostgresWire
from stormcellar.harness.statements.datastores.sql_store import SqlStore
from stormcellar.harness.statements.sql import dialects
from stormcellar.harness.statements.wire import Wire

_SETTING: Final = re.compile(r"_timeout'?\s*(?:=|TO|,)\s*'?(\d+\s*[a-z]*)", re.IGNORECASE)
_INTERVAL: Final = re.compile(r"\bINTERVAL\s*'([^']*)'|'([^']*)'::interval|[-+]\s*'(\d[^']*)'", re.IGNORECASE)
_AMOUNT: Final = re.compile(
    r"(\d+):(\d\d):(\d+(?:\.\d+)?)|(\d+(?:\.\d+)?)\s*(ms|mil|min|m\b|[shd])", re.IGNORECASE
)
_UNITS_S: Final = {"ms": 0.001, "mil": 0.001, "s": 1, "m": 60, "min": 60, "h": 3_600, "d": 86_400}


class PostgresStore(SqlStore):
    protocol = "sql"
    dialect = dialects.POSTGRES
    startup = STARTUP

    def wire(self) -> Wire:
        return PostgresWire()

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


POSTGRES: Final = PostgresStore()
