"""Real servers show their hazards to a login without special rights, and have none by default."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import closing, contextmanager, suppress
from importlib import import_module
from pathlib import Path
from uuid import uuid4

import psycopg
import pymysql
import pytest
import redis

from stormcellar import MySQL, Postgres
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.systems import Node, Refused, WrongSetting
from stormcellar.systems.etcd import Etcd
from stormcellar.systems.mongodb import MongoDB
from stormcellar.systems.patroni import Patroni
from stormcellar.systems.postgresql import Postgresql
from stormcellar.systems.redis import Redis
from stormcellar.systems.urls.hazards.hazard import Disruption
from stormcellar.systems.urls.url import admitting, parse_url
from tests.support.command import eventually
from tests.support.nodes import free_ports
from tests.support.servers import ChosenMySQL, running
from tests.support.staging.applications import OF_MYSQL

pytestmark = [pytest.mark.real, pytest.mark.slow]
WRITE, FAILOVER, RESTART, CRASH, LOST_MAJORITY = Disruption


def described(text):
    with admitting(url := parse_url(text)):
        module, _, name = url.system.partition(":")
        database = getattr(import_module(module), name)(str(url), "stormcellar_01")
    database.adapt(Plan(faults=("kill",)))
    return database


def causes_at(node, url):
    """Those of each hazard, as if the server had standbys."""
    with closing(described(url).connect_directly(node, 60)) as connection:
        return [hazard.causes for hazard in connection.hazards(100_000)]


def refusal_of(bundled, node, password=""):
    """What a bundled description says about killing this server, if it runs in a container."""
    bundled.adapt(Plan(faults=("kill",)))
    bundled.secret = password
    bundled.read_container({}, [])
    try:
        bundled.protect_data([node])
    except WrongSetting as error:
        return str(error)
    return ""


@contextmanager
def serving(port, url, *command):
    node = Node("db", "127.0.0.1", port)

    def serves():
        with suppress(Exception), closing(described(url).connect_directly(node, 1)) as connection:
            return bool(connection.status())
        return False

    with subprocess.Popen(
        [*map(str, command)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as process:
        try:
            eventually(serves)
            yield node
        finally:
            process.kill()


# A change, the causes of its hazard, and how to undo it.
OF_POSTGRESQL = [
    ("CREATE PUBLICATION p FOR ALL TABLES", {WRITE}, "DROP PUBLICATION p"),
    ("CREATE PUBLICATION p FOR TABLES IN SCHEMA public", {WRITE}, "DROP PUBLICATION p"),
    ("CREATE PUBLICATION p FOR TABLES IN SCHEMA other", None, "DROP PUBLICATION p"),
    ("CREATE PUBLICATION p FOR TABLE orders", None, "DROP PUBLICATION p"),
    (
        "SELECT pg_create_logical_replication_slot('s', 'test_decoding')",
        {WRITE},
        "SELECT pg_drop_replication_slot('s')",
    ),
    ("CREATE EVENT TRIGGER t ON ddl_command_end EXECUTE FUNCTION publish()", {WRITE}, "DROP EVENT TRIGGER t"),
    ("CREATE EVENT TRIGGER t ON table_rewrite EXECUTE FUNCTION publish()", None, "DROP EVENT TRIGGER t"),
    ("CREATE UNLOGGED TABLE other.t AS SELECT 1", {CRASH, FAILOVER}, "DROP TABLE other.t"),
    ("CREATE UNLOGGED TABLE t (id serial)", None, "DROP TABLE t"),
    ("CREATE UNLOGGED SEQUENCE s", {CRASH, FAILOVER}, "DROP SEQUENCE s"),
    (
        "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC",
        {CRASH, FAILOVER},
        "GRANT CONNECT ON DATABASE postgres TO PUBLIC",
    ),
]


@pytest.mark.needs("postgres")
def test_hazards_of_postgresql():
    url = "postgresql://plain:plain@db/shop"
    settings = {"wal_level": "logical", "max_wal_senders": 1, "fsync": "on", "full_page_writes": "on"}
    with running(Postgres(database="shop", user="boss", password="boss", superuser=True, **settings)) as node:
        place = f"postgresql://boss:boss@{node.address}"
        with psycopg.connect(f"{place}/shop", autocommit=True) as shop:
            shop.execute(
                "CREATE USER plain PASSWORD 'plain'; CREATE SCHEMA other; CREATE TABLE orders (id int);"
                "CREATE FUNCTION publish() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'"
            )
            assert causes_at(node, url) == []
            for change, causes, undo in OF_POSTGRESQL:
                shop.execute(change)
                assert causes_at(node, url) == ([causes] if causes else []), change
                shop.execute(undo)
        with psycopg.connect(f"{place}/postgres", autocommit=True) as other:
            other.execute("CREATE UNLOGGED TABLE t AS SELECT 1")
        assert causes_at(node, url) == [{CRASH, FAILOVER}]


@pytest.mark.needs("postgres", "linux")
def test_files_of_closed_database():
    database = described("postgresql://plain:plain@db/shop")
    settings = {"fsync": "on", "full_page_writes": "on"}
    with running(Postgres(database="shop", user="boss", password="boss", superuser=True, **settings)) as node:

        def hazards_with_files_of(pid):
            words = ["sh", "-c", database.file_survey, "sh", str(pid)]
            database.note_files(
                {node.name: subprocess.run(words, capture_output=True, text=True, check=True).stdout}
            )
            return database.guard.find_hazards([node])

        with psycopg.connect(f"postgresql://boss:boss@{node.address}/postgres", autocommit=True) as closed:
            closed.execute(
                "CREATE USER plain PASSWORD 'plain'; REVOKE CONNECT ON DATABASE postgres FROM PUBLIC"
            )
            (pid,) = closed.execute("SELECT split_part(pg_read_file('postmaster.pid'), E'\\n', 1)").fetchone()
            (unknown,) = hazards_with_files_of(os.getpid())
            assert "permission denied" in unknown.problem
            assert "pg_hba.conf" in unknown.remedy
            closed.execute("CREATE UNLOGGED TABLE t (id int)")
            assert hazards_with_files_of(pid) == []
            closed.execute("INSERT INTO t VALUES (1)")
            assert [hazard.causes for hazard in hazards_with_files_of(pid)] == [{CRASH}]


@pytest.mark.needs("postgres")
def test_postgresql_without_fsync():
    login = {"database": "postgres", "user": "postgres", "password": "boss", "superuser": True}
    with running(Postgres(**login, fsync="off", full_page_writes="on")) as node:
        assert causes_at(node, "postgresql://postgres:boss@db/postgres") == [{CRASH}]
        for bundled in (Postgresql(), Patroni()):
            assert "fsync is off" in refusal_of(bundled, node, "boss")


@pytest.mark.needs("mariadbd")
def test_hazards_of_mysql():
    url = "mysql://plain:plain@db/app"
    with running(ChosenMySQL(password="boss")) as node:
        login = {"user": "root", "password": "boss", "database": "app"}
        with pymysql.connect(host=node.host, port=node.port, autocommit=True, **login) as connection:
            execute, is_mariadb = connection.cursor().execute, "MariaDB" in connection.get_server_info()
            execute("CREATE USER plain IDENTIFIED BY 'plain'")
            execute("GRANT ALL ON app.* TO plain")
            execute("CREATE TABLE orders (id int) ENGINE=InnoDB")
            if not is_mariadb:
                assert causes_at(node, url) == [{FAILOVER}]
                execute("GRANT REPLICATION CLIENT ON *.* TO plain")
            assert causes_at(node, url) == []
            for engine, expected in (("MEMORY", [{RESTART}]), ("MyISAM", [{CRASH}]), ("InnoDB", [])):
                execute(f"ALTER TABLE orders ENGINE={engine}")
                assert causes_at(node, url) == expected
            if is_mariadb:
                execute("SET GLOBAL replicate_ignore_table = 'app.orders'")
            else:
                execute("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'")
                execute("CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.orders)")
            assert causes_at(node, url) == [{FAILOVER}]


@pytest.mark.needs("mariadbd")
@pytest.mark.parametrize(("settings", "expected"), [({}, []), ({"binlog_ignore_db": "old"}, [{FAILOVER}])])
def test_filter_of_binary_log(settings, expected):
    with running(ChosenMySQL(password="boss", log_bin="bin", server_id=1, **settings)) as node:
        with pymysql.connect(host=node.host, port=node.port, user="root", password="boss") as boss:
            boss.cursor().execute("CREATE USER plain IDENTIFIED BY 'plain'")
            boss.cursor().execute("GRANT ALL ON app.* TO plain")
            if expected:
                assert causes_at(node, "mysql://plain:plain@db/app") == expected
            boss.cursor().execute("GRANT REPLICATION CLIENT ON *.* TO plain")
        assert causes_at(node, "mysql://plain:plain@db/app") == expected


@pytest.mark.optional
@pytest.mark.needs(OF_MYSQL)
def test_member_outside_group_gets_no_write():
    url, program = "mysql://root:boss@db/app", Path(shutil.which(OF_MYSQL)).with_name("mysqld")
    group = {
        "loose_group_replication_group_name": str(uuid4()),
        "loose_group_replication_start_on_boot": False,
    }
    with running(MySQL(program=program, password="boss", **group)) as node:
        with pymysql.connect(host=node.host, port=node.port, user="root", password="boss") as boss:
            boss.cursor().execute("CREATE TABLE app.stormcellar_01 (name text, element int)")
            boss.cursor().execute("INSTALL PLUGIN group_replication SONAME 'group_replication.so'")
        assert causes_at(node, url) == [{LOST_MAJORITY}]
        with closing(described(url).connect_directly(node, 60)) as connection:
            with pytest.raises(Refused, match="ONLINE"):
                connection.add("set", 1)
            with pytest.raises(pymysql.MySQLError, match="ONLINE"):
                connection.drop(())


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize(
    ("options", "command", "expected"),
    [
        ((), "PING", [{CRASH}]),
        (("--save", ""), "PING", [{RESTART}]),
        (("--appendonly", "yes"), "PING", []),
        ((), "CONFIG SET appendonly yes", [{RESTART}]),
        (("--appendonly", "yes"), "CONFIG SET appendonly no", [{RESTART}]),
        (("--appendonly", "yes"), "CONFIG RESETSTAT", [{RESTART}]),
    ],
)
def test_persistence_of_redis(tmp_path, options, command, expected):
    (port,), url = free_ports(1), "redis://db"
    server = ("redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", tmp_path, *options)
    with serving(port, url, *server) as node, redis.Redis(port=port) as client:
        client.execute_command(*command.split())
        assert causes_at(node, url) == []
        client.set("theirs", 1)
        assert causes_at(node, url) == expected
        assert ("appendonly" in refusal_of(Redis(), node)) == bool(expected)

        client.execute_command("ACL SETUSER plain on >plain ~* +@all -@dangerous +info")
        assert causes_at(node, "redis://plain:plain@db") == ([{RESTART}] if expected else [])


@pytest.mark.needs("redis-server")
def test_memory_of_redis(tmp_path):
    (port,), url = free_ports(1), "redis://db"
    server = ("redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", tmp_path)
    with serving(port, url, *server) as node, redis.Redis(port=port) as client:
        for maxmemory, expected in (("5mb", [{WRITE}]), ("100mb", [])):
            client.config_set("maxmemory", maxmemory)
            assert causes_at(node, url) == expected


@pytest.mark.needs("etcd")
@pytest.mark.parametrize(("quota_bytes", "expected"), [(0, []), (16 << 20, [{WRITE}])])
def test_quota_of_etcd(tmp_path, quota_bytes, expected):
    port, peer_port = free_ports(2)
    clients, peers = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{peer_port}"
    command = [
        *("etcd", f"--data-dir={tmp_path}/data", f"--quota-backend-bytes={quota_bytes}"),
        *(f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}"),
        *(f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}"),
        f"--initial-cluster=default={peers}",
    ]
    with serving(port, "etcd://db", *command) as node:
        assert causes_at(node, "etcd://db") == expected
        assert ("exceed the quota" in refusal_of(Etcd(), node)) == bool(expected)


@pytest.mark.optional
@pytest.mark.needs("mongod")
def test_mongodb_has_no_hazard(tmp_path):
    (port,) = free_ports(1)
    with serving(
        port, "mongodb://db/shop", "mongod", "--nounixsocket", "--port", port, "--dbpath", tmp_path
    ) as node:
        assert causes_at(node, "mongodb://db/shop") == []
        assert refusal_of(MongoDB(), node) == ""
