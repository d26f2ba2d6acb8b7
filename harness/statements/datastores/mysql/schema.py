"""What MySQL's `information_schema` says about the application's databases."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Final, NamedTuple

from stormcellar.harness.statements.datastores.catalog import Code, Facts, Reference
from stormcellar.harness.statements.datastores.mysql.client import MySQLClient, identifier, quoted
from stormcellar.harness.statements.datastores.sequences import Bounds

IS_OWN: Final = "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')"
_INTEGER_BITS: Final = {"tinyint": 8, "smallint": 16, "mediumint": 24, "int": 32, "bigint": 64}
_NUMBERS: Final = (*_INTEGER_BITS, "decimal", "float", "double", "bit", "year")
_BINARY: Final = re.compile("blob|binary|geom|point|linestring|polygon|vector")

Name = tuple[str, str]
"""A database, and a table or sequence in it."""


class Field(NamedTuple):
    """A column that is not generated from others."""

    name: str
    type: str
    is_key: bool

    @property
    def text(self) -> str:
        """The expression for its exact text. By itself, the server would round a float to six digits."""
        column = identifier(self.name)
        if _BINARY.search(self.type):
            return f"CONCAT('0x', HEX({column}))"
        return {"float": f"{column} + 0e0", "bit": f"{column} + 0"}.get(self.type, column)

    def shown(self, text: str | None) -> str | None:
        """Some applications keep all their texts and times in binary columns, and hex would hide those."""
        if text is None or not _BINARY.search(self.type):
            return text
        decoded = bytes.fromhex(text[2:]).decode(errors="surrogateescape")
        is_text = "".join(decoded.split()).isprintable() and not decoded.startswith("0x")
        return decoded if is_text else text

    def literal(self, text: str | None) -> str:
        if text is None:
            return "NULL"
        if _BINARY.search(self.type):
            return f"X'{text[2:]}'"
        return text if self.type in _NUMBERS else quoted(text)


class Trigger(NamedTuple):
    name: str
    sql_mode: str
    create: str


class Layout(NamedTuple):
    """A table, or one of MariaDB's sequences, which has no fields. `bounds` are those of its ids."""

    create: str
    fields: tuple[Field, ...] = ()
    triggers: tuple[Trigger, ...] = ()
    bounds: Bounds | None = None


class Structure(NamedTuple):
    """Each database has the statement that creates it."""

    databases: Mapping[str, str] = {}
    layouts: Mapping[Name, Layout] = {}

    def of(self, database: str) -> Structure:
        return Structure(
            {name: create for name, create in self.databases.items() if name == database},
            {name: layout for name, layout in self.layouts.items() if name[0] == database},
        )


def read_structure(client: MySQLClient) -> Structure:
    """The tables are listed first, because one that a migration creates meanwhile would seem to have no
    columns."""
    tables = client.texts(
        "SELECT table_schema, table_name, table_type FROM information_schema.tables "
        f"WHERE table_schema {IS_OWN} AND table_type NOT IN ('VIEW', 'TEMPORARY') ORDER BY 1, 2"
    )
    fields, bounds = defaultdict[Name, list[Field]](list), {}
    for database, table, column, kind, key, extra in client.texts(
        "SELECT table_schema, table_name, column_name, data_type, column_key, extra "
        f"FROM information_schema.columns WHERE table_schema {IS_OWN} "
        "AND COALESCE(generation_expression, '') = '' ORDER BY ordinal_position"
    ):
        fields[database, table].append(Field(column, kind, key == "PRI"))
        if "auto_increment" in extra:
            bounds[database, table] = Bounds(1, 2 ** (_INTEGER_BITS.get(kind, 24) - 1) - 1, 1, cycles=False)
    layouts, triggers = {}, _triggers(client)
    for database, table, kind in tables:
        name = database, table
        if kind == "SEQUENCE":
            layouts[name] = _sequence(client, identifier(*name))
            continue
        [[_, create]] = client.texts(f"USE {identifier(database)}", f"SHOW CREATE TABLE {identifier(table)}")
        create = re.sub(r"(?m)^(\).*?) AUTO_INCREMENT=\d+", r"\1", create)
        layouts[name] = Layout(create, tuple(fields[name]), tuple(triggers[name]), bounds.get(name))
    names = client.texts(f"SELECT schema_name FROM information_schema.schemata WHERE schema_name {IS_OWN}")
    databases = client.texts(*(f"SHOW CREATE DATABASE {identifier(name)}" for [name] in names))
    return Structure({row[0]: row[1] for row in databases}, layouts)


def _triggers(client: MySQLClient) -> defaultdict[Name, list[Trigger]]:
    found = defaultdict[Name, list[Trigger]](list)
    for database, table, name, mode in client.texts(
        "SELECT trigger_schema, event_object_table, trigger_name, sql_mode "
        "FROM information_schema.triggers "
        f"WHERE trigger_schema {IS_OWN} ORDER BY action_order, trigger_name"
    ):
        [[_, _, create, *_]] = client.texts(f"SHOW CREATE TRIGGER {identifier(database, name)}")
        found[database, table].append(Trigger(name, mode, create))
    return found


def _sequence(client: MySQLClient, name: str) -> Layout:
    """Turns its cache off, because nothing shows how much of that has been used."""
    [row] = client.texts(
        f"SELECT minimum_value, maximum_value, increment, cycle_option, cache_size FROM {name}"
    )
    lowest, highest, increment, cycles, cached = map(int, row)
    if cached > 1:
        client.run(f"ALTER SEQUENCE {name} NOCACHE")
    [[_, create]] = client.texts(f"SHOW CREATE SEQUENCE {name}")
    return Layout(create, bounds=Bounds(lowest, highest, increment or 1, bool(cycles)))


def read_facts(client: MySQLClient) -> Facts:
    def listed(columns: str, view: str, schema: str) -> list[list[str]]:
        rows = client.texts(f"SELECT {columns} FROM information_schema.{view} WHERE {schema}_schema {IS_OWN}")
        return [[value.replace("`", '"') for value in row] for row in rows]

    code = [
        *(Code("view", *row) for row in listed("table_name, view_definition", "views", "table")),
        *(
            Code("trigger", *row)
            for row in listed("event_object_table, action_statement", "triggers", "trigger")
        ),
        *(
            Code("function", *row)
            for row in listed("LOWER(routine_name), routine_definition", "routines", "routine")
        ),
    ]
    columns = "referenced_table_name, referenced_column_name, table_name, column_name, constraint_name"
    keys = listed(columns, "key_column_usage", "table")
    sizes = Counter((table, name) for parent, _, table, _, name in keys if parent)
    references, unique = [], defaultdict[tuple[str, str], list[str]](list)
    for parent, target, table, column, name in keys:
        if parent:
            single = column if sizes[table, name] == 1 else ""
            references.append(Reference(parent, frozenset({target, target.lower()}), table, True, single))
        else:
            unique[table, name].append(column)
    tables = [name for [name] in listed("table_name", "tables", "table")]
    return Facts(tables, code, references, unique=[(table, own) for (table, _), own in unique.items()])
