"""The contents of PostgreSQL as values."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from stormcellar.harness.statements.datastores.pairing import Keyed, key_of
from stormcellar.harness.statements.datastores.postgres.schema import Definition, Relation
from stormcellar.harness.statements.datastores.sequences import SequenceState

_FIELD: Final = re.compile(r'[(,](?:"((?:[^"\\]++|""|\\\\)*+)"|([^,)]*))')


class Table(NamedTuple):
    """Each row is the text of a record, such as `(1,"a b",)`, which keeps every value exactly.

    `rows` are usually all rows, in their order. For a tracked table, they are only those that were added
    since its tracking began, and `removed` are those that it has lost."""

    relation: Relation
    rows: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()

    def counts(self) -> Counter[str]:
        """A removed row counts negatively."""
        counts = Counter(self.rows)
        counts.subtract(self.removed)
        return counts


class DatabaseContents(NamedTuple):
    """Tables and sequences by their names in SQL."""

    tables: Mapping[str, Table] = {}
    sequences: Mapping[str, SequenceState] = {}
    schema: tuple[Definition, ...] = ()


class Row(NamedTuple):
    relation: Relation
    record: str

    def parsed(self) -> Keyed:
        """Its key and its values. In a table without a key, all columns name the row."""
        fields = dict(zip(self.relation.fields, fields_of(self.record), strict=False))
        key = key_of(self.relation.key or self.relation.columns, fields)
        return key, {column: fields[column] for column in self.relation.columns}


def record_of(fields: Iterable[str | None]) -> str:
    """The opposite of `fields_of`, in the server's own spelling."""

    def spelled(field: str) -> str:
        if field and not re.search(r'["\\(),\s]', field, re.ASCII):
            return field
        return '"' + field.replace("\\", "\\\\").replace('"', '""') + '"'

    return f"({','.join('' if field is None else spelled(field) for field in fields)})"


def fields_of(record: str) -> Iterator[str | None]:
    for field in _FIELD.finditer(record):
        quoted, plain = field.groups()
        yield plain or None if quoted is None else quoted.replace('""', '"').replace("\\\\", "\\")
