"""The client of PostgreSQL's logical replication, whose first node is the publisher."""

import json
import re
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import psycopg

from stormcellar.systems import Client, LargeValues, Namespace, Node, Refused
from stormcellar.systems.clients.postgresql_schemas import FOR_COMMANDS, FOR_DUMPS, Schemas
from stormcellar.systems.commands import postgresql_logical as logical_commands
from stormcellar.systems.commands.postgresql_logical import AT_SUBSCRIBERS

SUBSCRIPTION = "everything"
REFRESH = f"ALTER SUBSCRIPTION {SUBSCRIPTION} REFRESH PUBLICATION"
TABLES = """CREATE TABLE kv (key text PRIMARY KEY, value text);
CREATE TABLE elements (key text, element text);
CREATE TABLE heartbeats (number bigserial PRIMARY KEY)"""
WRITE = "INSERT INTO kv VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
ADDING = re.compile(r"ALTER PUBLICATION \w+ ADD TABLE (\w+)")
IS_PUBLISHED = "SELECT EXISTS (SELECT FROM pg_publication_rel WHERE prrelid = to_regclass(%s))"
PUBLISHED = """SELECT tablename, pubname, to_jsonb(t) ->> 'rowfilter', coalesce(to_jsonb(t) -> 'attnames', (
  SELECT jsonb_agg(attname ORDER BY attnum) FROM pg_attribute
  WHERE attrelid = format('%%I.%%I', schemaname, tablename)::regclass AND attnum > 0 AND NOT attisdropped))
FROM pg_publication_tables t WHERE schemaname = %s"""
"""Release 14 has neither row filters nor column lists."""
SUBSCRIBED = """SELECT relname, srsubstate FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid
WHERE relnamespace = to_regnamespace(%s)"""
READY = "r"
CATCH_UP_S = 1.0
"""The time for which `is_caught_up` waits for each of its conditions."""


class LogicalClient(Client):
    """Changes go to the publisher, as do the reads of a set until the final ones. A transaction that only
    reads goes to the client's own node.

    A transaction with changes locks all its keys first, so the order of the commits is a serial one. The
    manual promises that a subscriber applies whole transactions in that order, so a snapshot there is
    serializable, too, although it may be old."""

    large_values = LargeValues()

    script = logical_commands.script

    def open(self) -> None:
        self._connections: dict[str, Any] = {}
        self._schemas: dict[tuple[str, str], Schemas] = {}
        self._connection(self.node)

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()
        for schemas in self._schemas.values():
            schemas.connection.close()

    def read(self, key: str) -> Any:
        return self._get(self._publisher, key)

    def add(self, key: str, element: Any) -> None:
        """Each element is a row of a table without a key, so a change that is applied twice shows."""
        self._publisher.execute("INSERT INTO elements VALUES (%s, %s)", [key, json.dumps(element)])

    def txn(self, steps: Sequence[Sequence[Any]]) -> list[list[Any]]:
        if all(verb == "r" for verb, _, _ in steps):
            connection = self._connection(self.node)
            with connection.transaction():
                connection.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
                return [[verb, key, self._get(connection, str(key))] for verb, key, _ in steps]
        with self._locking([str(key) for _, key, _ in steps]):
            return [[verb, key, self._step(verb, str(key), value)] for verb, key, value in steps]

    async def copies(self, key: str) -> dict[str, Any]:
        return {node.name: self._get(self._connection(node), key) for node in self.nodes}

    def execute(self, space: Namespace, command: str) -> None:
        if command.startswith(AT_SUBSCRIBERS):
            self._at_subscribers(space, command.removeprefix(AT_SUBSCRIBERS))
        elif adding := ADDING.match(command):
            self._publish(space, adding[1], command)
        else:
            self._schemas_at(self.nodes[0]).execute(space, command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        """The publisher's dump has what it publishes, and a subscriber's all rows of those tables."""
        schemas, tables = self._schemas_at(self.node, FOR_DUMPS), {}
        schemas.dump(space)  # it asserts that the indexes find the same rows as a scan
        for table, publication, row_filter, columns in self._published(space):
            condition = row_filter if row_filter and self.node.name == self.nodes[0].name else "true"
            rows = schemas.rows(f"SELECT {', '.join(columns)} FROM {space}.{table} WHERE {condition}")
            published = {"publication": publication, "filter": row_filter, "columns": " ".join(columns)}
            tables[table] = {**published, "rows": rows}
        return {"tables": tables}

    def is_caught_up(self, space: Namespace) -> bool:
        """Refreshes the subscription if it lacks a table, and waits for the first copies and a heartbeat."""
        if self.node.name == self.nodes[0].name:
            return True
        schemas = self._schemas_at(self.node)
        ready = {table: READY for table, *_ in self._published(space)}

        def states() -> dict[str, str]:
            return dict(schemas.connection.execute(SUBSCRIBED, [space]).fetchall())

        if states().keys() != ready.keys():
            schemas.connection.execute(REFRESH)
        if not _becomes_true(lambda: states() == ready):
            return False
        (number,) = self._publisher.execute(
            "INSERT INTO heartbeats DEFAULT VALUES RETURNING number"
        ).fetchone()
        has_arrived = "SELECT EXISTS (SELECT FROM public.heartbeats WHERE number = %s)"
        return _becomes_true(lambda: schemas.value(has_arrived, number))

    def _publish(self, space: Namespace, table: str, command: str) -> None:
        """A subscriber's first copy must find an empty table, which is not subscribed from earlier times."""
        publisher = self._schemas_at(self.nodes[0])
        lock = f"(1, {space.number})"
        publisher.execute(space, f"SELECT pg_advisory_lock{lock}")
        try:
            publisher.execute(space, f"SELECT FROM {table} LIMIT 0")
            if publisher.value(IS_PUBLISHED, table):
                raise Refused(f"{table} is already published")
            self._at_subscribers(space, REFRESH)
            self._at_subscribers(space, f"TRUNCATE {table}")
            publisher.execute(space, command)
        finally:
            with suppress(psycopg.OperationalError):  # a lost session has released its lock
                publisher.value(f"SELECT pg_advisory_unlock{lock}")

    def _at_subscribers(self, space: Namespace, command: str) -> None:
        for node in self.nodes[1:]:
            self._schemas_at(node).execute(space, command)

    def _published(self, space: Namespace) -> Any:
        return self._publisher.execute(PUBLISHED, [space]).fetchall()

    def _step(self, verb: str, key: str, value: Any) -> Any:
        if verb == "r":
            return self.read(key)
        if verb == "w":
            self._put(key, value)
        elif verb == "append":
            self._put(key, [*(self.read(key) or []), value])
        elif self.read(key) != value:
            raise Refused("mismatch")
        return value

    def _get(self, connection: Any, key: str) -> Any:
        if key.startswith("set/"):
            rows = connection.execute("SELECT element FROM elements WHERE key = %s", [key])
            return sorted([json.loads(element) for (element,) in rows])
        row = connection.execute("SELECT value FROM kv WHERE key = %s", [key]).fetchone()
        return json.loads(self.unpadded(row[0])) if row else None

    def _put(self, key: str, value: Any) -> None:
        self._publisher.execute(WRITE, [key, self.padded(json.dumps(value))])

    @contextmanager
    def _locking(self, keys: Sequence[str]) -> Iterator[None]:
        """Advisory locks also cover missing rows, and their order prevents deadlocks."""
        with self._publisher.transaction():
            for number in sorted({zlib.crc32(key.encode()) for key in keys}):
                self._publisher.execute("SELECT pg_advisory_xact_lock(%s::bigint)", [number])
            yield

    @property
    def _publisher(self) -> Any:
        return self._connection(self.nodes[0])

    def _connection(self, node: Node) -> Any:
        """It is never replaced, so that a transaction cannot continue in another session."""
        if node.name not in self._connections:
            self._connections[node.name] = self.database.connect(node)
        return self._connections[node.name]

    def _schemas_at(self, node: Node, settings: str = FOR_COMMANDS) -> Schemas:
        known = self._schemas.get((node.name, settings))
        if known is None or known.connection.closed:
            known = self._schemas[node.name, settings] = Schemas(self.database.connect(node), settings)
        return known


def _becomes_true(condition: Callable[[], bool]) -> bool:
    deadline_s = time.monotonic() + CATCH_UP_S
    while not condition():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(0.02)
    return True
