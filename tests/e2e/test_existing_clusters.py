"""Drills of clusters that systemd runs, from their URL."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from urllib.parse import quote

import pytest

from stormcellar.harness.commands.exit_codes import EXIT_FAILED, EXIT_REFUSED
from tests.support.command import LIMIT_S, environment, part, result_of
from tests.support.staging import NEEDS, install_patroni, install_sentinel, staging
from tests.support.staging.certificates import AUTHORITY
from tests.support.staging.clusters import PASSWORD
from tests.support.staging.secured_clusters import ODD_PASSWORD, install_secured_etcd

pytestmark = [pytest.mark.real, pytest.mark.slow, NEEDS]
HOSTS = ("--nodes-file", "hosts")
CONFIRMED = ("--confirm", "db1,db2,db3")
OWN_CLIENT = f"""
import redis
from stormcellar import Client, Database

def connect(node):
    return redis.Redis(node.host, node.port, password={PASSWORD!r}, socket_timeout=2, retry=None)

class MyClient(Client):
    def add(self, key, element):
        connect(self.nodes[0]).sadd(key, element)

    def read(self, key):
        return connect(self.nodes[0]).smembers(key)

class MyDb(Database):
    client, port = MyClient, 6379
"""


def files_with(secret, *paths):
    files = [file for path in paths for file in (path, *path.rglob("*")) if file.is_file()]
    spellings = {secret.encode(), quote(secret, safe="").encode()}
    return [file for file in files if any(spelling in file.read_bytes() for spelling in spellings)]


def kills(lab, unit):
    return sum(host.journal(unit).count("status=9/KILL") for host in lab.databases)


def on_terminal(lab, typed, *words):
    """Runs `harness` with a terminal for its questions, and returns its exit code and those questions."""
    ours, theirs = os.openpty()
    try:
        os.write(ours, f"{typed}\n".encode())
        argv = lab.in_hub(sys.executable, "-m", "harness", *words)
        streams = {"stdin": theirs, "stdout": subprocess.DEVNULL, "stderr": theirs}
        done = subprocess.run(
            argv, cwd=lab.directory, env=environment(), timeout=LIMIT_S, check=False, **streams
        )
        os.write(theirs, b"\0")
        shown = b""
        while not shown.endswith(b"\0"):
            shown += os.read(ours, 4096)
        return done.returncode, shown.decode()
    finally:
        os.close(ours)
        os.close(theirs)


@pytest.mark.needs("redis-sentinel")
def test_crash_of_redis_is_red(tmp_path):
    with staging(tmp_path) as lab:
        url = install_sentinel(lab)
        drill = ("drill", *HOSTS, "--units", "redis-server,redis-sentinel", "--incidents", "crash")
        done = lab.harness(*drill, "--url", url, *CONFIRMED, "--json", "--junit", "drill.xml")
        result = result_of(done)
        assert (done.returncode, part(result, "set")["status"]) == (1, "invalid"), result
        assert result["incidents"][0]["lost"] > 0
        assert PASSWORD not in done.stdout + done.stderr
        assert files_with(PASSWORD, tmp_path / "runs", tmp_path / "drill.xml") == []
        assert files_with("--confirm", tmp_path / "runs", tmp_path / "drill.xml") == []
        for host in lab.databases:
            assert host.run(f"REDISCLI_AUTH={PASSWORD} redis-cli dbsize") == "0"

        assert lab.harness("analyze", "latest").returncode == 1
        printed = shlex.split(result["drill"]["command"])[1:]
        for words in (printed, ("replay", "latest"), ("run", "--plan", "runs/latest"), ("shrink", "latest")):
            again = lab.harness(*words, STORMCELLAR_SECRET=PASSWORD)
            assert again.returncode == EXIT_REFUSED, (words, again.stdout, again.stderr)
        assert kills(lab, "redis-server") == 1


@pytest.mark.needs("etcd", "etcdctl", "openssl")
def test_crash_of_etcd_is_green(tmp_path):
    with staging(tmp_path) as lab:
        url = install_secured_etcd(lab)
        etcdctl = f"etcdctl --endpoints https://db1:2379 --cacert {AUTHORITY} --user root:unused"
        lab.hosts["db1"].run(f"{etcdctl} put /shop/theirs 1")
        drill = ("drill", *HOSTS, "--units", "etcd", "--url", url, "--incidents", "crash")

        done = lab.harness(*drill, "--nodes", "db1,db2", "--dry-run")
        assert (done.returncode, "3 members" in done.stderr) == (EXIT_FAILED, True), done.stderr

        code, question = on_terminal(lab, "yes", *drill)
        assert code == EXIT_REFUSED
        assert "outages" in question
        assert "EXISTING DATA" in question
        assert not (tmp_path / "runs").exists()

        code, question = on_terminal(lab, "db1, db2, db3", *drill)
        assert code == 0, question
        assert kills(lab, "etcd") == 1
        (table,) = re.findall(r"stormcellar_\w+", question)
        assert table in (tmp_path / "runs/latest/plan.json").read_text()
        assert lab.hosts["db1"].run(f"{etcdctl} get --prefix --keys-only ''") == "/shop/theirs"
        assert files_with(ODD_PASSWORD, tmp_path / "runs") == []


@pytest.mark.needs("patroni", "etcd", "haproxy")
def test_checks_change_nothing(tmp_path):
    with staging(tmp_path, ("db1", "db2", "db3", "lb")) as lab:
        url = install_patroni(lab)
        cluster = (*HOSTS, "--units", "patroni,etcd", "--url", "env:DATABASE_URL")
        done = lab.harness("drill", *cluster, "--dry-run", "--json", DATABASE_URL=url)
        assert "lost-coordinator" in [incident["name"] for incident in result_of(done)["drill"]["incidents"]]

        (tmp_path / "all").write_text("".join(map(lab.hosts_line, lab.hosts.values())))
        with_proxy = ("--nodes-file", "all", "--units", "patroni,etcd,lb=haproxy", "--url", url)
        done = lab.harness("drill", *with_proxy, "--dry-run", "--json")
        left_out = [incident["name"] for incident in result_of(done)["drill"]["left_out"]]
        assert ("unreachable" in left_out, "silent-host" in left_out) == (True, False)

        without_password = {"DATABASE_URL": url.replace(f":{PASSWORD}", "")}
        assert (
            lab.harness("doctor", *cluster, STORMCELLAR_SECRET=PASSWORD, **without_password).returncode == 0
        )
        done = lab.harness("doctor", *cluster, "--json", **without_password)
        assert "STORMCELLAR_SECRET" in result_of(done)["checks"][-1]["detail"]

        done = lab.harness("drill", *cluster, "--units", "patroni,consul", *CONFIRMED, DATABASE_URL=url)
        assert (done.returncode, "consul" in done.stderr) == (EXIT_FAILED, True), done.stderr
        assert not (tmp_path / "runs").exists()


@pytest.mark.needs("redis-sentinel")
def test_own_client_replaces_url(tmp_path):
    with staging(tmp_path) as lab:
        install_sentinel(lab)
        (tmp_path / "mine.py").write_text(OWN_CLIENT)
        drill = ("drill", *HOSTS, "--units", "redis-server", "--system", "mine:MyDb", "--incidents", "crash")
        done = lab.harness(*drill, *CONFIRMED, "--json")
        assert part(result_of(done), "faults")["status"] == "valid", done.stdout
        assert "harness drill" in lab.harness("run", "--plan", "runs/latest").stderr
        assert kills(lab, "redis-server") == 1
