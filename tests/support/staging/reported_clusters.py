"""Clusters that are set up as in the public reports of `benchmarks/blind_trial/failover_draw.tsv`.

They have the vendors' timeouts, and Debian's releases instead of the reporters'. repmgr and PgBouncer come
from the packages `postgresql-15-repmgr` and `pgbouncer`, which CI lacks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from tests.support.staging.clusters import (
    PASSWORD,
    PROXY_PORT,
    await_output,
    install_etcd,
    install_patroni,
    postgres_programs,
)
from tests.support.staging.lab import DATABASE_HOSTS, Staging, StagingHost
from tests.support.staging.secured_clusters import install_repmgr

HAPROXY_DEFAULTS = (
    "defaults\n  mode tcp\n  timeout client 30m\n  timeout connect 4s\n  timeout server 30m\n"
    f"  timeout check 5s\nlisten primary\n  bind *:{PROXY_PORT}\n"
)


class Report(NamedTuple):
    """`units` is the value of the drill's `--units`."""

    install: Callable[[Staging], str]
    hosts: Sequence[str]
    units: str


def install_patient_proxy(lab: Staging) -> str:
    """HAProxy sends new sessions to the primary, but does not close those of a server that has failed."""
    url = install_patroni(lab, is_quick=False)
    servers = [f"  server {host.name} {host.address}:5432 check port 8008\n" for host in lab.databases]
    _replace_proxy(lab, "  option httpchk GET /primary\n" + "".join(servers))
    _await_writes(lab, url)
    return url


def install_poolers(lab: Staging) -> str:
    """HAProxy only checks the PgBouncer in front of each server. It prefers that of the first primary,
    because we have no servers that all take writes."""
    url = install_patroni(lab, is_quick=False)
    servers = []
    for host in lab.databases:
        host.write("/etc/pgbouncer/users.txt", f'"postgres" "{PASSWORD}"\n')
        host.write(
            "/etc/pgbouncer/pgbouncer.ini",
            f"[databases]\n* = host={host.address} port=5432\n[pgbouncer]\nlisten_addr = *\n"
            "listen_port = 6432\nauth_type = md5\nauth_file = /etc/pgbouncer/users.txt\n",
        )
        host.run("systemctl start pgbouncer")
        backup = "" if _leads(host) else "backup"
        servers.append(f"  server {host.name} {host.address}:6432 check {backup}\n")
    _replace_proxy(lab, "  option pgsql-check user postgres\n" + "".join(servers))
    _await_writes(lab, url)
    return url


def install_witnessed_repmgr(lab: Staging) -> str:
    """The witness `w1` has a server of its own, which only holds repmgr's tables."""
    url, witness = install_repmgr(lab), lab.hosts["w1"]
    programs, data = postgres_programs(), "/var/lib/postgresql/staging"
    as_postgres = "setpriv --reuid postgres --regid postgres --init-groups"
    config = (lab.databases[0].root / "etc/repmgr.conf").read_text()
    witness.write("/etc/repmgr.conf", config.replace("node_id=1", "node_id=9").replace("db1", "w1"))
    witness.run(
        "install -d -o postgres /var/lib/postgresql /run/postgresql\n"
        f"{as_postgres} {programs}/initdb --no-sync -E UTF8 {data}"
    )
    witness.write(f"{data}/postgresql.conf", "listen_addresses='*'\nshared_preload_libraries=repmgr\n")
    witness.write(f"{data}/pg_hba.conf", "local all all trust\nhost repmgr repmgr all trust\n")
    units = lab.databases[0].root / "etc/systemd/system"
    witness.add_unit("witness", (units / "postgres.service").read_text())
    witness.run(
        f"{programs}/psql -U postgres -c 'CREATE USER repmgr SUPERUSER' -c 'CREATE DATABASE repmgr'\n"
        f"{as_postgres} {programs}/repmgr -f /etc/repmgr.conf witness register -h db1 -U repmgr -d repmgr"
    )
    witness.add_unit("repmgrd", (units / "repmgrd.service").read_text())
    with lab.hosts_file.open("a") as hosts:
        hosts.write(lab.hosts_line(witness))
    return url


def _leads(host: StagingHost) -> bool:
    return host.run("curl -so /dev/null -w '%{http_code}' http://$(hostname):8008/primary") == "200"


def _replace_proxy(lab: Staging, servers: str) -> None:
    lab.hosts["lb"].write("/etc/haproxy/haproxy.cfg", HAPROXY_DEFAULTS + servers)
    lab.hosts["lb"].run("systemctl restart haproxy")


def _await_writes(lab: Staging, url: str) -> None:
    """HAProxy takes every server for healthy until its first check, so one response would not be enough."""
    query = f"{postgres_programs()}/psql '{url}' -Atc 'SELECT pg_is_in_recovery()'"
    await_output([lab.hosts["lb"]], f"for _ in 1 2 3; do {query}; done | xargs", "f f f")


WITH_PROXY = (*DATABASE_HOSTS, "lb")
REPORTS = {
    "etcd-14653": Report(install_etcd, DATABASE_HOSTS, "etcd"),
    "patroni-3121": Report(
        partial(install_patroni, is_quick=False, settings={"primary_start_timeout": 0}),
        DATABASE_HOSTS,
        "patroni,etcd",
    ),
    "patroni-421": Report(install_patient_proxy, WITH_PROXY, "patroni,etcd"),
    "pgbouncer-93": Report(install_poolers, WITH_PROXY, "patroni,etcd,pgbouncer"),
    "repmgr-668": Report(install_repmgr, ("db1", "db2"), "postgres,repmgrd"),
    "repmgr-821": Report(
        install_witnessed_repmgr, ("db1", "db2", "w1"), "postgres,repmgrd,w1=witness+repmgrd"
    ),
}
