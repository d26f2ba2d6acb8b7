"""What has changed in a data store or a fake, as rows of tables."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, Literal

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

FILES: Final = "{data}"
"""Stands for the data folders of the service's programs. The name of each table of files begins with it."""
SESSION_FILES: Final = f"{FILES}/(sessions)"


@dataclass(frozen=True, slots=True)
class Change:
    """A row that is new, changed or gone. `key` names it, as in `id = 3`. `values` has the text of each
    column, or None for NULL, and is empty for a row that is gone. `before` is empty for a new row."""

    table: str
    kind: Literal["new", "changed", "gone"]
    key: str
    values: dict[str, str | None]
    before: dict[str, str | None] = field(default_factory=dict)

    @property
    def is_expiring_key(self) -> bool:
        """Whether it leaves a key with a time to live. The table of a key is named `node:key`."""
        return ":" in self.table and self.values.get("expires") == "yes"

    @property
    def place(self) -> tuple[str, str]:
        """Is equal for changes of one old row, and for the new rows of one table."""
        return self.table, "" if self.kind == "new" else self.key


def is_of_files(table: str) -> bool:
    return table.startswith(f"{FILES}/")


def is_of_sql(table: str) -> bool:
    """False for keys and for files, whose changes no transaction commits."""
    return ":" not in table and not is_of_files(table)


def bare_name(table: str) -> str:
    """Is equal for the name of a table in a change and in a statement, which has no schema. The dot
    in the name of a file follows no schema."""
    return table if is_of_files(table) else table.rpartition(".")[2].lower()
