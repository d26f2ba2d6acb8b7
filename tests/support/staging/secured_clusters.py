"""Clusters that demand TLS, and whose URL has a login without special privileges.

They have the vendors' timeouts, and most need programs that CI lacks, so they are mainly for drills by hand.
"""

from __future__ import annotations

import sys
from subprocess import run
from urllib.parse import quote

from tests.support.command import LIMIT_S
from tests.support.staging.certificates import AUTHORITY, BOTH, CERTIFICATE, KEY, install_certificates
from tests.support.staging.clusters import await_output, install_etcd, install_proxy, postgres_programs
from tests.support.staging.lab import Staging

ODD_PASSWORD = "p@ss/w0rd:#1"
LOGIN = f"app:{quote(ODD_PASSWORD, safe='')}"
CLUSTERCHECK = r"""read -r request
state=$(timeout 3 mariadb -Ne "SHOW STATUS LIKE 'wsrep_local_state_comment'" | cut -f2)
[ "$state" = Synced ] && status=200 || status=503
printf 'HTTP/1.0 %s\r\n\r\n' $status
"""
INITIATE = """
import sys, pymongo
password, authority, *hosts = sys.argv[1:]
tls = {"tls": True, "tlsCAFile": authority}
members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
first = pymongo.MongoClient(hosts[0], directConnection=True, **tls)
first.admin.command("replSetInitiate", {"_id": "rs", "members": members})
pymongo.MongoClient(hosts, **tls).shop.command("createUser", "app", pwd=password, roles=["readWrite"])
"""


def install_secured_etcd(lab: Staging) -> str:
    """The unit `etcd`. The login may only use the keys below `/shop/`."""
    authority = install_certificates(lab, "etcd")
    install_etcd(lab, {"CERT_FILE": CERTIFICATE, "KEY_FILE": KEY})
    lab.databases[0].run(
        f"export ETCDCTL_ENDPOINTS=https://db1:2379 ETCDCTL_CACERT={AUTHORITY}\n"
        f"etcdctl user add root:unused; etcdctl user add app --new-user-password '{ODD_PASSWORD}'\n"
        "etcdctl role add shop; etcdctl role grant-permission shop --prefix readwrite /shop/\n"
        "etcdctl user grant-role app shop; etcdctl auth enable"
    )
    return f"etcds://{LOGIN}@{_names(lab)}/shop?cacert={authority}"


def install_repmgr(lab: Staging) -> str:
    """The units `postgres` and `repmgrd`, from Debian's package `repmgr`. Nothing fences an old primary."""
    authority, first = install_certificates(lab, "postgres"), lab.databases[0]
    programs, data = postgres_programs(), "/var/lib/postgresql/staging"
    as_postgres = "setpriv --reuid postgres --regid postgres --init-groups"
    repmgr = f"{as_postgres} {programs}/repmgr -f /etc/repmgr.conf"
    for number, host in enumerate(lab.databases, 1):
        host.write(
            "/etc/repmgr.conf",
            f"node_id={number}\nnode_name='{host.name}'\ndata_directory='{data}'\npg_bindir='{programs}'\n"
            f"conninfo='host={host.name} user=repmgr dbname=repmgr connect_timeout=2'\nfailover=automatic\n"
            f"promote_command='{programs}/repmgr -f /etc/repmgr.conf standby promote'\n"
            f"follow_command='{programs}/repmgr -f /etc/repmgr.conf standby follow --upstream-node-id=%n'\n",
        )
        host.run("install -d -o postgres /var/lib/postgresql /run/postgresql")
        if host is first:
            host.run(f"{as_postgres} {programs}/initdb --no-sync -E UTF8 {data}")
            host.write(
                f"{data}/postgresql.conf",
                "listen_addresses='*'\nshared_preload_libraries=repmgr\nwal_keep_size=256\nssl=on\n"
                f"ssl_cert_file='{CERTIFICATE}'\nssl_key_file='{KEY}'\n",
            )
            rules = ["local all all trust", "host repmgr,replication repmgr all trust"]
            host.write(f"{data}/pg_hba.conf", "\n".join([*rules, "hostssl all app all scram-sha-256\n"]))
        else:
            host.run(f"{repmgr} -h {first.name} -U repmgr -d repmgr standby clone --fast-checkpoint")
        server = f"ExecStart={programs}/postgres -D {data}\nKillMode=mixed\nKillSignal=SIGINT"
        host.add_unit("postgres", f"[Service]\nType=notify\nUser=postgres\n{server}\nRestart=on-failure\n")
        if host is first:
            statements = [
                "CREATE USER repmgr SUPERUSER",
                "CREATE DATABASE repmgr",
                f"CREATE USER app PASSWORD '{ODD_PASSWORD}'",
                "CREATE DATABASE shop OWNER app",
            ]
            host.run("\n".join([f'{programs}/psql -U postgres -c "{each}"' for each in statements]))
        host.run(f"{repmgr} {'primary' if host is first else 'standby'} register")
    daemon = f"ExecStart={programs}/repmgrd -f /etc/repmgr.conf --daemonize=false --no-pid-file"
    for host in lab.databases:
        host.add_unit("repmgrd", f"[Service]\nUser=postgres\n{daemon}\nRestart=always\nRestartSec=2\n")
    options = f"target_session_attrs=read-write&sslmode=verify-full&sslrootcert={authority}"
    return f"postgresql://{LOGIN}@{_names(lab)}/shop?{options}"


def install_galera(lab: Staging) -> str:
    """The unit `mariadb`, from Debian's package `mariadb-server`. HAProxy on `lb` prefers one server."""
    authority, first = install_certificates(lab, "mysql"), lab.databases[0]
    for host in lab.databases:
        host.write(
            "/etc/mysql/my.cnf",
            "[mysqld]\nskip_name_resolve\nbinlog_format=ROW\ninnodb_log_file_size=16M\nwsrep_on=ON\n"
            f"wsrep_provider=/usr/lib/galera/libgalera_smm.so\nwsrep_cluster_address=gcomm://{_names(lab)}\n"
            f"wsrep_node_address={host.address}\nssl_cert={CERTIFICATE}\nssl_key={KEY}\n[sst]\nssl-mode=DISABLED\n",
        )
        host.write("/etc/mysql/debian-start", "#!/bin/sh\n")
        host.run("chmod +x /etc/mysql/debian-start; install -d -o mysql /var/lib/mysql")
    first.run(
        "mariadb-install-db --user=mysql --skip-test-db; galera_new_cluster\n"
        f"mariadb -e \"CREATE DATABASE shop; CREATE USER app IDENTIFIED BY '{ODD_PASSWORD}' REQUIRE SSL; "
        'GRANT ALL ON shop.* TO app"'
    )
    for host in lab.databases[1:]:
        host.run("systemctl start mariadb")
    for host in lab.databases:
        host.write("/etc/clustercheck", CLUSTERCHECK)
        listener = "socat TCP-LISTEN:9200,fork,reuseaddr 'EXEC:sh /etc/clustercheck'"
        host.add_unit("clustercheck", f"[Service]\nExecStart={listener}\n")
    proxy = install_proxy(lab, 3306, "option httpchk\n  balance first", "port 9200", is_quick=False)
    return f"mysql://{LOGIN}@lb:{proxy.rpartition(':')[2]}/shop?ssl-mode=VERIFY_IDENTITY&ssl-ca={authority}"


def install_mongodb(lab: Staging) -> str:
    """The unit `mongod`. The lab needs conda-forge's `mongodb` as `/opt/mongodb`."""
    authority = install_certificates(lab, "nobody")
    tls = f"--tlsMode requireTLS --tlsCertificateKeyFile {BOTH} --tlsCAFile {AUTHORITY}"
    server = (
        f"/opt/mongodb/bin/mongod --dbpath /var/lib/mongodb --bind_ip_all --replSet rs {tls} --quiet "
        "--tlsAllowConnectionsWithoutCertificates --wiredTigerCacheSizeGB 0.25"
    )
    for host in lab.databases:
        host.run("install -d -o nobody /var/lib/mongodb")
        host.add_unit("mongod", f"[Service]\nUser=nobody\nExecStart={server}\nRestart=on-failure\n")
    await_output(lab.databases, "ss -Hltn sport = 27017 | wc -l", "1")
    names = [host.name for host in lab.databases]
    initiate = lab.in_hub(sys.executable, "-c", INITIATE, ODD_PASSWORD, str(authority), *names)
    run(initiate, check=True, timeout=LIMIT_S)
    return f"mongodb://{LOGIN}@{_names(lab)}/shop?replicaSet=rs&tls=true&tlsCAFile={authority}"


def _names(lab: Staging) -> str:
    return ",".join([host.name for host in lab.databases])
