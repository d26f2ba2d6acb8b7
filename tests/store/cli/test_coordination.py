"""`kv` with revisions, watches and locks, on running nodes."""

from __future__ import annotations

import json
import os
import select
import signal
import subprocess
import sys
import time

import pytest

from stormcellar.store.cli import program, streams
from stormcellar.store.cli.dump_file import first_line, last_line
from stormcellar.store.cli.main import main
from stormcellar.store.client import open_cluster
from tests.support.runtimes import Nodes, in_a_thread


@pytest.fixture
def seeds():
    with in_a_thread(Nodes(1)) as addresses:
        yield addresses


@pytest.fixture
def kv(seeds, capfd, monkeypatch):
    monkeypatch.setenv("KV_NODE", seeds[0])
    return lambda line, *more: (main([*line.split(), *more]), capfd.readouterr().out.strip())


def test_revisions_and_numbers(kv):
    _, revision = kv("put k 1 --if-revision 0 --ttl 60s")
    assert kv("get k --revision") == (0, revision)
    assert kv("watch k --limit 1") == (0, f'k\t{revision}\t"1"')
    assert kv(f"expire k never --if-revision {revision}") == (0, "")
    assert json.loads(kv("get k --revision --json")[1]) == {
        "key": "k",
        "value": "1",
        "revision": int(revision),
    }
    assert kv("incr k 4") == (0, "5")
    assert kv(f"delete k --if-revision {revision}")[0] == 1
    assert kv("scan --before k") == (0, "")
    assert kv("delete k --prefix") == (0, "1")


def test_unwatchable_key_is_refused(kv):
    kv("put k v --level all")
    assert kv("watch k") == (254, "")


def test_dump_keeps_linearizable_expiry(kv, tmp_path):
    kv("put k v --ttl 1h")
    (tmp_path / "dump").write_text(kv("dump")[1])
    kv("delete k")
    kv("load", str(tmp_path / "dump"))
    assert json.loads(kv("get k --revision --json")[1])["expires_ms"]


@pytest.mark.real
def test_program_runs_under_lock(kv):
    program = "import os, sys; print(os.environ['KV_TOKEN']); sys.exit(7)"
    status, token = kv("lock job --ttl 1m --", sys.executable, "-c", program)
    assert (status, token.isdigit()) == (7, True)
    assert kv("elect job me --", sys.executable, "-m", "stormcellar.store", "leader", "job") == (0, "me")
    assert kv("leader job")[0] == 1


@pytest.mark.real
def test_lost_lease_stops_program(kv):
    program = f"{sys.executable} -m stormcellar.store put k theirs; exec sleep 600"
    status, printed = kv("lease k mine --ttl 1s --json -- sh -c", program)
    assert (status, json.loads(printed)["code"]) == (1, "lease-lost")


KV = [sys.executable, "-m", "stormcellar.store"]


@pytest.mark.real
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGINT])
def test_children_end_before_release(kv, number):
    """The script's child looks at the lock while it cleans up."""
    child = f"trap '{' '.join(KV)} leader job; exit' TERM; trap '' INT; echo begun; while :; do sleep 1; done"
    words = [*KV, "elect", "job", "me", "--", "sh", "-c", 'sh -c "$0" & wait', child]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout.readline() == "begun\n"
        holder.send_signal(number)
        assert holder.stdout.read() == "me\n"
    assert holder.returncode == (1 if number == signal.SIGINT else 128 + number)
    assert kv("leader job")[0] == 1


@pytest.mark.real
def test_stubborn_child_is_killed(kv, monkeypatch, tmp_path):
    monkeypatch.setattr(program, "TERM_S", 0.05)
    os.mkfifo(tmp_path / "alive")
    with open(os.open(tmp_path / "alive", os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as alive:
        assert kv("lock job -- sh -c", f"trap '' TERM; exec 3>{tmp_path}/alive; sleep 600 & exit 3")[0] == 3
        assert alive.read() == b""


@pytest.mark.real
def test_killed_holder_takes_program_along(kv):
    words = [*KV, "lock", "job", "--", "sh", "-c", f"sleep 600 & {' '.join(KV)} leader job; wait"]
    with subprocess.Popen(words, stdout=subprocess.PIPE) as holder:
        holder.stdout.readline()
        holder.kill()
        assert select.select([holder.stdout], [], [], 15)[0]


@pytest.mark.real
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_lease_is_renewed_during_cleanup(kv, number):
    """The program cleans up until its input ends. The lease is long, but renewed often."""
    patient = (
        "import sys; from stormcellar.store.cli import main, program; from stormcellar.store.client import "
        "leases; program.TERM_S, leases.RENEWALS = 600, 6000; sys.exit(main.main(sys.argv[1:]))"
    )
    script = "trap 'echo cleaning; read line; exit' TERM; echo begun; while :; do sleep 1; done"
    words = [sys.executable, "-c", patient, "lock", "job", "--ttl", "10m", "--", "sh", "-c", script]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"begun\n"
        holder.send_signal(number)
        assert holder.stdout.readline() == b"cleaning\n"
        expiries, deadline = set(), time.monotonic() + 60
        while len(expiries) < 3:
            assert time.monotonic() < deadline
            expiries.add(json.loads(kv("get job --revision --json")[1])["expires_ms"])
    assert holder.returncode == 128 + number


@pytest.mark.real
def test_missing_program_releases_lock(kv):
    assert kv("lock job -- /no/such/program")[0] == 254
    assert kv("leader job")[0] == 1


@pytest.mark.real
def test_killed_supervisor_takes_program_along(kv):
    script = f"sleep 600 & {' '.join(KV)} leader job; kill -KILL $PPID; wait"
    ended = subprocess.run([*KV, "lock", "job", "--", "sh", "-c", script], capture_output=True, check=False)
    assert ended.returncode == 128 + signal.SIGKILL


@pytest.mark.parametrize("revision", [1 << 53, 1 << 62])
def test_dump_loads_after_any_raise(kv, tmp_path, revision):
    (tmp_path / "empty").write_bytes(first_line([], revision) + last_line(0))
    status, printed = kv("load --json", str(tmp_path / "empty"))
    assert (status, "warning" in json.loads(printed)) == (0, revision > 1 << 53)
    kv("put k v")
    before = int(kv("get k --revision")[1])
    (tmp_path / "dump").write_text(kv("dump")[1])
    with in_a_thread(Nodes(1)) as (fresh,):
        loaded = json.loads(kv(f"load --json --node {fresh}", str(tmp_path / "dump"))[1])
        assert (loaded["written"], "warning" in loaded) == (1, False)
        assert int(kv(f"get k --revision --node {fresh}")[1]) > before > 10**15


@pytest.mark.real
def test_program_reads_the_terminal(kv):
    ours, theirs = os.openpty()
    login = "import os, sys; os.login_tty(0); os.execvp('sh', ['sh', '-c', sys.argv[1]])"
    script = f"{' '.join(KV)} lock job -- sh -c 'read a; exit $a'; status=$?; read b; exit $((status + b))"
    os.write(ours, b"3\n4\n")
    try:
        ended = subprocess.run([sys.executable, "-c", login, script], stdin=theirs, timeout=15, check=False)
    finally:
        os.close(ours)
        os.close(theirs)
    assert ended.returncode == 7


async def test_large_position_survives_crash(seeds, monkeypatch):
    monkeypatch.setattr(streams, "RECENT_MAX", 3)
    expected = {}
    async with open_cluster(seeds, "demo") as store:
        for number in range(1, 12):
            position = streams.StoredPosition(store, "audit", 5)
            await position.load()
            assert position.versions == expected
            await position.note(f"s/{number % 7}", number)
            expected[f"s/{number % 7}"] = number
        await position.flush()
        assert json.loads(await store.get("audit")) == expected
        assert [key async for key, _ in store.scan()] == ["audit"]
