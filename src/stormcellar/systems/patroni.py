"""PostgreSQL under Patroni, which promotes a standby when the primary's lease in etcd runs out.

Each node runs Patroni, PostgreSQL and a member of etcd, with the timeouts that Patroni ships with. Each
client stays with its own node, so a standby refuses it, and a deposed primary shows if it still accepts
writes.

It leaves out connection poolers and load balancers, the watchdog, logical slots and backups.
Unlike a new cluster of Patroni, it uses `pg_rewind`, so that a deposed primary can follow its successor.
"""

import json
import re
import shlex
import time
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from secrets import token_hex
from typing import Any, Final

import psycopg
import yaml

from stormcellar.harness.core.plan.plan import KUBERNETES, Plan
from stormcellar.systems import Client, Example, Node, Refused, WrongSetting, fault
from stormcellar.systems.clients.direct import address_of
from stormcellar.systems.clients.patroni_config import QUORUM, TIMEOUTS, dynamic_config, synchronous_mode
from stormcellar.systems.shell import patroni as patroni_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

API: Final = 8008
ETCD: Final = 2379
ETCD_PEER: Final = 2380
CONNECT_S: Final = 2
STATUS_S: Final = 0.5
RELAYED_STATUS_S: Final = 1.0
SWITCHOVER_S: Final = 15
TABLES: Final = "CREATE TABLE IF NOT EXISTS kv (key text PRIMARY KEY, value jsonb)"
UPSERT: Final = "INSERT INTO kv VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value ="
WRITE: Final = f"{UPSERT} excluded.value"
ADD: Final = f"{UPSERT} coalesce(kv.value, '[]') || excluded.value"
READ: Final = f"{UPSERT} kv.value RETURNING value"
"""A read rewrites its row, so that it is as safe as a write. A `SELECT` could also be answered by a standby,
or by a primary that has just been deposed."""
IS_STREAMING: Final = "SELECT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')"
SYNCHRONOUS: Final = ("sync_standby", "quorum_standby")
START: Final = """export PATH="$PATH:$(ls -d /usr/lib/postgresql/*/bin | sort -V | tail -n 1)"
exec {command}"""


class PatroniClient(Client):
    uses_own_node = True

    def open(self) -> None:
        self.connection = self.database.connect(self.node)

    def close(self) -> None:
        self.connection.close()

    def read(self, key: str) -> Any:
        return self._execute(READ, key, None).fetchone()[0]

    def write(self, key: str, value: Any) -> None:
        self._execute(WRITE, key, json.dumps(value))

    def add(self, key: str, element: Any) -> None:
        self._execute(ADD, key, json.dumps([element]))

    def cas(self, key: str, old: Any, new: Any) -> bool:
        with self.connection.transaction():
            if is_expected := bool(self.read(key) == old):
                self.write(key, new)
        return is_expected

    def _execute(self, sql: str, key: str, value: str | None) -> Any:
        try:
            return self.connection.execute(self.database._for_table(sql), (key, value))
        except psycopg.errors.ReadOnlySqlTransaction as error:
            raise Refused(str(error)) from None


class Patroni(ScriptedDatabase):
    client, user = PatroniClient, "postgres"
    port, peer_ports = 5432, (5432, API, ETCD, ETCD_PEER)
    packages = ("patroni", "python3-etcd", "postgresql", "etcd-server")
    programs = ("patroni", "etcd", "pg_ctlcluster")
    libraries = ("psycopg", "psycopg-binary")
    run = {"nodes": 3, "workload": "set", "faults": "partition,kill,pause", "rate": 120, "concurrency": 6}
    switchover_fault, coordinator_ports = "switch-over", (ETCD, ETCD_PEER)
    _on_kubernetes, _table, _superuser = False, "kv", "postgres"
    search_nodes = (3,)
    search_managers = ("patroni",)
    search_timeouts = {"ttl": 6}
    server_settings = ("synchronous", "ttl", "config")
    examples = {
        "failover": Example(
            invalid={"set": "synchronous=false"},
            valid={"set": "synchronous=true"},
            run={"situation": "partition:isolate@primary", "time-limit": 1},
            about="A primary that is cut off acknowledges writes until it notices that it cannot renew its "
            "lease, and the failover discards them. In synchronous mode, it waits for its successor.",
        ),
    }

    def __init__(self, synchronous: bool = False, ttl: int = 0, config: str = "") -> None:
        """If it is `synchronous`, each commit waits for the standby that would be promoted. `ttl` is the
        length of the primary's lease in seconds, from which the other timeouts follow, or 0 for Patroni's 30.

        `config` has settings of your own, as `patronictl show-config` prints them. It is the path of that
        file, or a text such as `{maximum_lag_on_failover: 0}`. The run only keeps the settings that are
        known to be harmless, and names the others in a note."""
        self.dynamic, notes = dynamic_config(synchronous, ttl, config)
        self.traits = self.traits._replace(notes=notes)
        if not ttl and not self.dynamic.keys().isdisjoint(TIMEOUTS):
            self.search_timeouts = {}

    def adapt(self, plan: Plan) -> None:
        """On Kubernetes, the database is somebody else's, and has no etcd."""
        self._plan = plan
        if plan.cluster == KUBERNETES:
            self._on_kubernetes, self._table = True, f"stormcellar_{token_hex(4)}"

    def read_container(self, environment: Mapping[str, str], command: Sequence[str]) -> None:
        if self._on_kubernetes:
            self._superuser = environment.get("PATRONI_SUPERUSER_USERNAME", self._superuser)
            self.secret = self.secret or environment.get("PATRONI_SUPERUSER_PASSWORD", "")

    def _for_table(self, sql: str) -> str:
        return re.sub(r"\bkv\b", self._table, sql)

    def protect_data(self, nodes: Sequence[Node]) -> None:
        """Refuses a run that would harm the data of servers which were running before it."""
        from stormcellar.systems.urls.hazards.guard import Guard  # few runs need these
        from stormcellar.systems.urls.postgresql import PostgresqlConnection

        def connect(node: Node, timeout_s: float) -> PostgresqlConnection:
            return PostgresqlConnection(self._parameters(node), self._table, timeout_s)

        Guard(self._plan, connect).protect(nodes)

    def clean_up(self, nodes: Sequence[Node], prefix: str) -> None:
        """Drops the run's table from a cluster on Kubernetes."""
        if not self._on_kubernetes:
            return
        if not (primaries := self.primaries(nodes)):
            raise ConnectionError(f"there is no primary, so the table {self._table} is left")
        for node in nodes:
            if node.name in primaries:
                with self.connect(node) as connection:
                    connection.execute(f"DROP TABLE IF EXISTS {self._table}")

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        superuser = {"username": "postgres", "password": self.secret}
        logins = {"superuser": superuser, "replication": {**superuser, "username": "replicator"}}
        rules = [f"host {database} all all scram-sha-256" for database in ("all", "replication")]
        config = {
            "scope": "stormcellar",
            "name": node.name,
            "restapi": {
                "listen": node.bind(API),
                "connect_address": node.at(API),
                "authentication": {**superuser},
            },
            "etcd3": {"hosts": [each.at(ETCD) for each in nodes]},
            "bootstrap": {"dcs": self.dynamic, "initdb": [{"encoding": "UTF8"}, "data-checksums"]},
            "postgresql": {
                "listen": node.bind(self.port),
                "connect_address": node.address,
                "data_dir": f"{node.data}/postgresql",
                "pgpass": f"{node.home}/pgpass",
                "authentication": logins,
                "pg_hba": rules,
                "parameters": {"unix_socket_directories": node.home},
                "basebackup": {"checkpoint": "fast"},
            },
            "watchdog": {"mode": "off"},  # a real one would reset this machine
        }
        return {"patroni.yml": yaml.safe_dump(config, sort_keys=False)}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str | Sequence[str]]:
        peers = ",".join(f"{each.name}=http://{each.at(ETCD_PEER)}" for each in nodes)
        commands = {
            "etcd": f"etcd --name {node.name} --data-dir {node.data}/etcd --initial-cluster {peers} "
            f"--listen-client-urls http://{node.bind(ETCD)} --advertise-client-urls http://{node.at(ETCD)} "
            f"--listen-peer-urls http://{node.bind(ETCD_PEER)} "
            f"--initial-advertise-peer-urls http://{node.at(ETCD_PEER)}",
            "patroni": shlex.join(["patroni", f"{node.home}/patroni.yml"]),
        }
        return {name: ("sh", "-c", START.format(command=line)) for name, line in commands.items()}

    def once(self, nodes: Sequence[Node]) -> None:
        while not (primaries := self.primaries(nodes)):
            time.sleep(0.2)
        with self.connect(next(node for node in nodes if node.name in primaries)) as connection:
            connection.execute(self._for_table(TABLES))

    def healthy(self, node: Node) -> bool:
        """In synchronous mode, no failover is possible until the primary has chosen its standby."""
        mode = synchronous_mode(self.dynamic)
        if mode == QUORUM and int(self._status(node, "patroni")["patroni"]["version"].split(".")[0]) < 4:
            raise WrongSetting("synchronous_mode: quorum needs Patroni 4, and this release takes it for off")
        members = self._status(node, "cluster")["members"]
        roles = {member["role"] for member in members}
        if mode and len(members) > 1 and roles.isdisjoint(SYNCHRONOUS):
            return False
        with self.connect(node) as connection:
            is_streaming = connection.execute(IS_STREAMING).fetchone()[0]
        leaders = [member["name"] for member in members if member["role"] == "leader"]
        return bool(is_streaming or (leaders == [node.name] and self.primaries([node])))

    def primaries(self, nodes: Sequence[Node]) -> list[str]:
        names = []
        for node in nodes:
            with suppress(OSError, HTTPException):
                if self._status(node, "patroni").get("role") in ("master", "primary"):
                    names.append(node.name)
        return names

    def version(self, node: Node) -> str:
        with self.connect(node) as connection:
            postgresql = connection.info.parameter_status("server_version")
        patroni = self._status(node, "patroni")["patroni"]["version"]
        if self._on_kubernetes:
            return f"Patroni {patroni}; PostgreSQL {postgresql}"
        etcd = self._status(node, "version", ETCD)["etcdserver"]
        return f"Patroni {patroni}; PostgreSQL {postgresql}; etcd {etcd}"

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "its member of etcd would have to be replaced first"

    @fault(only_if_asked=True, needs_peers=True)
    def switch_over(self, node: Node) -> str:
        """The leader hands over to the standby that Patroni chooses, as after `patronictl switchover`. The
        response only comes once that standby leads, which may take longer than a fault may."""
        members = self._status(node, "cluster")["members"]
        leader = next((member["name"] for member in members if member["role"] == "leader"), None)
        if leader is None:
            raise Refused("it knows no leader")
        login = {"Authorization": f"Basic {b64encode(f'postgres:{self.secret}'.encode()).decode()}"}
        with closing(HTTPConnection(node.host, node.port_for(API), timeout=SWITCHOVER_S)) as connection:
            connection.request("POST", "/switchover", json.dumps({"leader": leader}), login)
            try:
                response = connection.getresponse()
            except TimeoutError:
                return f"{leader} was asked to hand over, and has not finished within {SWITCHOVER_S} s"
            text = response.read().decode(errors="replace")
        if HTTPStatus.BAD_REQUEST <= response.status < HTTPStatus.INTERNAL_SERVER_ERROR:
            raise Refused(text)
        return f"{leader} was asked to hand over: {text}"

    def connect(self, node: Node) -> Any:
        return psycopg.connect(autocommit=True, **self._parameters(node))

    def _parameters(self, node: Node) -> dict[str, Any]:
        login = {"user": self._superuser, "dbname": "postgres", "password": self.secret}
        return {**address_of(node), **login, "connect_timeout": CONNECT_S}

    def _status(self, node: Node, path: str, port: int = API) -> Any:
        timeout_s = RELAYED_STATUS_S if self._on_kubernetes else STATUS_S
        with closing(HTTPConnection(node.host, node.port_for(port), timeout=timeout_s)) as connection:
            connection.request("GET", f"/{path}")
            return json.load(connection.getresponse())

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return patroni_shell.request(TABLES, method, arguments, node, nodes)
