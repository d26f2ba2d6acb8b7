"""Data directories of four real nodes that earlier releases wrote, opened by this one.

`format-1.tar.xz` is of the first release. With n1, n2 and n3 as owners, keys named `live-` and
`deleted-` got the value "old", as cells, registers, siblings (`carts/`) and maps (`users/`); `votes/` was
raised by 3, and `tags/` got a and b. Then n3 stopped, n4 joined, and the keys named `deleted-` were deleted.
So n3 keeps leftovers of keys that moved to n4.

`transactions.tar.xz` is of the first release with transactions. Eight clients appended their names to keys
`log-`, two or three at a time, with both ways to commit. Then all nodes were killed, n1 first. `clients.json`
has the keys of each transaction (`asked`), and those that were acknowledged (`ok`).

`format-3.tar.xz` and `format-3-revisions.tar.xz` are of the two releases that wrote format 3. The keys
`plain`, `a`, `b` and `cell` got the value "old", `votes/a` was raised by 3, and `account/1` has one event.
The second release also stored `short` for an hour and `long` for some years.

`format-4.tar.xz` is of release 0.6.0, with `plain`, `cell`, `votes/a` and `account/1` as above. The registers
`medium` and `large` are in tables, and `large-cell` is still in the log.

`format-7.tar.xz` is of release 0.9.0, with the same first four keys, in a cluster of `three` nodes and in a
node that ran `alone`. They were killed.
"""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

import pytest
from msgspec import structs

from stormcellar.store.core.data.streams import version_of
from stormcellar.store.core.messages import Acceptor, Found, Get
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.transactions.manager import DECISIONS
from stormcellar.store.persistence.files import founding_order
from stormcellar.store.persistence.storage import RocksStorage
from tests.support.nodes import cluster_port, kv
from tests.support.random_driver import MemoryDisk
from tests.support.scripted_driver import FORGETFUL, ScriptedDriver

LATER_NANOS = 1_798_800_000 * SECOND
"""Some days after the directories were written."""
MOVED = {"deleted-1": "quorum", "deleted-register-0": "linearizable", "users/deleted-11": "quorum"}
LIVE = {
    "live-0": "quorum",
    "live-1": "quorum",
    "live-register-0": "linearizable",
    "live-register-1": "linearizable",
    "users/live-0": "quorum",
    "users/live-5": "quorum",
    "carts/live-1": "quorum",
    "votes/2": "quorum",
    "tags/1": "quorum",
}


def opened(archive: str, directory: Path) -> ScriptedDriver:
    """The nodes with their data; none runs yet."""
    with tarfile.open(Path(__file__).with_name(archive)) as packed:
        packed.extractall(directory)
    cluster = ScriptedDriver(4, FORGETFUL)
    for name in cluster.names:
        cluster.stop(name)
        storage = RocksStorage(directory / name, "demo", name)
        keys = storage.scan("", "", 10_000)
        cluster.disks[name] = MemoryDisk(
            {key: record for key in keys if (record := storage.get(key)) is not None}
        )
        storage.close()
        cluster.boots[name] = 1_000
        cluster.clock_lag[name] = 10**18 - LATER_NANOS
    return cluster


@pytest.fixture
def upgraded(tmp_path: Path) -> ScriptedDriver:
    """The first release's nodes, of which n3 is still down."""
    cluster = opened("format-1.tar.xz", tmp_path)
    for name in ("n1", "n2", "n4"):
        cluster.restart(name)
    cluster.run_until(lambda: cluster.serving() == ["n1", "n2", "n4"])
    return cluster


def read(cluster: ScriptedDriver, keys: dict[str, str]) -> list[object]:
    """The content of each key, of any kind."""
    return [structs.astuple(cluster.call("n1", Get(key, level)))[1] for key, level in keys.items()]


def test_first_release_with_leftovers(upgraded: ScriptedDriver) -> None:
    live = [*[b"old"] * 4, {"name": b"old"}, {"name": b"old"}, (b"old",), 3, (b"a", b"b")]
    assert read(upgraded, LIVE) == live
    assert read(upgraded, MOVED) == [None, None, {}]
    upgraded.run_for(200)
    for name in ("n1", "n2", "n4"):
        assert not {family + key for family in ("v/", "p/") for key in MOVED} & upgraded.disks[name].keys()
    upgraded.leave_and_return("n4", "n3", by="n1")
    assert read(upgraded, MOVED) == [None, None, {}]
    assert read(upgraded, LIVE) == live


def names(log: bytes | None) -> list[str]:
    return (log or b"").decode().split(";")[:-1]


def test_transactions_in_progress(tmp_path: Path) -> None:
    """Locks, decisions, and commits that not all keys know: each transaction ends whole, as decided."""
    cluster = opened("transactions.tar.xz", tmp_path)
    records = [record for disk in cluster.disks.values() for record in disk.values()]
    states = [record.state for record in records if isinstance(record, Acceptor) and record.state is not None]
    locks = [state.lock for state in states if state.lock is not None]
    decided = {
        (node, int(key.removeprefix(DECISIONS)))
        for node, disk in cluster.disks.items()
        for key in disk
        if key.startswith(DECISIONS)
    }
    assert {lock.way for lock in locks} == {"consensus", "two-phase"}
    assert any(state.committed for state in states)
    committed = {names(lock.after)[-1] for lock in locks if lock.transaction in decided}
    assert committed
    for name in cluster.names:
        cluster.restart(name)
    cluster.run_until(lambda: cluster.serving() == list(cluster.names))
    cluster.run_for(10)
    clients = json.loads((tmp_path / "clients.json").read_text())
    logs: dict[str, list[str]] = {}
    for key in {key for keys in clients["asked"].values() for key in keys}:
        found = cluster.call("n2", Get(key, "linearizable"), 5_000)
        assert isinstance(found, Found), found
        logs[key] = names(found.value)
    for client, keys in clients["asked"].items():
        counts = {logs[key].count(client) for key in keys}
        assert counts == {1} or (counts == {0} and client not in {*clients["ok"], *committed}), (client, logs)
    assert [node.status()["transactions_in_doubt"] for node in cluster.nodes.values()] == [[]] * 4
    assert not any(key.startswith(DECISIONS) for disk in cluster.disks.values() for key in disk)


@pytest.mark.parametrize("archive", ["format-3.tar.xz", "format-3-revisions.tar.xz"])
def test_both_kinds_of_format_3(archive: str, tmp_path: Path) -> None:
    cluster = opened(archive, tmp_path)
    for name in cluster.names:
        cluster.restart(name)
    cluster.run_for(1)
    levels = dict.fromkeys(["plain", "a", "b"], "linearizable") | dict.fromkeys(["cell", "votes/a"], "quorum")
    assert read(cluster, levels) == [*[b"old"] * 4, 3]
    assert version_of(cluster.call("n1", Get("account/1", "linearizable")).value) == 1
    assert cluster.call("n1", Get("plain", "linearizable", revisions=True)).revision
    if "revisions" in archive:
        assert cluster.call("n1", Get("short", "linearizable")).value is None
        long = cluster.call("n1", Get("long", "linearizable", revisions=True))
        assert (long.value, long.revision, long.expires_ms) == (b"old", 14, 1_942_291_669_511)


@pytest.mark.slow
def test_format_4_with_large_values(tmp_path: Path) -> None:
    cluster = opened("format-4.tar.xz", tmp_path)
    for name in cluster.names:
        cluster.restart(name)
    cluster.run_for(1)
    registers = dict.fromkeys(["plain", "medium", "large"], "linearizable")
    assert read(cluster, registers) == [b"old", b"old " * 2_500, b"old " * 250_000]
    others = dict.fromkeys(["cell", "large-cell", "votes/a"], "quorum")
    assert read(cluster, others) == [b"old", b"old " * 250_000, 3]
    assert version_of(cluster.call("n1", Get("account/1", "linearizable")).value) == 1


@pytest.mark.real
@pytest.mark.parametrize(("name", "nodes"), [("three", 3), ("alone", 1)])
def test_format_7_needs_no_founding(name: str, nodes: int, tmp_path: Path) -> None:
    with tarfile.open(Path(__file__).with_name("format-7.tar.xz")) as packed:
        packed.extractall(tmp_path)
    lab, port = str(tmp_path / name), cluster_port()
    buckets = ["--bucket", f"votes:{nodes}:counter", "--bucket", f"account:{nodes}:stream"]
    assert kv("cluster", "init", lab, "--nodes", str(nodes), "--port", str(port), *buckets).returncode == 0
    founding_order(tmp_path / name / "n1").unlink()
    try:
        assert kv("cluster", "run", lab, "--detach", timeout_s=60).returncode == 0
        reads = (["plain"], ["cell", "--level", "quorum"], ["votes/a"])
        found = [kv("get", *words, "--node", f"127.0.0.1:{port}").stdout for words in reads]
        assert found == ["old\n", "old\n", "3\n"]
        assert "opened" in kv("read", "account/1", "--node", f"127.0.0.1:{port}").stdout
    finally:
        kv("cluster", "stop", lab)
