"""PostgreSQL with logical replication: a publisher, which takes all writes, and its subscribers.

The first node is the publisher, so a run needs at least two. Transactions that write lock their keys first,
and the manual promises that a subscriber applies whole transactions in their order. So all transactions must
be serializable, although a subscriber may be behind.

It leaves out conflicts, writes and triggers at a subscriber, chained, two-way and synchronous replication,
publications of whole schemas or of some operations only, generated columns, sequences, two-phase commits,
failover slots, backups and replacing a node.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Literal

import psycopg

from stormcellar.systems import Node, Refused, WrongSetting, fault
from stormcellar.systems.clients.direct import address_of
from stormcellar.systems.clients.postgresql_logical import SUBSCRIPTION, TABLES, LogicalClient
from stormcellar.systems.postgresql import CONNECT_S, INIT, Postgresql
from stormcellar.systems.shell import postgresql_logical as logical_shell
from stormcellar.systems.shell.postgresql import query
from stormcellar.systems.shell.scripted import ScriptedDatabase

START = """export PATH="$PATH:$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)" PGDATA={node.data}/postgresql
export PGPASSFILE={node.home}/pgpass
[ -e $PGDATA/PG_VERSION ] || {{ {create}; }}
case $(postgres -V) in *") 1"[0-7].*) ORIGINS=;; *) ORIGINS=--max_active_replication_origins=100;; esac
exec postgres -h {node.listen} -p {node.port} -k '' -c max_connections=500 -c deadlock_timeout=99 \
 -c wal_level=logical -c max_replication_slots=100 -c max_wal_senders=40 $ORIGINS \
 -c max_worker_processes=20 -c max_logical_replication_workers=12 -c max_sync_workers_per_subscription=4 \
 -c logical_decoding_work_mem={decoding_kib}kB -c wal_retrieve_retry_interval=200ms \
 -c wal_receiver_timeout=4s -c wal_sender_timeout=4s -c jit=off"""
PUBLICATIONS = """CREATE PUBLICATION by_leaf FOR TABLE kv, elements, heartbeats;
CREATE PUBLICATION by_root WITH (publish_via_partition_root = true)"""
SUBSCRIBE = f"""CREATE SUBSCRIPTION {SUBSCRIPTION}
CONNECTION 'host={{publisher.host}} port={{publisher.port}} user=postgres connect_timeout=2'
PUBLICATION by_leaf, by_root WITH (slot_name = {{node.name}}, copy_data = false, {{options}})"""
END_SENDERS = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_replication"
PARALLEL_SINCE = 160000


class PostgresqlLogical(ScriptedDatabase):
    name = "postgresql-logical"
    client, port, peer_ports, user = LogicalClient, 5432, (5432,), "postgres"
    every_node_serves = True
    has_failover = False
    packages, programs, libraries = Postgresql.packages, Postgresql.programs, Postgresql.libraries
    transactions = "serializable"
    run = {"nodes": 3, "faults": "partition,kill,pause", "workload": "list-append", "op-timeout": 3}
    search_nodes = (2, 2, 3)
    search_settings = {
        "streaming": ("off", "on", "parallel"),
        "binary": (False, True),
        "decoding_kib": (64, 64, 65536),
        "full_identity": (False, True),
        "synchronous_apply": (False, True),
    }
    namespaces_per_round = 24

    def __init__(
        self,
        streaming: Literal["off", "on", "parallel"] = "off",
        binary: bool = False,
        decoding_kib: int = 65536,
        full_identity: bool = False,
        synchronous_apply: bool = False,
    ) -> None:
        """`streaming` and `binary` are the options of the subscription; before release 16, `parallel` stands
        for `on`. A transaction that is larger than `decoding_kib` is streamed, or else spilled to the disk.
        With `full_identity`, the modelled workloads' changes carry the whole old row. With
        `synchronous_apply`, a subscriber syncs each transaction."""
        self.streaming, self.binary, self.decoding_kib = streaming, binary, decoding_kib
        self.full_identity, self.synchronous_apply = full_identity, synchronous_apply

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        if len(nodes) < 2:
            raise WrongSetting("it needs a publisher and a subscriber; use --nodes 2 or more")
        return {"password": self.secret, "pgpass": f"*:*:*:*:{self.secret}"}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        start = START.format(node=node, create=INIT.format(node), decoding_kib=self.decoding_kib)
        return {"postgresql": ("sh", "-c", start)}

    def once(self, nodes: Sequence[Node]) -> None:
        with self.connect(nodes[0]) as publisher:
            publisher.execute(f"{TABLES}; {PUBLICATIONS}")
            if self.full_identity:
                publisher.execute("ALTER TABLE kv REPLICA IDENTITY FULL")
        for node in nodes[1:]:
            with self.connect(node) as subscriber:
                subscriber.execute(TABLES)
                options = self._options(subscriber.info.server_version)
                subscriber.execute(SUBSCRIBE.format(publisher=nodes[0], node=node, options=options))

    def _options(self, release: int) -> str:
        streaming = "on" if self.streaming == "parallel" and release < PARALLEL_SINCE else self.streaming
        commit = "local" if self.synchronous_apply else "off"
        return f"streaming = {streaming}, binary = {self.binary}, synchronous_commit = {commit}"

    def connect(self, node: Node) -> Any:
        login: Any = {"user": "postgres", "password": self.secret, "connect_timeout": CONNECT_S}
        options: Any = {"autocommit": True, "client_encoding": "UTF8"}  # SQL_ASCII would give bytes
        return psycopg.connect(**address_of(node), **options, **login)

    def healthy(self, node: Node) -> bool:
        self.connect(node).close()
        return True

    def version(self, node: Node) -> str:
        with self.connect(node) as connection:
            return f"PostgreSQL {connection.info.parameter_status('server_version')}"

    def primaries(self, nodes: Sequence[Node]) -> Sequence[str]:
        return [node.name for node in nodes if self._is_publisher(node)]

    def _is_publisher(self, node: Node) -> bool:
        try:
            return bool(self._value(node, "SELECT EXISTS (SELECT FROM pg_publication)"))
        except psycopg.OperationalError:
            return False

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "an empty node has neither the tables nor a publication or a subscription"

    @fault(undo="enable_subscription")
    def disable_subscription(self, node: Node, nodes: Sequence[Node]) -> str:
        """Disables a subscription, until the fault is healed."""
        return self._alter_subscription(node, nodes, "DISABLE")

    def enable_subscription(self, node: Node, nodes: Sequence[Node]) -> None:
        self._alter_subscription(node, nodes, "ENABLE")

    @fault
    def switch_format(self, node: Node, nodes: Sequence[Node]) -> str:
        """The subscriber's worker restarts, and gets its values as text instead of binary, or vice versa."""
        is_binary = self._value(_subscriber(node, nodes), "SELECT subbinary FROM pg_subscription")
        return self._alter_subscription(node, nodes, f"SET (binary = {not is_binary})")

    @fault
    def end_senders(self, nodes: Sequence[Node]) -> str:
        """The publisher ends the connections of its subscribers."""
        if not self._value(nodes[0], END_SENDERS):
            raise Refused("no subscriber is connected")
        return f"the publisher {nodes[0].name} has ended the connections of its subscribers"

    @fault
    def checkpoint(self, node: Node) -> str:
        """The node carries out `CHECKPOINT`, which also saves the positions of the slots and of the
        subscription."""
        with self.connect(node) as connection:
            connection.execute("CHECKPOINT")
        return "it has carried out CHECKPOINT"

    def _alter_subscription(self, node: Node, nodes: Sequence[Node], change: str) -> str:
        subscriber, statement = _subscriber(node, nodes), f"ALTER SUBSCRIPTION {SUBSCRIPTION} {change}"
        with self.connect(subscriber) as connection:
            connection.execute(statement)
        return f"{subscriber.name} has carried out {statement}"

    def _value(self, node: Node, query: str) -> Any:
        with self.connect(node) as connection:
            return connection.execute(query).fetchone()[0]

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        if method != "once":
            return logical_shell.request(method, arguments, node, nodes)
        steps = [*[query(each, TABLES) for each in nodes], query(nodes[0], PUBLICATIONS)]
        if self.full_identity:
            steps.append(query(nodes[0], "ALTER TABLE kv REPLICA IDENTITY FULL"))
        for each in nodes[1:]:  # an older release refuses the first form
            forms = dict.fromkeys([self._options(PARALLEL_SINCE), self._options(0)])
            tries = [
                query(each, SUBSCRIBE.format(publisher=nodes[0], node=each, options=form)) for form in forms
            ]
            steps.append(f"({' || '.join(tries)})")
        return " &&\n  ".join(steps)


def _subscriber(node: Node, nodes: Sequence[Node]) -> Node:
    """The last node stands in for the publisher."""
    return nodes[-1] if node.name == nodes[0].name else node
