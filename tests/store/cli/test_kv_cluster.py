"""`kv cluster`: its files, and real clusters with each method of authentication."""

from __future__ import annotations

import json
import os
import re
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from stormcellar.store.__main__ import main
from stormcellar.store.client import StoreError, open_cluster
from stormcellar.store.config import BucketConfig, load
from stormcellar.store.net.security import secret
from stormcellar.store.owners import lock_owner
from stormcellar.store.persistence.files import RECORDS
from tests.support.lodgers import stranger
from tests.support.nodes import ROOT, cluster_port, command, kv


def init(directory: Path, *words: str) -> int:
    return main(["cluster", "init", str(directory), *words, "--port", str(cluster_port())])


@contextmanager
def running(directory: Path) -> Iterator[dict[str, int]]:
    """Runs `kv cluster run` until all nodes serve; returns their process ids. Ended by SIGINT."""
    words = command("cluster", "run", str(directory), "--json")
    pipe = subprocess.PIPE
    pids: dict[str, int] = {}
    with subprocess.Popen(words, cwd=ROOT, stdout=pipe, stderr=pipe, text=True) as process:
        assert process.stdout is not None
        try:
            for path in sorted(directory.glob("*.toml")):
                event = json.loads(process.stdout.readline())
                assert event["event"] == "serves", path.with_suffix(".log").read_text()
                pids[event["node"]] = event["pid"]
            yield pids
        finally:
            process.send_signal(signal.SIGINT)
            out, err = process.communicate(timeout=20)
        assert (process.returncode, err) == (0, ""), out
    assert not any(Path(f"/proc/{pid}").exists() for pid in pids.values())


def environment(directory: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Sets the variables of `. DIR/env`."""
    said = subprocess.run(
        ["sh", "-c", '. "$0" && env', str(directory / "env")], capture_output=True, text=True, check=True
    )
    found = dict(line.split("=", 1) for line in said.stdout.splitlines() if line.startswith("KV_"))
    for name, value in found.items():
        monkeypatch.setenv(name, value)
    return found


def test_init_writes_loadable_configuration(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    lab = tmp_path / "my lab"
    words = ["--nodes", "4", "--replication", "2", "--http", "--secret", "--bucket", "carts:3:siblings"]
    assert init(lab, *words) == 0
    assert f"kv cluster run '{lab}'" in capsys.readouterr().out
    config = load(lab / "n2.toml")
    assert (config.name, config.cluster, config.replication) == ("n2", "demo", 2)
    assert config.nodes == ("n1", "n2", "n3", "n4")
    assert config.buckets == {"carts": BucketConfig(3, "siblings")}
    assert config.http is not None
    assert config.http.port == config.listen.port + 1000
    assert (lab / "secret").stat().st_mode & 0o077 == 0
    assert config.secret_file == lab / "secret"


def test_environment_has_the_redis_password(tmp_path: Path) -> None:
    assert init(tmp_path, "--redis", "--secret") == 0
    variables = dict(re.findall(r"export (\w+)=(.*)", (tmp_path / "env").read_text()))
    assert f"default:{variables['REDIS_PASSWORD']}@" in variables["REDIS_URL"]


@pytest.mark.real
def test_lab_directory_is_private(tmp_path: Path) -> None:
    """File modes do not depend on the umask. Certificates are public."""
    before = os.umask(0)
    try:
        assert init(tmp_path / "lab", "--tls", "--nodes", "1") == 0
        with running(tmp_path / "lab"):
            pass
    finally:
        os.umask(before)
    made = [tmp_path / "lab", *(tmp_path / "lab").rglob("*")]
    assert tmp_path / "lab" / "n1" / "records" / "CURRENT" in made
    assert [path for path in made if path.stat().st_mode & 0o077 and path.suffix != ".pem"] == []


@pytest.mark.parametrize("leftover", ["n1.toml", "secret", "env"])
def test_init_over_empty_leftover(tmp_path: Path, leftover: str) -> None:
    (tmp_path / leftover).touch()
    assert init(tmp_path, "--secret") == 0
    assert load(tmp_path / "n1.toml").secret_file == tmp_path / "secret"


def test_init_with_bucket_given_twice(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    bucket = ("--bucket", "a.b:3:set")
    assert init(tmp_path, *bucket, *bucket, "--json") == 1
    assert json.loads(capsys.readouterr().out)["code"] == "bad-request"
    assert list(tmp_path.iterdir()) == []
    assert init(tmp_path, *bucket) == 0
    assert list(load(tmp_path / "n1.toml").buckets) == ["a.b"]


def test_init_over_existing_cluster(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["cluster", "run", str(tmp_path)]) == 254
    assert str(tmp_path) in capsys.readouterr().err
    assert init(tmp_path) == 0
    assert init(tmp_path) == 254
    assert "n1.toml, n2.toml, n3.toml" in capsys.readouterr().err


@pytest.mark.real
def test_cluster_with_buckets_and_http(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    buckets = ["carts:3:siblings", "visits:3:counter", "tags:3:set", "users:3:map"]
    assert init(tmp_path, "--http", *(word for bucket in buckets for word in ("--bucket", bucket))) == 0

    def run(*words: str) -> str:
        capsys.readouterr()
        assert main(list(words)) == 0, capsys.readouterr().err
        return capsys.readouterr().out

    with running(tmp_path):
        environment(tmp_path, monkeypatch)
        run("put", "greeting", "hello")
        assert run("get", "greeting") == "hello\n"
        run("incr", "visits/today", "3")
        run("incr", "visits/today", "-1")
        assert run("get", "visits/today") == "2\n"
        run("add", "tags/t", "x", "y", "z")
        run("remove", "tags/t", "y")
        assert run("get", "tags/t") == "x\nz\n"
        run("set", "users/u", "name=ann", "age=3")
        run("unset", "users/u", "age")
        assert run("get", "users/u") == "name\tann\n"
        run("put", "carts/c", "milk")
        run("put", "carts/c", "bread")
        siblings = json.loads(run("get", "carts/c", "--json"))
        assert sorted(siblings["values"]) == ["bread", "milk"]
        run("put", "carts/c", "milk and bread", "--context", siblings["context"])
        assert run("get", "carts/c") == "milk and bread\n"
        assert json.loads(run("scan", "--level", "quorum", "--json"))["more"] is False
        scanned = [line.split("\t")[0] for line in run("scan", "--level", "quorum").splitlines()]
        assert scanned == ["carts/c", "tags/t", "users/u", "visits/today"]
        assert len(run("status", "--all").splitlines()) == 4
        _check_http(f"http://{load(tmp_path / 'n1.toml').http}")
        _check_the_manual()


@pytest.mark.real
@pytest.mark.needs("linux")
def test_detached_cluster_until_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert init(tmp_path, "--secret") == 0
    environment(tmp_path, monkeypatch)
    try:
        started = kv("cluster", "run", str(tmp_path), "--detach", "--json")
        assert [node["node"] for node in json.loads(started.stdout)["nodes"]] == ["n1", "n2", "n3"]
        assert main(["put", "k", "v"]) == 0
        again = kv("cluster", "run", str(tmp_path), "--detach")
        assert again.returncode == 1
        assert "all nodes are running already" in again.stderr
        assert main(["get", "k"]) == 0
        copies = json.loads(kv("inspect", "k", "--json").stdout)
        assert (len(copies), {"value": "v"} in copies.values()) == (3, True)
        os.kill(json.loads(started.stdout)["nodes"][1]["pid"], signal.SIGKILL)
        while lock_owner(load(tmp_path / "n2.toml").data / RECORDS / "LOCK"):
            time.sleep(0.01)
        restarted = kv("cluster", "run", str(tmp_path), "--detach", "--json")
        assert [node["node"] for node in json.loads(restarted.stdout)["nodes"]] == ["n2"]
    finally:
        ended = kv("cluster", "stop", str(tmp_path), "--json")
    assert json.loads(ended.stdout) == {"ended": ["n1", "n2", "n3"]}
    assert main(["get", "k"]) == 1
    assert json.loads(kv("cluster", "stop", str(tmp_path), "--json").stdout) == {"ended": []}


@pytest.mark.real
@pytest.mark.slow
def test_node_is_only_announced_once_it_serves(tmp_path):
    """The first node of a new cluster listens at once, but has to meet the others before it serves."""
    lab, first = tmp_path / "lab", tmp_path / "first"
    assert init(lab) == 0
    first.mkdir()
    for name in ("n1.toml", "n1.founding"):
        (lab / name).rename(first / name)
    words, pipe = command("cluster", "run", str(first)), subprocess.PIPE
    with subprocess.Popen(words, cwd=ROOT, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            assert select.select([process.stdout, process.stderr], [], [])[0] == [process.stderr]
            assert "n1 does not serve: " in process.stderr.readline()
            with running(lab):
                assert process.stdout.readline().startswith("n1 serves at ")
        finally:
            process.send_signal(signal.SIGINT)


@pytest.mark.parametrize("changed", ['name = "n3"', 'data = "n3"'])
def test_copied_configuration_is_refused(changed, tmp_path, capsys):
    assert init(tmp_path) == 0
    copy = (tmp_path / "n3.toml").read_text().replace(changed, changed.replace("n3", "n4"))
    (tmp_path / "n4.toml").write_text(copy.replace('listen = "127.0.0.1:', 'listen = "127.0.0.2:'))
    assert main(["cluster", "run", str(tmp_path), "--detach"]) == 254
    assert "n4.toml describes the same node as" in capsys.readouterr().err


@pytest.mark.real
def test_departed_node_stops_no_other(tmp_path, monkeypatch):
    assert init(tmp_path, "--nodes", "4") == 0
    environment(tmp_path, monkeypatch)
    try:
        assert kv("cluster", "run", str(tmp_path), "--detach").returncode == 0
        assert main(["leave", "n4"]) == 0
        assert kv("cluster", "stop", str(tmp_path)).returncode == 0
        started = kv("cluster", "run", str(tmp_path), "--detach", "--json")
        assert [node["node"] for node in json.loads(started.stdout)["nodes"]] == ["n1", "n2", "n3"]
        assert str(tmp_path / "n4.toml") in started.stderr
        empty = kv("dump", "backup.jsonl")
        assert (empty.returncode, "no key begins with 'backup.jsonl'" in empty.stderr) == (0, True)
    finally:
        kv("cluster", "stop", str(tmp_path))


@pytest.mark.real
def test_detached_cluster_with_taken_port(tmp_path: Path) -> None:
    """No node is started, because it would talk to the stranger."""
    assert init(tmp_path) == 0
    listen = load(tmp_path / "n2.toml").listen
    with stranger(socket.create_server(listen)):
        failed = kv("cluster", "run", str(tmp_path), "--detach")
    assert failed.returncode == 1
    assert f"cannot listen on {listen}" in failed.stderr
    assert str(tmp_path / "n2.toml") in failed.stderr
    assert list(tmp_path.glob("*.log")) == []


@pytest.mark.real
def test_bucket_over_existing_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A new bucket must be empty. Keys that a bucket of the configuration hides can be read and deleted."""
    assert init(tmp_path, "--nodes", "1") == 0
    config = tmp_path / "n1.toml"

    def run(*words: str) -> tuple[int, str]:
        capsys.readouterr()
        return main([*words, "--level", "quorum"]), capsys.readouterr().out

    with running(tmp_path):
        environment(tmp_path, monkeypatch)
        assert run("put", "visits/now", "5") == run("put", "zebra", "6") == (0, "")
        assert main(["bucket", "visits", "--n", "1", "--conflict", "counter"]) == 254
    config.write_text(config.read_text() + '\n[buckets.visits]\nn = 1\nconflict = "counter"\n')
    with running(tmp_path):
        assert run("get", "visits/now") == (0, "5\n")
        assert run("scan") == (0, 'visits/now\t"5"\nzebra\t"6"\n')
        assert run("incr", "visits/now")[0] == 254
        assert run("delete", "visits/now") == run("incr", "visits/now") == (0, "")
        assert run("get", "visits/now") == (0, "1\n")
        assert run("delete", "zebra") == (0, "")
        assert main(["bucket", "zebra", "--n", "1", "--conflict", "set"]) == 0


SELL_TWICE = """
import os, trio
from stormcellar.store.client import open_cluster


async def main():
    async with open_cluster(os.environ["KV_NODE"].split(","), "demo") as store:
        await store.put("stock", b"3")
        print(await sell(store), await sell(store))


trio.run(main)
"""


BALANCES = """
import os, trio
from stormcellar.store.client import open_cluster


async def main():
    async with open_cluster(os.environ["KV_NODE"].split(","), "demo") as store:
        await store.admin("bucket", bucket="account", n="3", conflict="stream")
        await balances(store)


trio.run(main)
"""


def _check_the_manual() -> None:
    """Runs the programs in the manual, after the commands before them."""
    printed = _printed_by_example("store/README.md")
    assert printed[0] == "another value"
    assert printed[1].startswith("2 frozenset(")
    assert any("users/bob FoundFields" in line for line in printed)
    assert _printed_by_example("store/coordination.md", number=0) == ["1", "session/7 b'ann'"]
    assert _printed_by_example("store/transactions.md", SELL_TWICE) == ["True False"]
    assert _printed_by_example("store/README.md", BALANCES, 0) == ["1 deposited {'amount': 5}", "5"]


def _printed_by_example(page: str, more: str = "", number: int = -1) -> list[str]:
    program = re.findall(r"```python\n(.*?)```", (ROOT / "docs" / page).read_text(), re.DOTALL)[number]
    words = [sys.executable, "-c", program + more]
    ran = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=30)
    assert (ran.returncode, ran.stderr) == (0, "")
    return ran.stdout.splitlines()


def _check_http(at: str) -> None:
    with urlopen(f"{at}/healthz") as reply:
        assert json.load(reply) == {"serves": True, "why": ""}
    with urlopen(Request(f"{at}/kv/by-http?level=quorum", b"\0value", method="PUT")) as reply:
        assert reply.status == 204
    with urlopen(f"{at}/kv/by-http?level=quorum") as reply:
        assert reply.read() == b"\0value"
    with pytest.raises(HTTPError) as caught:
        urlopen(f"{at}/kv/nothing")
    assert caught.value.code == 404
    caught.value.close()
    with urlopen(f"{at}/metrics") as reply:
        families = {family.name: family for family in text_string_to_metric_families(reply.read().decode())}
    asked = {
        tuple(sample.labels.values()): sample.value for sample in families["stormcellar_requests"].samples
    }
    assert asked["quorum", "put", "ok"] >= 1
    assert {"stormcellar_request_seconds", "stormcellar_members", "stormcellar_epoch"} <= families.keys()


@pytest.mark.real
@pytest.mark.parametrize("proof", ["--tls", "--secret"])
def test_cluster_with_authentication(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], proof: str
) -> None:
    assert init(tmp_path, proof, "--nodes", "2") == 0
    with running(tmp_path):
        variables = environment(tmp_path, monkeypatch)
        assert main(["put", "k", "v"]) == 0
        assert main(["get", "k", "--level", "linearizable"]) == 0
        for name in variables.keys() - {"KV_NODE", "KV_CLUSTER"}:
            monkeypatch.delenv(name)
        capsys.readouterr()
        assert main(["get", "k"]) == 1
        assert capsys.readouterr().err.count("\n") == 1


async def patient(ask: Callable[[], Awaitable[bytes | None]]) -> bytes | None:
    """On a busy machine, two of three nodes may be late."""
    with trio.fail_after(20):
        while True:
            with suppress(StoreError):
                return await ask()


@pytest.mark.real
def test_client_when_node_is_killed(tmp_path: Path) -> None:
    assert init(tmp_path, "--secret") == 0
    addresses = [load(tmp_path / f"{name}.toml").listen for name in ("n1", "n2", "n3")]
    seeds, proof = list(map(str, addresses)), secret(tmp_path / "secret")

    async def program() -> None:
        lost, doubtful = 0, list[bool]()
        async with open_cluster(seeds, "demo", security=proof) as store:
            for number in range(60):
                if number == 20:
                    os.kill(pids["n2"], signal.SIGKILL)
                try:
                    await store.put(f"k{number}", b"%d" % number)
                except StoreError as error:
                    lost += 1
                    doubtful.append(not error.definite)
            found = [await patient(partial(store.get, f"k{number}")) for number in range(60)]
        assert lost <= 1
        assert all(doubtful)
        assert sum(value is None for value in found) <= lost

    with running(tmp_path) as pids:
        trio.run(program)


@pytest.mark.real
def test_closed_terminal_ends_all_nodes(tmp_path: Path) -> None:
    assert init(tmp_path, "--nodes", "2") == 0
    controller, terminal = os.openpty()
    words = command("cluster", "run", str(tmp_path))
    with subprocess.Popen(words, cwd=ROOT, preexec_fn=partial(os.login_tty, terminal)):
        os.close(terminal)
        with open(controller, "rb", buffering=0) as screen:
            shown = b""
            while b"ends all nodes" not in shown:
                shown += screen.read(4096)
    for name in ("n1", "n2"):
        assert "ends: SIGTERM" in (tmp_path / f"{name}.log").read_text()
        assert not lock_owner(tmp_path / name / RECORDS / "LOCK")
