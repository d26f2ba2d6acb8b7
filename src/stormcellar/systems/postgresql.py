"""PostgreSQL: a primary, which takes all writes, and its standbys.

It leaves out the isolation of `MERGE`, deletions and ranges, prepared transactions, promoting a standby,
roles, tablespaces, extensions, large objects and damaged files.
"""

import json
import re
import time
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from functools import cached_property
from typing import Any
from zlib import crc32

import psycopg

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.systems import (
    Behaviour,
    Example,
    MayDiffer,
    Namespace,
    Node,
    Refused,
    TransactionalClient,
    WrongSetting,
    fault,
)
from stormcellar.systems.clients.direct import address_of
from stormcellar.systems.clients.overrides import call_with_new_options
from stormcellar.systems.clients.postgresql_schemas import (
    FOR_COMMANDS,
    FOR_DUMPS,
    MAY_DIFFER,
    Schemas,
    back_up_and_restore,
)
from stormcellar.systems.clients.postgresql_tables import PLACE, RANGES, Table, table_for, value_tables
from stormcellar.systems.commands import postgresql as postgresql_commands
from stormcellar.systems.shell import postgresql as postgresql_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

INIT = """initdb -U postgres -A scram-sha-256 --pwfile={0.home}/password\
&& echo host all,replication all all scram-sha-256 >>$PGDATA/pg_hba.conf"""
# A space after "password" would make reports mask the "&&".
COPY = "pg_basebackup -D $PGDATA -U postgres -w -h {0.host} -p {0.port} -R -c fast"
START = """export PATH="$PATH:$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)" PGDATA={node.data}/postgresql
export PGPASSFILE={node.home}/pgpass
[ -e $PGDATA/PG_VERSION ] || until {create}; do sleep 0.2; done
case $(postgres -V) in *") 1"[0-2].*) KEEP=wal_keep_segments=32 SKIP=;;
 *) KEEP=wal_keep_size=512MB SKIP=--wal_skip_threshold=16kB;; esac
exec postgres -c $KEEP -h {node.listen} -p {node.port} -k '' -c max_connections=500 -c deadlock_timeout=99 \
 -c default_transaction_isolation='{isolation}' -c synchronous_standby_names='{sync}' \
 -c synchronous_commit=remote_apply -c wal_receiver_timeout=2s -c wal_retrieve_retry_interval=200ms"""
# Without KEEP, a checkpoint could remove the log that a standby still needs, which would then never catch up.
INSERT = "INSERT INTO kv VALUES (%(key)s, %(new)s) ON CONFLICT"
WRITE = f"{INSERT} (key) DO UPDATE SET value = excluded.value, place = DEFAULT"
APPEND = WRITE.replace("= excluded", "= kv.value || excluded")
CREATE = f"{INSERT} DO NOTHING"
REPLACE = "UPDATE kv SET value = %(new)s, place = DEFAULT WHERE key = %(key)s AND value = %(old)s"
UPDATE = "UPDATE kv SET value = %(new)s, place = DEFAULT WHERE key = %(key)s"
FIRST = INSERT.removesuffix(" ON CONFLICT")
PLAIN = {WRITE: [UPDATE, FIRST], APPEND: [UPDATE.replace("= %(new)s", "= value || %(new)s"), FIRST]}
"""The statements that replace each upsert. The second one is only sent if the first finds no row."""
EVENT = """INSERT INTO events VALUES (%s, %s, %s) ON CONFLICT (key, position) DO UPDATE
 SET event = excluded.event WHERE events.event = excluded.event"""
EVENTS = "SELECT position, event FROM events WHERE key = %s AND position > %s ORDER BY position"
TABLES = f"""CREATE TABLE IF NOT EXISTS kv (key text PRIMARY KEY, value jsonb, place {PLACE});
CREATE TABLE IF NOT EXISTS events (key text, position int, event jsonb, PRIMARY KEY (key, position))"""
SCHEMA = "stormcellar"
"""In containers the tables are in this schema, because the user's database may have an `events` of its
own."""
REJECTED = re.compile(
    r"FATAL: +(.*(?:does not exist|authentication failed|no pg_hba).*)|no password supplied"
)
CONNECT_S = 3
REPLAY_S = 0.3
"""The time for which `is_caught_up` waits for a standby."""
ON_VALUES = ("register", "set", "set-full", "list-append", "rw-register", "bank")
MODELS = {"read committed": "read-committed", "repeatable read": "snapshot-isolation"}


class PostgresqlClient(TransactionalClient):
    savepoints = Behaviour(workloads=["list-append"])
    """Each append is a subtransaction, as each other write always is."""
    locked_reads = Behaviour(workloads=["list-append", "rw-register", "bank", "set", "set-full"])
    """In every other transaction, the reads at the primary are `FOR SHARE`, so locks meet plain snapshots."""
    plain_updates = Behaviour()
    """A change is an UPDATE, followed by an INSERT if there is no row, instead of an upsert."""
    read_only = Behaviour(workloads=["list-append", "rw-register", "bank"])
    """A transaction without changes is `READ ONLY`, unless it locks its reads. Every other one is also
    `DEFERRABLE`, so at SERIALIZABLE it waits for a snapshot that needs no further checks."""
    fresh_tables = Behaviour(workloads=ON_VALUES)
    """The run has a new table of a random kind, and reads it through an index of a random kind."""
    range_reads = Behaviour(workloads=ON_VALUES)
    """A read scans the key and its neighbours, forwards or backwards."""

    script = staticmethod(postgresql_commands.any_script)

    _is_odd = True
    """It changes with each `txn`."""
    _created_table = Table()

    def __init_subclass__(cls) -> None:
        """A subclass may have statements of its own, which only know the table `kv`."""
        super().__init_subclass__()
        if "fresh_tables" not in vars(cls):
            cls.fresh_tables = False  # type: ignore[assignment]

    def open(self) -> None:
        self._primary = self.database.connect(self.nodes[0])
        self._reader = self.database.connect(self.node) if self.database.standby_reads else self._primary

    def close(self) -> None:
        self._primary.close()
        self._reader.close()
        for schemas in self._open_schemas.values():
            schemas.connection.close()

    def read(self, key: str) -> Any:
        table = self._table_of_run()
        condition = RANGES[crc32(key.encode()) % 2] if self.range_reads else table.lookup
        sql = f"SELECT key = %(key)s, value, place FROM {table.name} WHERE {condition}"
        if self._locks and self._reader.info.transaction_status == psycopg.pq.TransactionStatus.INTRANS:
            sql += " FOR SHARE"
        rows = [row for is_wanted, *row in self._reader.execute(sql, {"key": key}) if is_wanted]
        assert len(rows) < 2, f"{table.name} has {len(rows)} rows for its unique key {key}"
        value, self.positions[key] = rows[0] if rows else (None, None)
        return value

    def _table_of_run(self) -> Table:
        """Creates it if necessary, so it must first be called outside of a transaction."""
        table = table_for(self.run_seed) if self.fresh_tables else Table()
        if table.definition and table != self._created_table:
            table.create(self._primary)
            self._created_table = table
        return table

    @property
    def _locks(self) -> bool:
        return self.locked_reads and self._is_odd

    def write(self, key: str, value: Any, sql: str = WRITE, old: Any = None) -> bool:
        with self.transaction():
            return self._change(key, value, sql, old)

    def append(self, key: str, element: Any) -> None:
        with self._primary.transaction() if self.savepoints else nullcontext():
            self._change(key, [element], APPEND)

    def _change(self, key: str, value: Any, sql: str, old: Any = None) -> bool:
        values = {"key": key, "new": json.dumps(value), "old": json.dumps(old)}
        for statement in PLAIN.get(sql, [sql]) if self.plain_updates else [sql]:
            returning = self._table_of_run().statement(f"{statement} RETURNING place")
            if changed := self._primary.execute(returning, values).fetchone():
                break
        (self.positions[key],) = changed or (None,)
        return changed is not None

    def txn(self, steps: Any) -> Any:
        self._is_odd = not self._is_odd
        self._table_of_run()
        if not self.read_only or self._locks or any(verb != "r" for verb, _, _ in steps):
            return super().txn(steps)
        self._primary.read_only, self._primary.deferrable = True, self._is_odd
        try:
            return super().txn(steps)
        finally:
            if not self._primary.closed:
                self._primary.read_only = self._primary.deferrable = None

    def publish_after(self, key: str, event: Any, after: int) -> int:
        with self.transaction():
            added = self._primary.execute(EVENT, (key, after + 1, json.dumps(event))).rowcount
        return after + 1 if added else False

    def events(self, key: str, after: int) -> Any:
        return self._reader.execute(EVENTS, (key, after)).fetchall()

    def cas(self, key: str, old: Any, new: Any) -> bool:
        return self.write(key, new, CREATE if old is None else REPLACE, old)

    def begin(self) -> Any:
        self._table_of_run()
        return self._primary.transaction()

    def is_aborted(self, error: Exception) -> bool:
        errors = psycopg.errors
        return isinstance(
            error, (errors.SerializationFailure, errors.DeadlockDetected, errors.UniqueViolation)
        )

    def execute(self, space: Namespace, command: str) -> None:
        self._schemas_at(self.nodes[0], FOR_COMMANDS).execute(space, command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._schemas_at(self.node, FOR_DUMPS).dump(space)

    def is_caught_up(self, space: Namespace) -> bool:
        if self.node.name == self.nodes[0].name:
            return True
        flushed = self._schemas_at(self.nodes[0], FOR_COMMANDS).value("SELECT pg_current_wal_flush_lsn()")
        standby, deadline_s = self._schemas_at(self.node, FOR_DUMPS), time.monotonic() + REPLAY_S
        while not standby.value("SELECT pg_last_wal_replay_lsn() >= %s", flushed):
            if time.monotonic() > deadline_s:
                return False
            time.sleep(0.02)
        return True

    @cached_property
    def _open_schemas(self) -> dict[str, Schemas]:
        return {}

    def _schemas_at(self, node: Node, settings: str) -> Schemas:
        if settings not in self._open_schemas or self._open_schemas[settings].connection.closed:
            self._open_schemas[settings] = Schemas(self.database.connect(node), settings)
        return self._open_schemas[settings]


class Postgresql(ScriptedDatabase):
    client, port, peer_ports, user = PostgresqlClient, 5432, (5432,), "postgres"
    every_node_serves = True
    has_failover = False
    packages, programs, libraries = ("postgresql",), ("pg_ctlcluster",), ("psycopg", "psycopg-binary")
    run = {"nodes": 3, "faults": "partition,kill,pause", "rate": 1000}
    search_nodes = (1, 3, 3)
    search_deployments = ("postgresql-logical",)
    search_settings = {
        "isolation": ("read committed", "repeatable read", "serializable", "serializable"),
        "buffers_mib": (4, 0),
        "least_wal": (True, False),
    }
    server_settings = ("buffers_mib", "least_wal")
    buffers_mib, least_wal = 0, False
    namespaces_per_round = 70
    may_differ = {
        **MAY_DIFFER,
        "materialized_views/*/rows": MayDiffer("a restore refreshes them", ["backup-and-restore"]),
        "invalid_indexes": MayDiffer(
            "pg_dump leaves out what a failed build has left", ["backup-and-restore"], only="shrink"
        ),
    }
    examples = {
        "updates": Example(
            invalid={"set": "isolation=read committed"},
            valid={"set": "isolation=repeatable read"},
            run={"workload": "set", "nodes": 1, "faults": "none", "time-limit": 5, "rate": 1000},
            about="Of two concurrent changes of a set, one is lost. At REPEATABLE READ, one fails instead.",
        ),
        "skew": Example(
            invalid={"set": "isolation=repeatable read", "expect": "serializable"},
            valid={"set": "isolation=serializable"},
            run={"workload": "list-append", "nodes": 1, "faults": "none", "time-limit": 5, "rate": 1000},
            about="Each of two transactions changes what the other one has read (write skew).",
        ),
        "standby": Example(
            invalid={"set": "standby_reads=true"},
            valid={"set": "standby_reads=false"},
            run={"faults": "partition:isolate@n3", "fault-interval": 3, "time-limit": 8},
            about="A write waits for one standby, not for all. A standby that is cut off has old values.",
        ),
    }

    def __init__(
        self,
        isolation: str = "read committed",
        standby_reads: bool = False,
        user: str = "",
        password: str = "",
        database: str = "",
        port: int = 0,
        buffers_mib: int = 0,
        least_wal: bool = False,
    ) -> None:
        """`user`, `password`, `database` and `port` are for containers, where they replace what the
        container's environment says. `buffers_mib` is the size of the shared buffers, or 0 for the default.
        With `least_wal`, pages in the log are compressed, and a single node syncs new tables instead.

        `isolation` is the level of the transactions, which are judged by what it promises. With
        `standby_reads`, reads may go to a standby."""
        self.buffers_mib, self.least_wal = buffers_mib, least_wal
        self.isolation, self.standby_reads = isolation, standby_reads
        self.transactions = MODELS.get(isolation, "serializable")
        self.given = user, password, database, port
        self.login: dict[str, Any] = {"user": "postgres"}

    def read_container(self, environment: Mapping[str, str], command: Sequence[str]) -> None:
        def variable(*names: str) -> str:  # of the official image, or of Bitnami's
            return next(filter(None, map(environment.get, names)), "")

        user, password, database, port = self.given
        user = user or variable("POSTGRES_USER", "POSTGRESQL_USERNAME", "POSTGRESQL_USER") or "postgres"
        database = database or variable("POSTGRES_DB", "POSTGRESQL_DATABASE", "POSTGRES_USER") or "postgres"
        self.secret = password or self.secret or variable("POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD")
        self.port = port or int(variable("PGPORT", "POSTGRESQL_PORT_NUMBER") or type(self).port)
        options = f"-c search_path={SCHEMA},public"
        if self.isolation != "read committed":  # otherwise the server's own default holds
            options += " -c default_transaction_isolation=" + self.isolation.replace(" ", "\\ ")
        self.login = {"user": user, "dbname": database, "options": options}

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        if any(self.given):
            raise WrongSetting("user, password, database and port are settings for containers only")
        return {"password": self.secret, "pgpass": f"*:*:*:*:{self.secret}"}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        create = (INIT if node == nodes[0] else COPY).format(nodes[0])
        sync = "ANY 1 (*)" if len(nodes) > 1 else ""
        start = START.format(node=node, create=create, sync=sync, **vars(self))
        if self.buffers_mib:
            start += f" -c shared_buffers={self.buffers_mib}MB"
        if self.least_wal:
            start += " -c wal_compression=on"
        if self.least_wal and len(nodes) == 1:
            start += " -c wal_level=minimal -c max_wal_senders=0 $SKIP"
        return {"postgresql": ("sh", "-c", start)}

    def adapt(self, plan: Plan) -> None:
        self._plan = plan

    def protect_data(self, nodes: Sequence[Node]) -> None:
        """Refuses a run that would harm the data of servers which were running before it."""
        from stormcellar.systems.urls.hazards.guard import Guard  # few runs need these
        from stormcellar.systems.urls.postgresql import PostgresqlConnection

        def connect(node: Node, timeout_s: float) -> PostgresqlConnection:
            return PostgresqlConnection(
                {**address_of(node), **self.login, "password": self.secret}, "", timeout_s
            )

        Guard(self._plan, connect).protect(nodes)

    def once(self, nodes: Sequence[Node]) -> None:
        schema = f"CREATE SCHEMA IF NOT EXISTS {SCHEMA};" if "options" in self.login else ""
        self.connect(nodes[0]).execute(schema + TABLES)

    def version(self, node: Node) -> str:
        return f"PostgreSQL {self.connect(node).info.parameter_status('server_version')}"

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return postgresql_shell.request(TABLES, method, arguments, node, nodes)

    def healthy(self, node: Node) -> bool:
        try:
            return not self.connect(node).closed
        except psycopg.OperationalError as error:
            if not (rejected := REJECTED.search(str(error))):
                raise
            remedy = "--set user=NAME, --set database=NAME, and the password in STORMCELLAR_SECRET"
            raise WrongSetting(f"{rejected[1] or rejected[0]}; the login is set by {remedy}") from None

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "no standby is promoted, so it would return as an empty primary" if node == nodes[0] else ""

    def primaries(self, nodes: Sequence[Node]) -> Sequence[str]:
        return [node.name for node in nodes if self.is_primary(node)]

    def is_primary(self, node: Node) -> bool:
        with self.connect(node) as connection:
            connection.execute("BEGIN ISOLATION LEVEL READ COMMITTED")  # a standby refuses SERIALIZABLE
            return bool(connection.execute("SELECT NOT pg_is_in_recovery()").fetchone()[0])

    @fault
    def checkpoint(self, node: Node) -> str:
        """The node carries out `CHECKPOINT`."""
        with self._connect_for_fault(node) as connection:
            connection.execute("CHECKPOINT")
        return "it has carried out CHECKPOINT"

    @fault
    def vacuum(self, nodes: Sequence[Node]) -> str:
        """Carries out `VACUUM (FREEZE)`. Only the primary can do that, and the standbys repeat it from the
        log."""
        with self._connect_for_fault(nodes[0]) as connection:
            connection.execute(f"VACUUM (FREEZE) {value_tables(connection)}, events")
        return f"the primary {nodes[0].name} has removed old versions of rows, and frozen the others"

    @fault
    def vacuum_full(self, nodes: Sequence[Node]) -> str:
        """The primary writes the tables to new files, while all clients wait. It does not wait for a standby,
        which another fault may keep away."""
        with self._connect_for_fault(nodes[0]) as connection:
            connection.execute(f"SET synchronous_commit = local; SET lock_timeout = '{CONNECT_S}s'")
            try:
                connection.execute(f"VACUUM FULL {value_tables(connection)}")
            except (psycopg.errors.LockNotAvailable, psycopg.errors.DeadlockDetected):
                raise Refused("transactions have kept the table locked") from None
        return f"the primary {nodes[0].name} has written the tables and their indexes to new files"

    @fault(at_rest=True)
    def backup_and_restore(self, nodes: Sequence[Node], namespaces: Sequence[Namespace]) -> str:
        """Saves the schemas with `pg_dump`, drops them, and loads them with `pg_restore`. Both programs must
        be on your machine."""
        with self._connect_for_fault(nodes[0]) as connection:
            complaints = back_up_and_restore(connection, namespaces)
        done = f"{len(namespaces)} schemas were saved with pg_dump, dropped, and loaded with pg_restore"
        return f"{done}, which printed: {complaints:.1000}" if complaints else done

    def _connect_for_fault(self, node: Node) -> Any:
        return call_with_new_options(self.connect, node, connect_timeout=CONNECT_S)

    def connect(self, node: Node, **more: Any) -> Any:
        options: Any = {**self.login, **more, "password": self.secret, "autocommit": True}
        return psycopg.connect(**address_of(node), **options)
