"""What has changed between two contents of the databases and the fakes, as rows of tables."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final, Literal, NamedTuple

from stormcellar.harness.datastores.base import State

NULL: Final = "\\N"
READS: Final = ("GET", "HEAD", "OPTIONS")


Contents = Mapping[str, Any]
"""What each database or fake holds, by the name of its node."""
Values = Mapping[str, str]
"""The columns of a row, as text."""


class Change(NamedTuple):
    """A row that is new, changed or gone. `key` is empty for a new row, because its key may be generated."""

    table: str
    kind: Literal["new", "changed", "gone"]
    key: str
    values: Values
    before: Values = MappingProxyType({})


def changes(before: Contents, after: Contents, states: Mapping[str, State[Any]]) -> list[Change]:
    """Each fake is a table with a row for each message that is not a read."""
    found: list[Change] = []
    for node, state in states.items():
        old, new = before[node], after[node]
        for change in state.changes(old, new):
            key = "" if change.kind == "new" else change.key
            found.append(Change(change.table, change.kind, key, _texts(change.values), _texts(change.before)))
    return found


def _texts(values: Mapping[str, str | None]) -> Values:
    return {column: NULL if value is None else value for column, value in values.items()}
