"""MySQL with Group Replication, or as a single server.

It needs release 8.0.25 or later. The description also acts as the operator, who lets members join the group
again, and restarts a group that has lost its majority.

With one primary, transactions must be strictly serializable. With `multi_primary`, they only promise read
committed, because members share no locks. A search only wipes a node or cuts its power with `after`.

It leaves out other engines than InnoDB, temporary tables and those without a primary key, spatial and
full-text queries, XA, `LOCK TABLES`, `LOAD DATA`, events, users, tablespaces, encryption, asynchronous and
semisynchronous replication, the clone plugin and damaged files.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

import pymysql

from stormcellar.systems import Namespace, Node, Refused, fault
from stormcellar.systems.clients.mysql import COLUMNS, USUAL_TABLE, MySQLClient
from stormcellar.systems.clients.mysql_backups import MYSQL, NOT_SAVED, back_up_and_restore
from stormcellar.systems.clients.mysql_group import GROUP_PORT, RESTART_REQUEST, STOP, TASK_S, USER, Group
from stormcellar.systems.clients.mysql_schemas import Schemas, counters_may_differ
from stormcellar.systems.clients.mysql_tables import NEWEST_TABLES
from stormcellar.systems.shell import mysql as mysql_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

SCHEMA = """CREATE USER {user} IDENTIFIED BY '{password}';
GRANT ALL ON *.* TO {user};
CREATE DATABASE test;
{table};
"""
COMMON = """--user=root --loose-innodb-redo-log-capacity=32M --loose-innodb-log-file-size=16M \
--auto-generate-certs=OFF"""
INITIALIZE = f"""mysqld --no-defaults {COMMON} --initialize-insecure --innodb-flush-method=nosync \
--innodb-use-native-aio=OFF --datadir={{0.data}}/db --init-file={{0.home}}/schema.sql"""
SUPERVISOR = """# Runs the server and exits with it, but kills and restarts it when the file $1 appears.
request=$1; shift; trap 'kill $server' TERM
while :; do
    rm -f $request; "$@" & server=$!
    while kill -0 $server && [ ! -e $request ]; do sleep 0.3; done 2>/dev/null
    [ -e $request ] || { wait $server; exit; }
    echo "The operator restarts this member, which has lost its majority."; kill -9 $server; wait $server
done"""
SERVER = """datadir={node.data}/db tmpdir={node.home} socket=mysql.sock mysqlx=OFF skip_name_resolve
bind_address={node.listen} port={node.port} max_connections=1000 secure_file_priv={node.home}
log_error_verbosity=3 log_error_suppression_list=MY-010914
server_id={number} gtid_mode=ON enforce_gtid_consistency=ON log_bin=binlog max_binlog_size={binlog_kib}K
innodb_buffer_pool_size={buffers_mib}M innodb_lock_wait_timeout=1 innodb_use_native_aio=OFF
performance_schema_digests_size=0 performance_schema_error_size=0"""
MEMBER = """plugin_load_add=group_replication.so report_host={node.host} super_read_only=ON
relay_log=relay sync_relay_log={after:d} skip_slave_start skip_replica_start
slave_parallel_type=LOGICAL_CLOCK slave_preserve_commit_order
slave_parallel_workers={appliers} replica_parallel_workers={appliers}"""
GROUP = """group_name=aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa start_on_boot=OFF ssl_mode=DISABLED
local_address={address} group_seeds={seeds} ip_allowlist={hosts} consistency=EVENTUAL
recovery_use_ssl=OFF recovery_get_public_key=ON recovery_reconnect_interval=1
communication_max_message_size={fragment_kib}K
member_expel_timeout={expel_s} autorejoin_tries={autorejoin}
single_primary_mode={single_primary:d} enforce_update_everywhere_checks={multi_primary:d}"""
"""The options whose names begin with `group_replication_`."""
CONNECT_S = 1


class MySQL(ScriptedDatabase):
    client, port, peer_ports = MySQLClient, 3306, (3306, GROUP_PORT)
    programs = ("mysqld", "ibd2sdi")  # MariaDB has a mysqld, too
    conda_package = "mysql"  # the server with its clients
    libraries = ("PyMySQL", "cryptography")
    levels = {"before": "linearizable"}
    every_node_serves = True
    run = {"nodes": 3, "cluster": "netns", "workload": "list-append", "rate": 100, "recovery-limit": 90}
    search_nodes = (1, 3, 3)
    search_timeouts = {"expel_s": 0}
    search_settings = {
        "multi_primary": (False, True),
        "after": (False, True),
        "appliers": (1, 4),
        "binlog_kib": (64, 1048576),
        "fragment_kib": (4, 10240),
        "autorejoin": (0, 1),
        "read_committed": (False, True),
        "buffers_mib": (8, 32),
    }
    expected_exits = {"ABORT_SERVER": "disk"}  # the default of binlog_error_action
    namespaces_per_round = 24
    may_differ = counters_may_differ() | NOT_SAVED

    _nodes: Sequence[Node] = ()
    """All nodes, because the operator needs them when `healthy` is asked about one."""

    def __init__(
        self,
        multi_primary: bool = False,
        after: bool = False,
        appliers: int = 4,
        binlog_kib: int = 1048576,
        fragment_kib: int = 10240,
        expel_s: int = 5,
        autorejoin: int = 0,
        read_committed: bool = False,
        skip_offline: bool = True,
        buffers_mib: int = 32,
    ) -> None:
        """With `multi_primary`, all members take writes, and `read_committed` then chooses the isolation
        level that MySQL recommends for them. With `after`, a commit waits until all members have applied it,
        and they sync their relay logs. With `skip_offline`, clients avoid a member that has left the
        group, as a router would.

        `appliers` is the number of threads that apply the changes of other members. `binlog_kib` is the size
        of a file of the binary log, `fragment_kib` that of a message, and `buffers_mib` the size of InnoDB's
        buffer pool. A silent member is expelled after `expel_s`, and tries `autorejoin` times to return."""
        self.multi_primary, self.after, self.skip_offline = multi_primary, after, skip_offline
        self.read_committed = read_committed and multi_primary
        self.appliers, self.expel_s, self.autorejoin = appliers, expel_s, autorejoin
        self.binlog_kib, self.fragment_kib, self.buffers_mib = binlog_kib, fragment_kib, buffers_mib
        # Locks are not shared between primaries, and InnoDB's REPEATABLE READ is no snapshot isolation.
        self.transactions = "read-committed" if multi_primary else "strict-serializable"
        # Without AFTER, the only disk that has an acknowledged transaction may be the wiped one. The
        # relay log is then not synced either, and a member cannot join again if that is torn.
        self.survives = {"replace": True, "wipe": after, "power": after, **self.survives}

    @cached_property
    def group(self) -> Group:
        return Group(self.connect, self.secret)

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        self._nodes = nodes
        # With "loose", each release skips the names that only other releases have.
        options = "".join([f"loose_{option}\n" for option in self._options(node, nodes)])
        schema = SCHEMA.format(user=USER, password=self.secret, table=USUAL_TABLE.create(COLUMNS))
        return {"my.cnf": f"[mysqld]\n{options}", "schema.sql": schema, "supervise": SUPERVISOR}

    def _options(self, node: Node, nodes: Sequence[Node]) -> list[str]:
        options = SERVER.format(node=node, number=nodes.index(node) + 1, **vars(self)).split()
        if len(nodes) == 1:
            return options
        group = GROUP.format(
            address=node.at(GROUP_PORT),
            seeds=",".join([member.at(GROUP_PORT) for member in nodes]),
            hosts=",".join([member.host for member in nodes]),
            single_primary=not self.multi_primary,
            **vars(self),
        )
        options += MEMBER.format(node=node, **vars(self)).split()
        return options + [f"group_replication_{option}" for option in group.split()]

    def prepare(self, node: Node, nodes: Sequence[Node]) -> Sequence[str]:
        """One sync at the end is faster than the server's own."""
        return [INITIALIZE.format(node), f"sync -f {node.data}"]

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        server = f"mysqld --defaults-file={node.home}/my.cnf {COMMON}"
        if len(nodes) == 1:
            return {"mysqld": server}
        return {"mysqld": f"sh {node.home}/supervise {node.home}/{RESTART_REQUEST} {server}"}

    def connect(self, node: Node, timeout_s: float = TASK_S) -> Any:
        login: Any = {"user": USER, "password": self.secret, "ssl_disabled": True}
        timeouts: Any = {"connect_timeout": CONNECT_S, "read_timeout": timeout_s, "write_timeout": timeout_s}
        return pymysql.connect(host=node.host, port=node.port, autocommit=True, **login, **timeouts)

    def version(self, node: Node) -> str:
        return f"MySQL {self.group.sql(node, 'SELECT version()')[0][0]}"

    def healthy(self, node: Node) -> bool:
        if len(self._nodes) == 1:
            return bool(self.group.sql(node, "SELECT 1", timeout_s=CONNECT_S))
        self.group.call_operator(self._nodes)
        return self.group.view(node).get(node.host) == "ONLINE"

    def primaries(self, nodes: Sequence[Node]) -> Sequence[str]:
        """Of several primaries it names the first, so that the others stand in for the target `replica`."""
        if len(self._nodes) == 1:
            return [node.name for node in nodes]
        self.group.call_operator(self._nodes)
        primary = next(filter(self.group.is_primary, nodes), None)
        return [primary.name] if primary else []

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "a single server has nobody to get its data from" if len(nodes) == 1 else ""

    def expel(self, node: Node, others: Sequence[Node]) -> None:
        """Leaves the group, and waits until another member has all of this member's transactions."""
        gtids = self.group.sql(node, STOP, "SELECT @@global.gtid_executed")[0][0]
        self.group.sql(others[0], f"DO WAIT_FOR_EXECUTED_GTID_SET('{gtids}')", timeout_s=4)

    @fault(needs_peers=True)
    def move_primary(self, node: Node, nodes: Sequence[Node]) -> str:
        """The node becomes the primary, or hands over if it is the primary already."""
        if self.multi_primary:
            raise Refused("all members are primaries")
        if self.group.is_primary(node):
            node = nodes[nodes.index(node) - 1]
        self.group.sql(node, "SELECT group_replication_set_as_primary(@@server_uuid)")
        return f"{node.name} has become the primary"

    @fault(needs_peers=True)
    def leave_group(self, node: Node) -> str:
        """The node leaves the group, and the operator lets it join again."""
        self.group.sql(node, STOP)
        return "it has left the group"

    @fault
    def flush_for_backup(self, node: Node) -> str:
        """The node flushes its logs, and locks all tables for a second."""
        lock = ["SET lock_wait_timeout = 3", "FLUSH TABLES WITH READ LOCK", "DO SLEEP(1)"]
        self.group.sql(node, "FLUSH LOCAL LOGS", *lock)
        return "it has flushed its logs, and locked all tables for a second"

    @fault
    def rebuild_table(self, nodes: Sequence[Node]) -> str:
        """The primary rebuilds the table, unless there are several primaries."""
        if self.multi_primary and len(nodes) > 1:
            raise Refused("MySQL does not support DDL while other members change the table")
        primary = self._primary(nodes)
        for (table,) in self.group.sql(primary, NEWEST_TABLES):
            try:
                self.group.sql(primary, "SET lock_wait_timeout = 3", f"ALTER TABLE {table} FORCE")
            except pymysql.IntegrityError:  # the manual allows that for an online rebuild
                raise Refused("a concurrent change has had a duplicate key for a moment") from None
        return f"{primary.name} has rebuilt the table"

    @fault(at_rest=True)
    def backup_and_restore(self, nodes: Sequence[Node], namespaces: Sequence[Namespace]) -> str:
        """Saves the databases with `mysqldump`, drops them, and loads them with `mysql`. Both programs must
        be on your machine."""
        primary = self._primary(nodes)
        schemas = Schemas(lambda: self.connect(primary))
        return back_up_and_restore(MYSQL, primary, USER, self.secret, schemas, namespaces)

    def _primary(self, nodes: Sequence[Node]) -> Node:
        names = self.primaries(nodes)
        if not names:
            raise Refused("no member is a primary")
        return next(node for node in nodes if node.name in names)

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return mysql_shell.of_group(method, arguments, node, nodes)
