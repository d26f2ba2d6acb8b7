"""The base class for a server that speaks MySQL's protocol."""

from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Any

import pymysql
from pymysql.converters import escape_string

from stormcellar.systems import Client, Namespace, Node
from stormcellar.systems.clients.mysql_schemas import STATEMENT_S, Schemas, counters_may_differ
from stormcellar.systems.commands import mysql as mysql_commands
from stormcellar.systems.compatible.sets import ClientWithSets
from stormcellar.systems.shell import mysql as mysql_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

CONNECT_S = 2
ELEMENTS = "stormcellar.elements"
COLUMNS = "name varchar(99), element bigint, PRIMARY KEY (name, element)"


class MySQLCompatibleClient(ClientWithSets):
    """Sends all commands to the first node, and dumps each node."""

    script = mysql_commands.script
    _has_table = False

    def open(self) -> None:
        self._commands = Schemas(lambda: self.database.connect(self.nodes[0]))
        self._dumps = Schemas(lambda: self.database.connect(self.node), may_lack_features=True)

    def close(self) -> None:
        self._commands.close()
        self._dumps.close()

    def execute(self, space: Namespace, command: str) -> None:
        self._commands.execute(space, command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._dumps.dump(space)

    def add(self, key: str, element: int) -> None:
        self._on_elements(f"INSERT INTO {ELEMENTS} VALUES ('{escape_string(key)}', {element:d})")

    def read(self, key: str) -> list[int]:
        rows = self._on_elements(f"SELECT element FROM {ELEMENTS} WHERE name = '{escape_string(key)}'")
        return [element for (element,) in rows]

    def _on_elements(self, statement: str) -> Any:
        """Each client first creates the table, so that a server which has lost it reports an empty set."""
        if not self._has_table:
            self._commands.rows("CREATE DATABASE IF NOT EXISTS stormcellar")
            self._commands.rows(f"CREATE TABLE IF NOT EXISTS {ELEMENTS} ({COLUMNS})")
        self._has_table = False
        rows = self._commands.rows(statement)
        self._has_table = True
        return rows


class MySQLCompatible(ScriptedDatabase):
    """Gives your server the commands and dumps of MySQL. Subclass it, and define `commands`.

    A namespace is a database, so the user must be allowed to create those. A command that the server lacks
    counts as refused, and a part of a dump that it lacks is listed as not compared."""

    client: type[Client] = MySQLCompatibleClient
    port = 3306
    login: Mapping[str, Any] = {"user": "root", "password": ""}
    """The arguments for PyMySQL's `connect`, apart from the address."""
    libraries = ("PyMySQL",)
    run = {"nodes": 1, "cluster": "local", "workload": "dumps"}
    namespaces_per_round = 30
    may_differ = counters_may_differ()

    def connect(self, node: Node) -> Any:
        timeouts = {"connect_timeout": CONNECT_S, "read_timeout": STATEMENT_S, "write_timeout": STATEMENT_S}
        options: Any = {"ssl_disabled": True, "autocommit": True, **timeouts, **self.login}
        return pymysql.connect(host=node.host, port=node.port, **options)

    def healthy(self, node: Node) -> bool:
        with closing(self.connect(node)) as connection:
            connection.query("SELECT 1")
        return True

    def version(self, node: Node) -> str:
        with closing(self.connect(node)) as connection:
            return str(connection.get_server_info())

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return mysql_shell.of_compatible(self.login, method, arguments, node, nodes)
