"""MariaDB with Galera: all nodes take writes.

By MariaDB's page "Known Limitations", concurrent changes of a value may be lost, unless they read it
FOR UPDATE, and reads may be stale without wsrep_sync_wait."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import pymysql

from stormcellar.systems import Database, Example, Node, TransactionalClient

INIT = """mariadb-install-db --no-defaults --datadir={data} --extra-file={home}/users.sql --skip-test-db \
 && new=--wsrep-new-cluster"""
USERS = "CREATE DATABASE test;\nFLUSH PRIVILEGES;\nGRANT ALL ON *.* TO test IDENTIFIED BY '{}';\n"
START = """[ -e {data} ] || {{ {create}; }}
exec mariadbd --no-defaults --datadir={data} --socket={node.home}/socket --binlog-format=ROW \
 --bind-address={node.listen} --port={node.port} --skip-name-resolve \
 --innodb-snapshot-isolation={snapshot_isolation} --wsrep-on=ON --wsrep-node-address={node.host} \
 --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address=gcomm://{peers} $new"""
TIMEOUTS: Any = {"connect_timeout": 2, "read_timeout": 2, "write_timeout": 2}
ROLLED_BACK = (1020, 1047, 1213)  # record changed since it was read, node not ready, deadlock
READ = "SELECT value FROM test.kv WHERE name = %s {}"
WRITE = "INSERT INTO test.kv VALUES (%s, %s) ON DUPLICATE KEY UPDATE value = VALUES(value)"
APPEND = WRITE.replace("= VALUES(value)", "= JSON_MERGE_PRESERVE(value, VALUES(value))")


class GaleraClient(TransactionalClient):
    def open(self) -> None:
        self._connection = self.database.connect(self.node)

    def close(self) -> None:
        self._connection.close()

    def read(self, key: str) -> Any:
        locks = self.database.for_update and self._connection.server_status & 1  # within a transaction
        with self.transaction(), self._connection.cursor() as cursor:
            found = cursor.execute(READ.format("FOR UPDATE" if locks else ""), key)
            return json.loads(cursor.fetchone()[0]) if found else None

    def write(self, key: str, value: Any, sql: str = WRITE) -> None:
        with self.transaction():
            self._connection.cursor().execute(sql, (key, json.dumps(value)))

    def append(self, key: str, element: Any) -> None:
        self.write(key, [element], APPEND)

    @contextmanager
    def begin(self) -> Iterator[None]:
        if self._connection.server_status & 1:  # within another transaction
            yield
            return
        self._connection.query(f"SET wsrep_sync_wait = {0 if self.level == 'local' else 15}")
        self._connection.begin()
        try:
            yield
        except BaseException:
            self._connection.rollback()
            raise
        try:
            self._connection.commit()
        except pymysql.MySQLError as error:  # the other nodes may have it nevertheless
            raise TimeoutError(f"unknown outcome of COMMIT: {error}") from None

    def is_aborted(self, error: Exception) -> bool:
        return isinstance(error, pymysql.MySQLError) and error.args[0] in ROLLED_BACK


class Galera(Database):
    client, port, peer_ports, user = GaleraClient, 3306, (4567, 4568, 4444), "mysql"
    every_node_serves = True
    packages = ("mariadb-server", "galera-4", "rsync")
    programs = ("mariadbd", "wsrep_sst_rsync", "rsync", "/usr/lib/galera/libgalera_smm.so")
    libraries = ("PyMySQL",)
    levels = {"linearizable": "linearizable", "local": "sequential"}
    run = {"cluster": "netns", "nodes": 3, "faults": "partition,pause", "concurrency": 30, "op-timeout": 2}
    survives = {
        "kill": False
    }  # after a crash of all nodes, an operator has to choose the one that starts first
    examples = {
        "updates": Example(
            invalid={"set": "snapshot_isolation=OFF"},
            valid={"set": "for_update=true"},
            run={"workload": "set", "faults": "none", "time-limit": 10, "rate": 1000},
            about="Two transactions may read the same set, and the second write removes the element of the "
            "first, also at REPEATABLE READ. SELECT ... FOR UPDATE makes the second one wait or fail.",
        )
    }

    def __init__(self, snapshot_isolation: str = "OFF", for_update: bool = False) -> None:
        """`for_update`: transactions lock what they read."""
        self.snapshot_isolation, self.for_update = snapshot_isolation, for_update
        self.transactions = "snapshot-isolation" if for_update else "read-committed"

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"users.sql": USERS.format(self.secret)}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        data, peers = f"{node.data}/mariadb", ",".join([member.at(4567) for member in nodes])
        create = (INIT if node == nodes[0] else "mkdir {data}").format(data=data, home=node.home)
        values = {"data": data, "peers": peers, "create": create, **vars(self)}
        return {"mariadb": ("sh", "-c", START.format(node=node, **values))}

    def once(self, nodes: Sequence[Node]) -> None:
        columns = "name VARCHAR(99) PRIMARY KEY, value JSON"
        self.connect(nodes[0]).query(f"CREATE TABLE IF NOT EXISTS test.kv ({columns})")

    def healthy(self, node: Node) -> bool:
        self.connect(node).query("SELECT 1")
        return True

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "without data, the first node founds a new cluster" if node == nodes[0] else ""

    def connect(self, node: Node) -> Any:
        user: Any = {"user": "test", "password": self.secret, "ssl_disabled": True}
        return pymysql.connect(host=node.host, port=node.port, **user, **TIMEOUTS)
