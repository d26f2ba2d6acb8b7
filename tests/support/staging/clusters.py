"""Installs replicated servers on the `databases` of a lab, with Debian's own units.

Each function waits until its cluster is whole, and returns the URL that an application would have. With
`is_quick`, a failover takes as few seconds as the server allows, and otherwise it has the vendor's timeouts.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.support.command import eventually
from tests.support.staging.lab import Staging, StagingHost

PASSWORD = "staging-s3cret"
PROXY_PORT = 5000


def install_etcd(lab: Staging, tls: Mapping[str, str] | None = None) -> str:
    """The unit `etcd`, which systemd restarts after a crash. `tls` has the settings for its certificate."""
    scheme = "https" if tls else "http"
    members = ",".join([f"{host.name}=http://{host.address}:2380" for host in lab.databases])
    for host in lab.databases:
        settings = {
            "LISTEN_PEER_URLS": f"http://{host.address}:2380",
            "INITIAL_ADVERTISE_PEER_URLS": f"http://{host.address}:2380",
            "LISTEN_CLIENT_URLS": f"{scheme}://{host.address}:2379,{scheme}://127.0.0.1:2379",
            "ADVERTISE_CLIENT_URLS": f"{scheme}://{host.address}:2379",
            "INITIAL_CLUSTER": members,
            "ENABLE_V2": "true",
            **(tls or {}),
        }
        host.write("/etc/default/etcd", "".join([f"ETCD_{name}={text}\n" for name, text in settings.items()]))
        host.run("install -d -o etcd /var/lib/etcd; systemctl start --no-block etcd")
    await_output(lab.databases, "systemctl is-active etcd", "active")
    return "etcd://" + ",".join([f"{host.address}:2379" for host in lab.databases])


def install_sentinel(lab: Staging, is_quick: bool = True, settings: str = "") -> str:
    """The units `redis-server` and `redis-sentinel`. As shipped, Redis has no append-only file, and systemd
    restarts it at once, so a crash of the primary loses writes."""
    first = lab.databases[0]
    for host in lab.databases:
        server = f"dir /var/lib/redis\nrequirepass {PASSWORD}\nmasterauth {PASSWORD}\n{settings}"
        sentinel = f"protected-mode no\nsentinel monitor shop {first.address} 6379 2\n"
        sentinel += f"sentinel auth-pass shop {PASSWORD}\n"
        if host is not first:
            server += f"replicaof {first.address} 6379\n"
        if is_quick:
            server += "repl-diskless-sync-delay 0\n"
            sentinel += "sentinel down-after-milliseconds shop 2000\nsentinel failover-timeout shop 5000\n"
        host.write("/etc/redis/redis.conf", server)
        host.write("/etc/redis/sentinel.conf", sentinel)
        host.run(
            "install -d -o redis /var/lib/redis; chown -R redis /etc/redis; systemctl start redis-server"
        )
    replicas = f"REDISCLI_AUTH={PASSWORD} redis-cli info replication | grep -c state=online"
    others = len(lab.databases) - 1
    await_output([first], replicas, str(others))
    for host in lab.databases:
        host.run("systemctl start redis-sentinel")
    known = "redis-cli -p 26379 info sentinel | grep -o 'slaves=.*[0-9]'"
    await_output(lab.databases, known, f"slaves={others},sentinels={others + 1}")
    sentinels = ",".join([f"{host.address}:26379" for host in lab.databases])
    return f"redis+sentinel://:{PASSWORD}@{sentinels}/shop"


def install_patroni(
    lab: Staging,
    is_quick: bool = True,
    is_synchronous: bool = False,
    settings: Mapping[str, object] | None = None,
    etcd_api: str = "etcd3",
) -> str:
    """The units `patroni` and `etcd`, with further `settings` of Patroni's dynamic configuration. If the lab
    has a host `lb`, the URL leads through HAProxy there."""
    install_etcd(lab)
    dcs: dict[str, object] = {"synchronous_mode": is_synchronous, "postgresql": {"use_pg_rewind": True}}
    dcs |= settings or {}
    if is_quick:
        dcs |= {"ttl": 20, "loop_wait": 2, "retry_timeout": 3}
    for host in lab.databases:
        config = {
            "scope": "staging",
            "name": host.name,
            "restapi": {"listen": f"{host.address}:8008", "connect_address": f"{host.address}:8008"},
            etcd_api: {"hosts": [f"{other.address}:2379" for other in lab.databases]},
            "bootstrap": {"dcs": dcs, "initdb": ["data-checksums", "no-sync", {"encoding": "UTF8"}]},
            "postgresql": {
                "listen": f"{host.address}:5432",
                "connect_address": f"{host.address}:5432",
                "data_dir": "/var/lib/postgresql/staging",
                "bin_dir": str(postgres_programs()),
                "basebackup": [{"checkpoint": "fast"}],
                "pg_hba": [
                    "local all all trust",
                    "host all all 10.88.0.0/24 scram-sha-256",
                    "host replication all 10.88.0.0/24 scram-sha-256",
                ],
                "authentication": {
                    "superuser": {"username": "postgres", "password": PASSWORD},
                    "replication": {"username": "replicator", "password": PASSWORD},
                },
            },
        }
        host.write("/etc/patroni/config.yml", json.dumps(config))
        host.run("install -d -o postgres /var/lib/postgresql /run/postgresql; systemctl start patroni")
    await_output(lab.databases, "curl -so /dev/null -w '%{http_code}' http://$(hostname):8008/health", "200")
    senders = f"{postgres_programs()}/psql -U postgres -Atc 'SELECT count(*) FROM pg_stat_replication'"
    others = str(len(lab.databases) - 1)
    eventually(lambda: any(host.run(senders, check=False) == others for host in lab.databases), every_s=0.2)
    if "lb" in lab.hosts:
        proxy = install_proxy(lab, 5432, "option httpchk GET /primary", "port 8008", is_quick)
        await_output([lab.hosts["lb"]], "journalctl -u haproxy | grep -c ' 1 active and 0 backup'", "1")
        return f"postgresql://postgres:{PASSWORD}@{proxy}/postgres"
    servers = ",".join([host.address for host in lab.databases])
    return f"postgresql://postgres:{PASSWORD}@{servers}/postgres?target_session_attrs=read-write"


def install_proxy(lab: Staging, port: int, check: str, check_options: str = "", is_quick: bool = True) -> str:
    """HAProxy on the host `lb`, which leads to the servers that pass the `check`. Returns its address."""
    proxy = lab.hosts["lb"]
    servers = [
        f"  server {host.name} {host.address}:{port} check {check_options}\n" for host in lab.databases
    ]
    proxy.write(
        "/etc/haproxy/haproxy.cfg",
        "defaults\n  mode tcp\n  timeout client 30m\n  timeout connect 4s\n  timeout server 30m\n"
        f"  timeout check 5s\nlisten primary\n  bind *:{PROXY_PORT}\n  {check}\n"
        f"  default-server inter {'500ms' if is_quick else '3s'} fall 3 rise 2 "
        f"on-marked-down shutdown-sessions\n{''.join(servers)}",
    )
    proxy.run("install -d /var/lib/haproxy/dev; systemctl start haproxy")
    return f"{proxy.address}:{PROXY_PORT}"


def postgres_programs() -> Path:
    return max(Path("/usr/lib/postgresql").glob("*/bin"))


def await_output(hosts: Sequence[StagingHost], script: str, expected: str) -> None:
    eventually(lambda: all(host.run(script, check=False) == expected for host in hosts), every_s=0.2)
