"""Clusters that have an application's data and a consumer of its changes, which a drill must not harm.

Each consumer runs on the host `reports`, which no drill knows, and reconnects by itself, as a real one would.
The servers have short timeouts, and otherwise their vendors' settings.
"""

from __future__ import annotations

import json
import shutil
import sysconfig
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from tests.support.command import eventually
from tests.support.staging.clusters import (
    PASSWORD,
    await_output,
    install_etcd,
    install_patroni,
    install_sentinel,
    postgres_programs,
)
from tests.support.staging.lab import DATABASE_HOSTS, Staging, StagingHost

HOSTS = (*DATABASE_HOSTS, "reports")
OF_MYSQL = "ibd2sdi"
"""A program that MariaDB lacks. Both servers have a `mysqld`."""
AS_POSTGRES = "setpriv --reuid postgres --regid postgres --clear-groups"
MONGODB_PROGRAM = """
import sys, time, pymongo
task, *arguments = sys.argv[1:]
hosts = ["db1", "db2", "db3"]
orders = pymongo.MongoClient(hosts, replicaSet="rs", serverSelectionTimeoutMS=90_000, w=3).shop.orders
if task == "initiate":
    for host in hosts:
        pymongo.MongoClient(host, directConnection=True, serverSelectionTimeoutMS=90_000).server_info()
    members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
    config = {"_id": "rs", "members": members, "settings": {"electionTimeoutMillis": 4000}}
    pymongo.MongoClient(hosts[0], directConnection=True).admin.command("replSetInitiate", config)
    orders.database.create_collection("orders")
elif task == "add":
    orders.insert_many([{"_id": int(number)} for number in arguments])
elif task == "read":
    shop = pymongo.MongoClient(arguments[0], directConnection=True).shop
    print(*[order["_id"] for name in shop.list_collection_names() for order in shop[name].find()])
else:
    position = {"start_at_operation_time": orders.database.command("ping")["operationTime"]}
    print(flush=True)
    while True:
        try:
            for change in orders.database.watch([{"$match": {"ns.coll": "orders"}}], **position):
                position = {"resume_after": change["_id"]}
                print(change["documentKey"]["_id"], flush=True)
        except pymongo.errors.PyMongoError:
            time.sleep(1)
"""


class Application(NamedTuple):
    """`add` stores orders with these numbers. `stored` returns the numbers on a host, and `consumed` those
    that the consumer has got, both as words. Any other key or table is a further word."""

    url: str
    units: str
    add: Callable[[range], object]
    stored: Callable[[StagingHost], str]
    consumed: Callable[[], str]


def further_programs() -> dict[str, Path]:
    """The `opt` of a lab: our Python libraries, and the servers that conda has installed."""
    folders = {"libraries": Path(sysconfig.get_path("purelib"))}
    for name, own_program in (("mysqld", OF_MYSQL), ("mongod", "mongod")):
        if program := shutil.which(own_program):
            folders[name] = Path(program).resolve().parents[1]
    return folders


def install_postgres(host: StagingHost, primary: StagingHost | None = None) -> None:
    """The unit `pg`, without any manager."""
    programs = postgres_programs()
    host.run("install -d -o postgres -m 700 /var/lib/pg; install -d -o postgres /run/postgresql")
    if primary:
        host.run(f"{AS_POSTGRES} {programs}/pg_basebackup -R -c fast -N -D /var/lib/pg -h {primary.name}")
    else:
        host.run(
            f"{AS_POSTGRES} {programs}/initdb -N -E UTF8 -D /var/lib/pg; cd /var/lib/pg\n"
            "echo 'host all,replication all 10.88.0.0/24 trust' >>pg_hba.conf\n"
            "printf '%s\\n' \"listen_addresses='*'\" wal_level=logical >>postgresql.conf"
        )
    server = f"ExecStart={programs}/postgres -D /var/lib/pg\nKillMode=mixed\nKillSignal=SIGINT"
    host.add_unit("pg", f"[Service]\nType=notify\nUser=postgres\n{server}\nRestart=always\n")


def psql(host: StagingHost, *statements: str, url: str = "user=postgres") -> str:
    host.write("/etc/statements.sql", "".join([f"{statement};\n" for statement in statements]))
    return host.run(f"{postgres_programs()}/psql '{url}' -qAt -v ON_ERROR_STOP=1 -f /etc/statements.sql")


def on_postgresql(lab: Staging) -> Application:
    """Patroni, which copies the slot of a logical subscriber to its standbys. It uses etcd's older API. With
    the newer one, a thawed leader of Patroni 3.0 may take the lock back, and leave a standby diverged."""
    slot = {"type": "logical", "database": "postgres", "plugin": "pgoutput"}
    server = {"use_pg_rewind": True, "parameters": {"wal_level": "logical"}}
    url, reports = (
        install_patroni(lab, settings={"postgresql": server}, etcd_api="etcd"),
        lab.hosts["reports"],
    )
    install_postgres(reports)
    table = "CREATE TABLE orders (id int PRIMARY KEY)"
    psql(reports, table, "CREATE PUBLICATION shop FOR TABLE orders", url=url)
    change = json.dumps({"slots": {"shop": slot}})
    reports.run(f"curl -sf -XPATCH -d '{change}' http://db1:8008/config")
    has_slot = "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'shop'"
    await_output(lab.databases, f'{postgres_programs()}/psql -U postgres -Atc "{has_slot}"', "1")
    psql(
        reports,
        table,
        f"CREATE SUBSCRIPTION shop CONNECTION '{url}' PUBLICATION shop WITH (create_slot = off)",
    )
    orders, others = (
        "SELECT id FROM orders",
        "SELECT relname FROM pg_stat_user_tables WHERE relname <> 'orders'",
    )
    return Application(
        url,
        "patroni,etcd",
        lambda ids: psql(reports, f"INSERT INTO orders SELECT generate_series({ids[0]}, {ids[-1]})", url=url),
        lambda host: psql(host, orders, others),
        lambda: psql(reports, orders),
    )


def on_redis(lab: Staging) -> Application:
    """Without an append-only file, Redis would not be killed. The consumer follows a stream."""
    url, reports = install_sentinel(lab, settings="appendonly yes\n"), lab.hosts["reports"]
    primary = "$(redis-cli -h db1 -p 26379 sentinel get-master-addr-by-name shop | head -1)"
    client = f"redis-cli --no-auth-warning -a {PASSWORD}"
    reports.write(
        "/etc/worker",
        f"while sleep 0.5; do\n  last=$(tail -1 /srv/orders)\n"
        f'  timeout 5 {client} -h "{primary}" xrange orders "(${{last:-0}}-1" + >/srv/new &&\n'
        "  sed -n 's/-1$//p' /srv/new >>/srv/orders\ndone\n",
    )
    reports.run("touch /srv/orders")
    reports.add_unit("worker", "[Service]\nExecStart=/bin/sh /etc/worker\n")
    orders = f"{client} xrange orders - + | sed -n 's/-1$//p'; {client} keys '*' | sed /^orders$/d"
    return Application(
        url,
        "redis-server,redis-sentinel",
        lambda ids: reports.run(
            f"seq {ids[0]} {ids[-1]} | sed 's/.*/XADD orders &-1 a b/' | {client} -h {primary}"
        ),
        lambda host: host.run(orders),
        lambda: reports.run("cat /srv/orders"),
    )


def on_etcd(lab: Staging) -> Application:
    """The consumer is a watch, which exits when its member loses the leader, and then replays the history."""
    url, reports = install_etcd(lab), lab.hosts["reports"]
    client = "etcdctl --endpoints db1:2379,db2:2379,db3:2379"
    watch = f"ExecStart=/usr/bin/{client} watch --rev 1 --prefix order/\nStandardOutput=append:/srv/orders"
    reports.add_unit("watch", f"[Service]\n{watch}\nRestart=always\nRestartSec=2\n")
    return Application(
        url,
        "etcd",
        lambda ids: reports.run(f"for id in $(seq {ids[0]} {ids[-1]}); do {client} put order/$id x; done"),
        lambda host: host.run("etcdctl get --consistency s --prefix --keys-only '' | sed 's|^order/||'"),
        lambda: reports.run("sed -n 's|^order/||p' /srv/orders"),
    )


def mysql(host: StagingHost, statements: str, login: str = "-uroot -S /tmp/mysql.sock") -> str:
    host.write("/etc/statements.sql", statements)
    return host.run(f"/opt/mysqld/bin/mysql {login} -N </etc/statements.sql")


def on_mysql(lab: Staging) -> Application:
    """Group Replication, with an asynchronous replica that tries each member in turn."""
    first, reports = lab.databases[0], lab.hosts["reports"]
    for number, host in enumerate(lab.hosts.values(), 1):
        settings = [
            *("[mysqld]", "user=root", "datadir=/var/lib/mysql", "socket=/tmp/mysql.sock", "mysqlx=OFF"),
            *(f"server_id={number}", "gtid_mode=ON", "enforce_gtid_consistency=ON", "skip_name_resolve"),
            *("innodb_redo_log_capacity=8M", f"report_host={host.address}"),
        ]
        if host is not reports:
            settings += [
                "plugin_load_add=group_replication.so",
                "loose_group_replication_group_name=aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa",
                "loose_group_replication_start_on_boot=OFF",
                "loose_group_replication_recovery_get_public_key=ON",
                f"loose_group_replication_local_address={host.address}:33061",
                "loose_group_replication_group_seeds=db1:33061,db2:33061,db3:33061",
            ]
        host.write("/etc/my.cnf", "\n".join([*settings, ""]))
        server = "/opt/mysqld/bin/mysqld --defaults-file=/etc/my.cnf"
        host.run(f"{server} --initialize-insecure")
        host.add_unit("mysqld", f"[Service]\nExecStart={server}\nRestart=always\n")
    await_output([*lab.hosts.values()], "/opt/mysqld/bin/mysql -uroot -S /tmp/mysql.sock -Ne 'SELECT 1'", "1")
    login = f"SOURCE_USER = 'copier', SOURCE_PASSWORD = '{PASSWORD}'"
    for host in lab.databases:
        mysql(
            host,
            f"SET sql_log_bin = 0; CREATE USER copier IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON *.* TO copier;"
            f"CHANGE REPLICATION SOURCE TO {login} FOR CHANNEL 'group_replication_recovery';"
            f"SET GLOBAL group_replication_bootstrap_group = {int(host is first)}; START GROUP_REPLICATION;"
            "SET GLOBAL group_replication_bootstrap_group = 0;"
            "SET PERSIST group_replication_start_on_boot = 1",
        )
    online = "SELECT count(*) FROM performance_schema.replication_group_members WHERE member_state = 'ONLINE'"
    eventually(lambda: mysql(first, online) == "3", every_s=0.5)
    mysql(
        first,
        "CREATE DATABASE shop; CREATE TABLE shop.orders (id int PRIMARY KEY);"
        f"CREATE USER app IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON shop.* TO app",
    )
    sources = [
        f"SELECT asynchronous_connection_failover_add_source('', '{host.address}', 3306);"
        for host in lab.databases
    ]
    mysql(
        reports,
        f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{first.address}', {login}, GET_SOURCE_PUBLIC_KEY = 1, "
        "SOURCE_AUTO_POSITION = 1, SOURCE_CONNECTION_AUTO_FAILOVER = 1, SOURCE_RETRY_COUNT = 2, "
        f"SOURCE_CONNECT_RETRY = 2; {''.join(sources)} START REPLICA",
    )

    def add(ids: range) -> None:
        (primary,) = [host for host in lab.databases if mysql(host, "SELECT @@read_only") == "0"]
        mysql(primary, f"INSERT INTO shop.orders VALUES {', '.join([f'({each})' for each in ids])}")

    def stored(host: StagingHost) -> str:
        tables = mysql(host, "SELECT table_name FROM information_schema.tables WHERE table_schema = 'shop'")
        return tables and f"{tables.replace('orders', '')} {mysql(host, 'SELECT id FROM shop.orders')}"

    return Application(
        f"mysql://app:{PASSWORD}@db1,db2,db3/shop", "mysqld", add, stored, lambda: stored(reports)
    )


def on_mongodb(lab: Staging) -> Application:
    """The consumer follows a change stream of the whole database."""
    server = (
        "/opt/mongod/bin/mongod --dbpath /var/lib/mongodb --bind_ip_all --replSet rs --quiet "
        "--wiredTigerCacheSizeGB 0.25"
    )
    for host in lab.databases:
        host.run("install -d /var/lib/mongodb")
        host.add_unit("mongod", f"[Service]\nExecStart={server}\nRestart=always\n")

    reports = lab.hosts["reports"]
    reports.write("/etc/orders.py", MONGODB_PROGRAM)
    program = "/usr/bin/env PYTHONPATH=/opt/libraries python3 /etc/orders.py"
    reports.run(f"{program} initiate")
    reports.add_unit("watch", f"[Service]\nExecStart={program} watch\nStandardOutput=file:/srv/orders\n")
    await_output([reports], "wc -l </srv/orders", "1")
    return Application(
        "mongodb://db1,db2,db3/shop?replicaSet=rs",
        "mongod",
        lambda ids: reports.run(f"{program} add $(seq {ids[0]} {ids[-1]})"),
        lambda host: reports.run(f"{program} read {host.name}"),
        lambda: reports.run("cat /srv/orders"),
    )
