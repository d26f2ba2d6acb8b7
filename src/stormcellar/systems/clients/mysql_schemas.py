"""Executes commands in the databases of one server that speaks MySQL's protocol, and dumps them."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import pymysql

from stormcellar.systems import MayDiffer, Namespace, Refused, Unsupported
from stormcellar.systems.clients.long_values import row_text
from stormcellar.systems.clients.mysql_definitions import table_definition

STATEMENT_S = 10
"""The timeout of a connection for commands or dumps."""
DAMAGED = (126, 1032, 1033, 1034, 1194, 1195, 1712, 1812, 1815, 1877, 1932)
"""The errors that report a damaged or missing file, an index without its row, or an internal error."""
INTERRUPTED = (1047, 1053, 1180, 1205, 1213, 1317, 1927, 3100, 3796, 3797, 3798)
"""The errors of a node that is not ready, shuts down, or cannot commit or get a lock."""
UNKNOWN_OUTCOME = (1053, 1180, 1317, 1927, 3100)
"""Those of them after which a statement may still take effect."""
CLIENT_ERRORS = range(2000, 3000)
RESERVED_MAX = 1024
"""More values of a counter than the statements of one script reserve."""
LOOKUPS = {
    "k1": "k1 > 2",
    "v1": "v1 BETWEEN 1 AND 3",
    "s1": "s1 >= '1'",
    "t1": "t1 >= '1'",
    "x1": "x1 IS NOT NULL",
    "x2": "x2 IS NOT NULL",
}
"""A condition for each of the usual columns, which an index that begins with it can serve."""


def counters_may_differ(restarts: Sequence[str] = ("kill", "restart")) -> dict[str, MayDiffer]:
    """MySQL 8 and MariaDB keep the counter at a normal restart, but not at a crash."""
    crashes = [fault for fault in restarts if fault != "restart"]
    after_crash = "each node counts for itself, and a crash may undo its count"
    after_restart = "a restart forgets the values that were reserved but not stored"
    return {
        "tables/*/auto_increment": MayDiffer(after_crash, crashes, between_replicas=True),
        "*/auto_increment": MayDiffer(after_restart, ["restart"], only="grow", slack=RESERVED_MAX),
    }


class Schemas:
    """It needs connections of its own, because it changes their database. `connect` opens one.

    With `may_lack_features`, a part of a dump that the server refuses is `Unsupported`."""

    def __init__(self, connect: Callable[[], Any], may_lack_features: bool = False) -> None:
        self._connect = connect
        self._may_lack_features = may_lack_features
        self._connection: Any = None
        self._space = ""

    def close(self) -> None:
        connection, self._connection, self._space = self._connection, None, ""
        if connection is not None:
            with suppress(pymysql.MySQLError):
                connection.close()

    def execute(self, space: Namespace, command: str) -> None:
        """Statements that are separated by "; " get a session of their own, which ends at the first error."""
        statements = command.split("; ")
        self._open()
        try:
            self._enter(space)
            for statement in statements:
                self.rows(statement)
        except pymysql.MySQLError as error:
            if _is_response(error) and error.args[0] not in UNKNOWN_OUTCOME:
                raise Refused(_described(error)) from None
            raise ConnectionError(_described(error)) from None
        finally:
            if len(statements) > 1:
                self.close()

    def dump(self, space: Namespace) -> dict[str, Any]:
        found: dict[str, Any] = {"tables": {}, "sequences": {}, "views": {}, "invalid_views": {}}
        if not self.exists(space):
            return found | {"triggers": {}, "routines": {}}
        self._use(space)
        for name, kind in self.rows("SHOW FULL TABLES"):
            if kind == "VIEW":
                section = "views" if self._is_valid_view(name) else "invalid_views"
                found[section][name] = self._part(self._view, name)
            elif kind == "SEQUENCE":
                found["sequences"][name] = self.named_rows(f"SELECT * FROM `{name}`")[0]
            else:
                found["tables"][name] = self._table(name)
        return found | {"triggers": self._part(self._triggers), "routines": self._part(self._routines)}

    def exists(self, space: Namespace) -> bool:
        return (space,) in self.rows(f"SHOW DATABASES LIKE '{space}'")

    def invalid_views(self, space: Namespace) -> list[str]:
        self._use(space)
        views = [name for name, kind in self.rows("SHOW FULL TABLES") if kind == "VIEW"]
        return [name for name in views if not self._is_valid_view(name)]

    def rows(self, statement: str, cursor_class: Any = None) -> Any:
        """Fails an assertion if the server reports damaged data."""
        self._open()
        try:
            with self._connection.cursor(cursor_class) as cursor:
                cursor.execute(statement)
                return cursor.fetchall()
        except pymysql.MySQLError as error:
            if not _is_response(error):
                self.close()
            elif error.args[0] in DAMAGED:
                raise AssertionError(_described(error)) from None
            raise

    def named_rows(self, statement: str) -> Any:
        return self.rows(statement, pymysql.cursors.DictCursor)

    def _open(self) -> None:
        if self._connection is None:
            self._connection = self._connect()

    def _enter(self, space: Namespace) -> None:
        if space != self._space:
            if not self.exists(space):
                self.rows(f"CREATE DATABASE IF NOT EXISTS {space}")
            self._use(space)

    def _use(self, space: Namespace) -> None:
        self.rows(f"USE {space}")
        self._space = space

    def _part(self, read: Callable[..., Any], *arguments: str) -> Any:
        try:
            return read(*arguments)
        except pymysql.MySQLError as error:
            if self._may_lack_features and _is_response(error) and error.args[0] not in INTERRUPTED:
                return Unsupported(_described(error))
            raise

    def _table(self, name: str) -> dict[str, Any]:
        definition = self._part(self._definition, name)
        facts: Any = {"definition": definition} if isinstance(definition, Unsupported) else definition
        return {
            **facts,
            "rows": self._contents(name, list(facts.get("columns", ()))),
            "index_check": self._part(self._compare_indexes, name),
            "table_check": self._part(self._check, name),
        }

    def _definition(self, table: str) -> dict[str, Any]:
        return table_definition(self.rows(f"SHOW CREATE TABLE `{table}`")[0][1])

    def _contents(self, table: str, columns: list[str]) -> list[str]:
        """It names the `columns`, because `*` omits invisible ones."""
        selected = ", ".join([f"`{column}`" for column in columns]) or "*"
        rows = self.named_rows(f"SELECT {selected} FROM `{table}`")
        return sorted(row_text({column: _as_bytes(value) for column, value in row.items()}) for row in rows)

    def _compare_indexes(self, table: str) -> None:
        """Each index must find the same rows as a scan. One statement reads both from the same snapshot."""
        for index in self.named_rows(f"SHOW INDEX FROM `{table}`"):
            name, condition = index["Key_name"], LOOKUPS.get(index["Column_name"])
            if not condition or not _serves_ranges(index):
                continue
            rows = self.rows(
                f"SELECT 'scan', k1 FROM `{table}` IGNORE INDEX (`{name}`) WHERE {condition} UNION ALL "
                f"SELECT 'index', k1 FROM `{table}` FORCE INDEX (`{name}`) WHERE {condition}"
            )
            scanned = sorted([key for way, key in rows if way == "scan"])
            indexed = sorted([key for way, key in rows if way == "index"])
            assert scanned == indexed, (
                f"the index {name} of {table} finds other rows with {condition} than a scan "
                f"({len(indexed)} and {len(scanned)})"
            )

    def _check(self, table: str) -> None:
        problems = [str(row[-1]) for row in self.rows(f"CHECK TABLE `{table}`")]
        assert "Corrupt" not in problems, f"CHECK TABLE {table} reports: {'; '.join(problems)}"

    def _is_valid_view(self, name: str) -> bool:
        try:
            self.rows(f"SELECT * FROM `{name}` LIMIT 0")
        except pymysql.MySQLError as error:
            if not _is_response(error) or error.args[0] in INTERRUPTED:
                raise
            return False
        return True

    def _view(self, name: str) -> str:
        return str(self.rows(f"SHOW CREATE VIEW `{name}`")[0][1])

    def _triggers(self) -> dict[str, Any]:
        columns = "event_object_table, action_timing, event_manipulation, action_order, action_statement"
        query = f"SELECT trigger_name, {columns} FROM information_schema.triggers"
        return {name: facts for name, *facts in self.rows(f"{query} WHERE event_object_schema = database()")}

    def _routines(self) -> dict[str, Any]:
        columns = "routine_type, is_deterministic, routine_definition"
        query = f"SELECT routine_name, {columns} FROM information_schema.routines"
        return {name: facts for name, *facts in self.rows(f"{query} WHERE routine_schema = database()")}


def _as_bytes(value: object) -> bytes | None:
    return (
        value if value is None or isinstance(value, bytes) else str(value).encode(errors="backslashreplace")
    )


def _serves_ranges(index: dict[str, Any]) -> bool:
    """The row is one of `SHOW INDEX`. MySQL and MariaDB have different words for an index that is off."""
    is_on = index.get("Visible") != "NO" and index.get("Ignored") != "YES"
    return is_on and int(index["Seq_in_index"]) == 1 and index["Index_type"] == "BTREE"


def _is_response(error: pymysql.MySQLError) -> bool:
    code = error.args[0] if error.args else 0
    return isinstance(code, int) and code > 0 and code not in CLIENT_ERRORS


def _described(error: pymysql.MySQLError) -> str:
    return "error " + ": ".join(map(str, error.args))
