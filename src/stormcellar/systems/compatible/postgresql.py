"""The commands and dumps of PostgreSQL, for a single server that speaks its protocol."""

from collections.abc import Sequence
from random import Random
from typing import Any

import psycopg
from psycopg import sql

from stormcellar.systems import Namespace, Node, Refused, Unsupported
from stormcellar.systems.clients.direct import address_of
from stormcellar.systems.clients.postgresql_schemas import (
    FOR_COMMANDS,
    FOR_DUMPS,
    MAY_DIFFER,
    Schemas,
    is_refusal,
    rows_of,
)
from stormcellar.systems.commands import postgresql as postgresql_commands
from stormcellar.systems.compatible.sets import ClientWithSets
from stormcellar.systems.shell import postgresql as postgresql_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

RELATIONS = "SELECT table_name FROM information_schema.tables WHERE table_schema = '{}'"
USUAL_TABLES = ("t1", "t2", "t3", "p1", "p2", "p3")
"""The names that our commands give to tables."""
ELEMENTS = "stormcellar.elements"
CORRUPTION = ("XX001", "XX002")


class ForeignSchemas(Schemas):
    """Many servers report whatever they lack as an internal error, so only corruption counts as one here."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection, "")
        for setting in f"{FOR_COMMANDS};{FOR_DUMPS}".split(";"):
            if "synchronous_commit" not in setting:
                self._refusal_of(setting)

    def execute(self, space: Namespace, command: str) -> None:
        if space != self._space:
            self._refusal_of(f"CREATE SCHEMA {space}")
            self._enter(space)
        super().execute(space, command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        """Without PostgreSQL's catalogs, it only has the rows and the names of their columns."""
        try:
            return super().dump(space)
        except psycopg.Error as error:
            if not is_refusal(error):
                raise
            definitions = Unsupported(str(error.diag.message_primary))
        tables = {name: self._rows(name) for name in self._table_names(space)}
        return {"definitions": definitions, "tables": {name: rows for name, rows in tables.items() if rows}}

    def _objects(self, space: Namespace) -> dict[str, Any]:
        """Its scripts create none of them."""
        return {}

    def create_elements(self) -> None:
        """Creates the table of the workload `set`. The server refuses that if it already exists."""
        self._refusal_of("CREATE SCHEMA stormcellar")
        self._refusal_of(f"CREATE TABLE {ELEMENTS} (name text, element bigint, PRIMARY KEY (name, element))")

    def _table_names(self, space: Namespace) -> list[str]:
        try:
            return [name for (name,) in self.connection.execute(RELATIONS.format(space))]
        except psycopg.Error as error:
            if not is_refusal(error):
                raise
            return list(USUAL_TABLES)

    def _rows(self, table: str) -> dict[str, Any] | None:
        """None if the table cannot be read. The values stay as the server has sent them."""
        try:
            with self._asserting():
                result = self.connection.execute(f'SELECT * FROM "{table}"').pgresult
        except psycopg.Error as error:
            if not is_refusal(error):
                raise
            return None
        return {
            "columns": [result.fname(column) for column in range(result.nfields)],
            "rows": rows_of(result),
        }

    def _enter(self, space: Namespace) -> None:
        if refusal := self._refusal_of(f"SET search_path = {space}"):
            raise Refused(f"the server cannot enter the schema {space}: {refusal}")
        self._space = space

    def _is_internal(self, error: Any) -> bool:
        return error.sqlstate in CORRUPTION


class PostgresqlCompatibleClient(ClientWithSets):
    _has_table = False

    def open(self) -> None:
        self._schemas = ForeignSchemas(self.database.connect(self.node))

    def close(self) -> None:
        self._schemas.connection.close()

    def script(self, random: Random) -> list[str]:
        """Half of the scripts keep to plain SQL, because a server that lacks one type of the others could not
        even create their tables."""
        return random.choice([postgresql_commands.script, postgresql_commands.plain_script])(random)

    def execute(self, space: Namespace, command: str) -> None:
        self._schemas.execute(space, command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._schemas.dump(space)

    def add(self, key: str, element: int) -> None:
        self._on_elements("INSERT INTO {} VALUES ({}, {})", key, element)

    def read(self, key: str) -> list[int]:
        return [element for (element,) in self._on_elements("SELECT element FROM {} WHERE name = {}", key)]

    def _on_elements(self, statement: str, *values: object) -> Any:
        """Sends plain text, because not every server takes parameters. Each connection first creates the
        table, so that a server which has lost it reports an empty set."""
        if not self._has_table:
            self._schemas.create_elements()
        query = sql.SQL(statement).format(sql.SQL(ELEMENTS), *map(sql.Literal, values))
        cursor = self._schemas.connection.execute(query)
        self._has_table = True
        return cursor


class PostgresqlCompatible(ScriptedDatabase):
    """Subclass it, and define `commands`. The server must keep its data in `node.data`, must have stored a
    change before it responds, and needs schemas with a `search_path`, because each namespace is one."""

    client, port, libraries = PostgresqlCompatibleClient, 5432, ("psycopg", "psycopg-binary")
    run = {"nodes": 1}
    namespaces_per_round = 70
    may_differ = MAY_DIFFER
    login = {"user": "postgres", "dbname": "postgres"}
    """The parameters of a connection, as for `psycopg.connect`. Add `password` if the server asks for one."""

    def healthy(self, node: Node) -> bool:
        with self.connect(node) as connection:
            return bool(connection.execute("SELECT 1").fetchone())

    def connect(self, node: Node) -> Any:
        options: Any = {"connect_timeout": 3, "client_encoding": "UTF8", **self.login}
        return psycopg.connect(autocommit=True, **(address_of(node) | options))

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return postgresql_shell.of_compatible(self.login, method, arguments, node, nodes)
