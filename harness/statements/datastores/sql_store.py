"""What all databases with SQL have in common."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from stormcellar.harness.statements.accesses import EVERYTHING, Access
from stormcellar.harness.statements.datastores.base import DataStore, Role
from stormcellar.harness.statements.sql import text as sql_text
from stormcellar.harness.statements.wire import Content

_FIRST_VALUES: Final = re.compile(r"(?:^|\), )\(('[^']*'|\d+)[,)]")
_SHAPES: Final = {
    Role.BEGINS: r"^(BEGIN|START TRANSACTION)\b",
    Role.COMMITS: r"(^|; )(COMMIT|END)\b",
    Role.FRAMES: r"^(BEGIN|START TRANSACTION|SAVEPOINT|RELEASE|ROLLBACK)\b",
    Role.QUEUES: r"^INSERT\b",
    Role.TAKES: r"\bFOR (NO KEY )?UPDATE\b|^(UPDATE|DELETE|WITH)\b.*\bRETURNING\b",
    Role.ADDS: r'\bUPDATE\b.*=\s*\(?[\w."]+ [-+] \?',
}


class SqlStore(DataStore):
    is_cache = False
    has_tables = True
    shapes = _SHAPES

    def accesses(self, text: str) -> list[Access]:
        from stormcellar.harness.statements.sql import (
            accesses as sql_accesses,  # because importing sqlglot takes long
        )

        return sql_accesses.accesses(text)

    def _accesses_in_dialect(
        self, text: str, equivalents: Mapping[str, str], unclear: re.Pattern[str] | None = None
    ) -> list[Access]:
        """`equivalents` replace patterns by something that the parser knows, and that has the same accesses.
        It would misread a statement that is `unclear`."""
        template, values = sql_text.separated(text)
        for pattern, equivalent in equivalents.items():
            template = re.sub(pattern, equivalent, template, flags=re.IGNORECASE)
        if unclear and unclear.search(template):
            return [Access("write", EVERYTHING)]
        found = SqlStore.accesses(self, sql_text.bound(template, values))
        if any(value.startswith("$") for value in values):  # a bulk execution, whose values we do not read
            return [access._replace(rows={}, is_exact=False) for access in found]
        return found

    def jobs(self, statement: Content) -> list[str]:
        """The table and the id of each row."""
        tables = {access.name for access in self.accesses(statement.text) if access.use != "read"}
        ids = self.ids(statement)
        return [f"{table} {id}" for table in sorted(tables - {EVERYTHING}) for id in ids]

    def ids(self, statement: Content) -> list[str]:
        """The id of a new row, or else the first value of each row that the statement has returned."""
        return re.findall(r"^1 row, id (\d+)$", statement.result) or _FIRST_VALUES.findall(statement.result)
