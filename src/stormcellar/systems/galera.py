"""MariaDB with Galera: all nodes take writes.

By MariaDB's page "Known Limitations", concurrent changes of a value may be lost, unless they read it
FOR UPDATE, and reads may be stale without wsrep_sync_wait.

A search uses `crash-one` and `stop-one` in place of `kill`, so it never cuts the power, and has no sweep. It
does not combine a tiny `gcache_kib` with partitions, pauses or packet faults, because a running node aborts
by design once the cache lacks what it has missed. The commands and dumps are those of MySQL, with MariaDB's
own statements in place of those that only MySQL knows.

It leaves out what MySQL's commands leave out, the history of versioned tables, the isolation of deletions,
autocommit and other levels than `REPEATABLE READ`, `mariabackup`, restarting the whole cluster, asynchronous
replication and damaged files.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import cached_property
from typing import Any

import pymysql
from pymysql.constants import CLIENT

from stormcellar.systems import (
    Behaviour,
    Example,
    Namespace,
    Node,
    NodeControl,
    Refused,
    TransactionalClient,
    fault,
)
from stormcellar.systems.clients.mysql_backups import MARIADB, NOT_SAVED, back_up_and_restore
from stormcellar.systems.clients.mysql_schemas import STATEMENT_S, Schemas, counters_may_differ
from stormcellar.systems.clients.mysql_tables import NEWEST_TABLES, Table, table_for
from stormcellar.systems.clients.overrides import call_with_new_options, is_overridden
from stormcellar.systems.commands import mysql as mysql_commands
from stormcellar.systems.shell import mysql as mysql_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

INIT = """mariadb-install-db --no-defaults --datadir={data} --extra-file={home}/users.sql --skip-test-db \
 && new=--wsrep-new-cluster"""
USERS = "CREATE DATABASE test;\nFLUSH PRIVILEGES;\nGRANT ALL ON *.* TO test IDENTIFIED BY '{}';\n"
START = """[ -e {data} ] || {{ {create}; }}
set -- --no-defaults --datadir={data} --socket={node.home}/socket --binlog-format=ROW \
 --bind-address={node.listen} --port={node.port} --skip-name-resolve "$@" \
 --innodb-snapshot-isolation={snapshot_isolation} --wsrep-on=ON --wsrep-node-address={node.host} \
 --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address=gcomm://{peers}
[ -e {data}/gvwstate.dat ] && position=$(mariadbd "$@" --wsrep-recover 2>&1 | \
 sed -n 's/.*Recovered position: */--wsrep-start-position=/p')
exec mariadbd "$@" $new $position"""
# Only a crash leaves gvwstate.dat behind. The node then recovers its position, as MariaDB's own service does,
# because it would otherwise always get a full copy of another node's data.
TIMEOUTS: Any = {"connect_timeout": 2, "read_timeout": 2, "write_timeout": 2}
PERIODS = {
    "evs.suspect_timeout": 1,
    "evs.inactive_timeout": 3,
    "evs.install_timeout": 3,
    "evs.keepalive_period": 0.2,
    "evs.join_retrans_period": 0.2,
    "evs.inactive_check_period": 0.1,
}
"""Galera's timeouts as multiples of the first one, because it refuses those that do not fit together."""
TASK_S = 10
"""The timeout for an operator's statement."""
ROLLED_BACK = (1020, 1047, 1062, 1205, 1213, 1412)
"""The errors: record changed since it was read, node not ready, duplicate key, lock not granted, deadlock,
and table rebuilt. The client rolls back if the server has only undone the statement."""
DROP_RUNNING_NODES = ("partition", "pause", "packets")
"""After these faults, a node has to catch up from the others' cache. If a small one lacks its changes, it
aborts, because rsync cannot replace the files of a running server."""
COLUMNS = "value JSON"
READ = "SELECT value FROM test.kv WHERE name = %s {}"
WRITE = "INSERT INTO test.kv VALUES (%s, %s) ON DUPLICATE KEY UPDATE value = VALUES(value)"
APPEND = WRITE.replace("= VALUES(value)", "= JSON_MERGE_PRESERVE(value, VALUES(value))")
UPDATE = "UPDATE test.kv SET value = %s WHERE name = %s"
EXTEND = UPDATE.replace("value = %s", "value = JSON_MERGE_PRESERVE(value, %s)")
INSERT = "INSERT INTO test.kv VALUES (%s, %s)"
UNDONE = -1
"""A value that no workload writes, so a checker notices it if it survives its rollback."""


class GaleraClient(TransactionalClient):
    savepoints = Behaviour(workloads=["list-append", "rw-register", "register"])
    """Each change follows another one of the same row, which is rolled back to a savepoint."""
    locked_reads = Behaviour(workloads=["list-append", "rw-register", "bank", "set", "set-full"])
    """The reads of a transaction are `LOCK IN SHARE MODE`, unless they are `FOR UPDATE` anyway."""
    plain_updates = Behaviour()
    """A change is an UPDATE, followed by an INSERT if there is no row, instead of an upsert."""
    range_reads = Behaviour()
    """A read asks for the first row from its key on, so a lock also covers the gap before that row."""
    fresh_tables = Behaviour()
    """The run has a new table of a random kind."""
    secondary_index = Behaviour()
    """A read goes through a secondary index, if the fresh table has one."""
    scattered_commands = Behaviour(workloads=["dumps"])
    """Each client sends its commands to its own node. Otherwise a namespace gets all of them at one node."""

    script = mysql_commands.mariadb_script

    _sync_wait: int | None = None
    _created_table = Table()

    def __init_subclass__(cls) -> None:
        """A subclass may have statements of its own, which only know the table `kv`."""
        super().__init_subclass__()
        if "fresh_tables" not in vars(cls):
            cls.fresh_tables = False  # type: ignore[assignment]

    def open(self) -> None:
        self._connection = self.database.connect(self.node)

    def close(self) -> None:
        for schemas in (*self._synced_schemas.values(), self._schemas_for_dumps):
            schemas.close()
        self._connection.close()

    def read(self, key: str) -> Any:
        lock = self._lock() if self._connection.server_status & 1 else ""  # within a transaction
        with self.transaction(), self._connection.cursor() as cursor:
            if not (self.fresh_tables or self.range_reads):
                return json.loads(cursor.fetchone()[0]) if cursor.execute(READ.format(lock), key) else None
            cursor.execute(self._table.select(self.secondary_index, self.range_reads, lock), key)
            return json.loads(dict(cursor.fetchall()).get(key, "null"))

    @property
    def _table(self) -> Table:
        return table_for(self.run_seed) if self.fresh_tables else Table()

    def _create_table(self) -> None:
        """It looks first, because even a needless CREATE aborts the transactions on that table."""
        if self.fresh_tables and self._table != self._created_table:
            if not self._connection.query(self._table.show()):
                self._connection.query(self._table.create(COLUMNS))
            self._created_table = self._table

    def _lock(self) -> str:
        if self.database.for_update:
            return "FOR UPDATE"
        return "LOCK IN SHARE MODE" if self.locked_reads else ""

    def write(self, key: str, value: Any, sql: str = WRITE) -> None:
        with self.transaction(), self._connection.cursor() as cursor:
            if self.savepoints:
                cursor.execute("SAVEPOINT attempt")
                self._change(cursor, key, [UNDONE] if sql == APPEND else UNDONE, sql)
                cursor.execute("ROLLBACK TO attempt")
            self._change(cursor, key, value, sql)

    def _change(self, cursor: Any, key: str, value: Any, upsert: str) -> None:
        text, statement = json.dumps(value), self._table.statement
        if not self.plain_updates:
            cursor.execute(statement(upsert), (key, text))
        elif not cursor.execute(statement(EXTEND if upsert == APPEND else UPDATE), (text, key)):
            cursor.execute(statement(INSERT), (key, text))

    def append(self, key: str, element: Any) -> None:
        self.write(key, [element], APPEND)

    @contextmanager
    def begin(self) -> Iterator[None]:
        if self._connection.server_status & 1:  # within another transaction
            yield
            return
        if (sync_wait := 0 if self.level == "local" else 15) != self._sync_wait:
            self._connection.query(f"SET wsrep_sync_wait = {sync_wait}")
            self._sync_wait = sync_wait
        self._create_table()
        self._connection.begin()
        try:
            yield
        except BaseException:
            self._roll_back()
            raise
        try:
            self._connection.commit()
        except pymysql.MySQLError as error:  # the other nodes may have it nevertheless
            raise TimeoutError(f"unknown outcome of COMMIT: {error}") from None

    def _roll_back(self) -> None:
        """If that fails, the error must not be a refusal, after which the connection would be used again. It
        would still count as within a transaction, so the next one would be acknowledged without a COMMIT."""
        try:
            self._connection.rollback()
        except pymysql.MySQLError as error:
            raise ConnectionError(f"ROLLBACK has failed: {error}") from None

    def is_aborted(self, error: Exception) -> bool:
        return isinstance(error, pymysql.MySQLError) and error.args[0] in ROLLED_BACK

    def execute(self, space: Namespace, command: str) -> None:
        node = self.node if self.scattered_commands else self.nodes[space.number % len(self.nodes)]
        self._synced_schemas[node.name].execute(space, command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._schemas_for_dumps.dump(space)

    def is_caught_up(self, space: Namespace) -> bool:
        """With `wsrep_sync_wait`, a transaction only begins once the node has applied all earlier ones."""
        for statement in ("BEGIN", "COMMIT"):
            self._synced_schemas[self.node.name].rows(statement)
        return True

    @cached_property
    def _synced_schemas(self) -> dict[str, Schemas]:
        return {node.name: _schemas(self.database, node, sync_wait=15) for node in self.nodes}

    @cached_property
    def _schemas_for_dumps(self) -> Schemas:
        return _schemas(self.database, self.node, sync_wait=0)


def _schemas(database: "Galera", node: Node, sync_wait: int) -> Schemas:
    def connect() -> Any:
        connection = call_with_new_options(database.connect, node, read_timeout=STATEMENT_S)
        connection.query(f"SET autocommit = 1, wsrep_sync_wait = {sync_wait}, innodb_lock_wait_timeout = 1")
        return connection

    return Schemas(connect)


class Galera(ScriptedDatabase):
    client, port, peer_ports, user = GaleraClient, 3306, (4567, 4568, 4444), "mysql"
    every_node_serves = True
    packages = ("mariadb-server", "galera-4", "rsync")
    programs = ("mariadbd", "wsrep_sst_rsync", "rsync", "/usr/lib/galera/libgalera_smm.so")
    libraries = ("PyMySQL",)
    levels = {"linearizable": "linearizable", "local": "sequential"}
    run = {"cluster": "netns", "nodes": 3, "faults": "partition,pause", "concurrency": 30, "op-timeout": 2}
    survives = {"kill": False}  # it may strike a majority, so a search uses `crash_one` instead
    search_settings = {
        "for_update": (False, True),
        # With a much smaller cache, a donor lacks the changes that a joiner needs to certify later ones.
        "gcache_kib": (1024, 0),
        "redo_log_mib": (4, 4, 0),
        "buffers_mib": (8, 0),
        "appliers": (4, 0),
        "fragment_kib": (4, 0, 0),
    }
    search_timeouts = {"suspect_ms": 1500}
    server_settings = ("suspect_ms", "gcache_kib", "redo_log_mib", "buffers_mib", "appliers", "fragment_kib")
    suspect_ms = gcache_kib = redo_log_mib = buffers_mib = appliers = fragment_kib = 0
    namespaces_per_round = 45
    may_differ = counters_may_differ(["kill", "restart", "crash-one", "stop-one"]) | NOT_SAVED
    examples = {
        "updates": Example(
            invalid={"set": "snapshot_isolation=OFF"},
            valid={"set": "for_update=true"},
            run={"workload": "set", "faults": "none", "time-limit": 10, "rate": 1000},
            about="Two transactions may read the same set, and the second write removes the element of the "
            "first, also at REPEATABLE READ. SELECT ... FOR UPDATE makes the second one wait or fail.",
        )
    }

    def __init__(
        self,
        snapshot_isolation: str = "OFF",
        for_update: bool = False,
        suspect_ms: int = 0,
        gcache_kib: int = 0,
        redo_log_mib: int = 0,
        buffers_mib: int = 0,
        appliers: int = 0,
        fragment_kib: int = 0,
    ) -> None:
        """With `for_update`, transactions lock what they read, and must have snapshot isolation.
        `snapshot_isolation` is the value of `innodb_snapshot_isolation`.

        `suspect_ms` is the time after which a silent node is dropped. `gcache_kib` is the size of the recent
        changes that a node keeps for others which catch up, and `redo_log_mib` the size of InnoDB's log.
        `buffers_mib` is the size of its buffer pool, and `appliers` the number of threads that apply the
        changes of other nodes. With `fragment_kib`, a transaction is replicated in parts of that size before
        it commits. With 0, these have their defaults."""
        self.buffers_mib, self.appliers, self.fragment_kib = buffers_mib, appliers, fragment_kib
        if not (self.search_nodes or is_overridden(self, Galera, "commands")):
            self.search_nodes = (1, 3, 3)  # other commands may not be able to restart a single node
        self.suspect_ms, self.gcache_kib, self.redo_log_mib = suspect_ms, gcache_kib, redo_log_mib
        if gcache_kib:
            self.survives = {**dict.fromkeys(DROP_RUNNING_NODES, False), **self.survives}
        self.snapshot_isolation, self.for_update = snapshot_isolation, for_update
        self.transactions = "snapshot-isolation" if for_update else "read-committed"

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"users.sql": USERS.format(self.secret)}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        data, peers = f"{node.data}/mariadb", ",".join([member.at(4567) for member in nodes])
        if len(nodes) == 1:
            peers = ""  # it founds the cluster at each start
        create = (INIT if node == nodes[0] else "mkdir {data}").format(data=data, home=node.home)
        values = {"data": data, "peers": peers, "create": create, **vars(self)}
        script = f"set -- {self._tuning()}\n{START.format(node=node, **values)}"
        return {"mariadb": ("sh", "-c", script)}

    def _tuning(self) -> str:
        provider = [f"gcache.{name}={self.gcache_kib}K" for name in ("size", "page_size") if self.gcache_kib]
        if self.suspect_ms:
            provider += [f"{name}=PT{share * self.suspect_ms / 1000:g}S" for name, share in PERIODS.items()]
        options = [f"--wsrep-provider-options='{';'.join(provider)}'"] if provider else []
        if self.redo_log_mib:
            options.append(f"--innodb-log-file-size={self.redo_log_mib}M")
        if self.buffers_mib:
            options.append(f"--innodb-buffer-pool-size={self.buffers_mib}M")
        if self.appliers:
            options.append(f"--wsrep-slave-threads={self.appliers}")
        if self.fragment_kib:
            options.append(f"--wsrep-trx-fragment-size={self.fragment_kib}K")
        return " ".join(options)

    def once(self, nodes: Sequence[Node]) -> None:
        self.connect(nodes[0]).query(Table().create(COLUMNS))

    def healthy(self, node: Node) -> bool:
        self.connect(node).query("SELECT 1")
        return True

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "without data, the first node founds a new cluster" if node == nodes[0] else ""

    @fault(undo="start_again")
    def crash_one(self, node: Node, nodes: Sequence[Node], node_control: NodeControl) -> str:
        """Kills the node, but only while all others serve. Galera only promises to recover by itself while a
        majority keeps running. After the loss of that, an operator may have to choose the node that starts
        first."""
        self._check_spare(node, nodes)
        node_control.kill(node)
        return "it was killed"

    @fault(undo="start_again")
    def stop_one(self, node: Node, nodes: Sequence[Node], node_control: NodeControl) -> str:
        """Shuts the node down as in a rolling restart, but only while all others serve."""
        self._check_spare(node, nodes)
        node_control.stop(node)
        return "it was shut down"

    def start_again(self, node: Node, node_control: NodeControl) -> None:
        node_control.start(node)

    def _check_spare(self, node: Node, nodes: Sequence[Node]) -> None:
        """Raises `Refused` unless the other nodes are a majority, and all of them serve. A single node
        needs no others."""
        if len(nodes) == 2:
            raise Refused("the other nodes would be no majority")
        for other in nodes:
            if other.name != node.name and not self._is_in_quorum(other):
                raise Refused(f"{other.name} does not serve, so the majority might be lost")

    def _is_in_quorum(self, node: Node) -> bool:
        """A node that is cut off takes a while to notice, but it cannot wait for the others' changes."""
        try:
            with closing(self.connect(node)) as connection:
                connection.query("SET wsrep_sync_wait = 1")
                connection.query("SELECT 1 FROM test.kv LIMIT 1")
        except pymysql.MySQLError:
            return False
        return True

    @fault
    def flush_logs(self, node: Node) -> str:
        """The node carries out `FLUSH LOGS` and `FLUSH TABLES`."""
        self._administer(node, "FLUSH LOGS")
        self._administer(node, "FLUSH TABLES")
        return "it has flushed its logs and tables"

    @fault
    def optimize_table(self, node: Node) -> str:
        """All nodes rebuild the table."""
        tables = ", ".join([name for (name,) in self._administer(node, NEWEST_TABLES)])
        outcome = self._administer(node, f"OPTIMIZE TABLE {tables}")
        if outcome[-1][-1] != "OK":
            raise Refused("; ".join([row[-1] for row in outcome]))
        return "the table was rebuilt"

    @fault(at_rest=True)
    def backup_and_restore(self, node: Node, namespaces: Sequence[Namespace]) -> str:
        """Saves the databases with `mariadb-dump`, drops them, and loads them with `mariadb`. Both programs
        must be on your machine."""
        schemas = _schemas(self, node, sync_wait=15)
        return back_up_and_restore(MARIADB, node, "test", self.secret, schemas, namespaces)

    def _administer(self, node: Node, sql: str) -> Any:
        connection = call_with_new_options(self.connect, node, read_timeout=TASK_S)
        with closing(connection), connection.cursor() as cursor:
            try:
                cursor.execute(sql)
            except pymysql.MySQLError as error:
                if error.args[0] in ROLLED_BACK:
                    raise Refused(str(error)) from None
                raise
            return cursor.fetchall()

    def connect(self, node: Node, **more: Any) -> Any:
        """With FOUND_ROWS, an UPDATE also counts a row that already has its value."""
        user: Any = {"user": "test", "password": self.secret, "ssl_disabled": True}
        options = {**user, **TIMEOUTS, "client_flag": CLIENT.FOUND_ROWS, **more}
        return pymysql.connect(host=node.host, port=node.port, **options)

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return mysql_shell.of_galera(Table().create(COLUMNS), method, arguments, node, nodes)
