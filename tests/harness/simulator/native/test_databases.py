"""Real PostgreSQL and Redis as nodes, simulated and as real processes."""

import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from stormcellar import Postgres, Redis, Service, run
from tests.support.programs import ledgers

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "cc", "postgres", "redis-server"),
]
ROOT = Path(__file__).parents[4]
SHORT = {"cluster": "sim", "seed": 1, "time_limit": 2, "rate": 40, "model": "counter"}
FAULTS = [
    "kill:db",
    "power:db",
    "restart:graceful@db",
    "pause:db",
    "partition",
    "clock",
    "reset:response@db",
    "slow:response@db",
]


def ledger(kind, server, migrate=ledgers.MIGRATE):
    prepare = [sys.executable, "-c", migrate] if isinstance(server, Postgres) else ()
    return Service({"app": kind, "db": server}, env={"URL": "{db_url}"}, prepare=prepare)


@pytest.mark.parametrize(
    "kind",
    [
        ledgers.Psycopg,
        ledgers.Asyncpg,
        ledgers.RedisPy,
        # Like psycopg, these two talk through libpq.
        ledgers.Psycopg2,
        ledgers.Django,
    ],
)
def test_drivers_repeat_across_crashes(kind):
    server = Redis() if kind is ledgers.RedisPy else Postgres(database="shop", user="ann", password="p@ss/w")
    result = run(ledger(kind, server), **SHORT, faults=["kill:db"], check_determinism=True)
    assert result.valid, result.text


@pytest.mark.parametrize(("kind", "server"), [(ledgers.Psycopg2, Postgres), (ledgers.RedisPy, Redis)])
def test_safe_settings_lose_nothing(kind, server):
    result = run(ledger(kind, server()), **SHORT | {"time_limit": 20, "rate": 10}, faults=FAULTS)
    assert result.valid, result.text


@pytest.mark.parametrize(
    ("kind", "server", "settings", "fault", "status"),
    [
        (ledgers.Psycopg, Postgres, {"synchronous_commit": "off"}, "power:db", "invalid"),
        (ledgers.RedisPy, Redis, {"appendfsync": "everysec"}, "power:db", "invalid"),
        (ledgers.RedisPy, Redis, {"appendfsync": "everysec"}, "kill:db", "valid"),
        (ledgers.RedisPy, Redis, {"appendfsync": "everysec"}, "power-stall:restart@db", "invalid"),
        (ledgers.RedisPy, Redis, {}, "power-stall:restart@db", "valid"),
        (ledgers.RedisPy, Redis, {"appendonly": False}, "kill:db", "invalid"),
    ],
)
def test_unsafe_settings_lose_data(kind, server, settings, fault, status):
    assert run(ledger(kind, server(**settings)), **SHORT, faults=[fault]).status == status


@pytest.mark.parametrize(("kind", "server"), [(ledgers.Psycopg, Postgres), (ledgers.RedisPy, Redis)])
def test_same_line_on_real_processes(kind, server):
    result = run(ledger(kind, server()), **SHORT | {"cluster": "local", "time_limit": 4}, faults=["kill:db"])
    assert result.valid, result.text
    assert not (result.path / "nodes/data/db/data").exists()


def test_migration_runs_once_per_search(tmp_path):
    counted = f"{ledgers.MIGRATE}; open({str(tmp_path / 'count')!r}, 'a').write('x')"
    result = run(
        ledger(ledgers.Psycopg, Postgres(), counted),
        cluster="sim",
        model="counter",
        runs=3,
        faults=[],
        time_limit=0.2,
    )
    assert (result.status, result.runs.total(), (tmp_path / "count").read_text()) == ("valid", 3, "x")


def test_shrunk_run_shows_statements():
    result = run(
        ledger(ledgers.Racy, Postgres()), **SHORT | {"time_limit": 0.3, "rate": 300}, faults=[], shrink=20
    )
    lanes = re.findall(r"(?m)^ *[\d.]+ \* +([A-Z])  SELECT coalesce.* ledgers.py:\d+$", result.text)
    assert len(set(lanes)) >= 2, result.text
    assert "COMMIT  => ok" in (result.smallest.path / "statements.txt").read_text()
    assert "<code>SELECT coalesce" in result.smallest.report.read_text()


def test_wrong_setting_is_quoted():
    result = run(ledger(ledgers.Psycopg, Postgres(no_such_setting=1)), **SHORT, faults=[])
    assert 'unrecognized configuration parameter "no_such_setting"' in result.failures[0]


ENDLESS = """
import sys
from stormcellar import Postgres, run
from tests.harness.simulator.native.test_databases import ledger, ledgers
service = ledger(ledgers.Psycopg, Postgres())
run(service, cluster=sys.argv[1], seed=1, model="counter", faults=[], time_limit=999)
"""


def working_in(folder):
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            found += [process.name] if (process / "cwd").readlink().is_relative_to(folder) else []
    return [pid for pid in found if int(pid) != os.getpid()]


def until(condition):
    limit = time.monotonic() + 120
    while not (found := condition()):
        assert time.monotonic() < limit
        time.sleep(0.05)
    return found


@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_killed_harness_leaves_nothing(cluster, tmp_path):
    (scratch := tmp_path / "tmp").mkdir()
    env = {**os.environ, "TMPDIR": str(scratch), "PYTHONPATH": str(ROOT)}
    with subprocess.Popen([sys.executable, "-c", ENDLESS, cluster], env=env) as harness:
        try:
            until(lambda: any(path.stat().st_size for path in tmp_path.glob("runs/**/history.jsonl")))
            [lock_file] = {
                path.resolve() for path in tmp_path.glob("runs/**/nodes/data/db/data/postmaster.pid")
            }
            segment = lock_file.read_text().splitlines()[6].split()[1]
        finally:
            harness.send_signal(signal.SIGKILL)
    until(lambda: not working_in(tmp_path) and not lock_file.parent.exists() and not any(scratch.iterdir()))
    assert segment not in [row.split()[1] for row in Path("/proc/sysvipc/shm").read_text().splitlines()]


def test_power_failure_repeats_elsewhere(tmp_path, monkeypatch):
    service, digests = ledger(ledgers.Psycopg, Postgres()), set()
    for name in ("short", "much-longer"):
        (tmp_path / name).mkdir()
        monkeypatch.chdir(tmp_path / name)
        digests.add(run(service, **SHORT | {"time_limit": 0.5}, faults=["power:db"]).digest)
    assert len(digests) == 1


def test_spinning_io_threads_are_named():
    """Redis hands the responses to its I/O threads once enough clients wait for one."""
    code = """import redis, time
pool = redis.Redis.from_url("{db_url}").connection_pool
clients = [pool.get_connection() for _ in range(20)]
for client in clients: client.send_command("BLPOP", "nothing", "0.01")
time.sleep(99)"""
    nodes = {"app": ledgers.RedisPy, "crowd": [sys.executable, "-c", code], "db": Redis(io_threads=4)}
    result = run(Service(nodes, env={"URL": "{db_url}"}), **SHORT, faults=[])
    assert "set `io_threads=1`" in result.failures[0]
