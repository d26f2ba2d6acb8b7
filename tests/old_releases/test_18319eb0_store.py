"""The store of release 0.8.0: its directories, in data format 6, and a dump.

In `first-layout`, three real nodes have the value "old" in `plain`, in `cell`, and in `long`, which has a TTL
of some years. `large` has 200 kB, and `deleted` was deleted. In `later-layout`, they also have two buckets,
with `votes/a` and `account/1`, and n4 has joined them. `dump.jsonl` is from there. All nodes were killed.
"""

import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from stormcellar.store.__main__ import main
from stormcellar.store.cli.dump_file import DumpFile
from stormcellar.store.core.data.streams import version_of
from stormcellar.store.core.gossip.addresses import ADDRESSES
from stormcellar.store.core.messages import Done, Get, Put, Request
from stormcellar.store.core.options import SECOND
from stormcellar.store.net.wire import decode_request
from stormcellar.store.persistence.storage import NotOwned, RocksStorage
from tests.support.addressed import AddressedDriver, Config
from tests.support.random_driver import MemoryDisk

OLD = {f"n{number}": f"127.0.0.1:700{number}" for number in range(1, 5)}
NEW = {name: f"new-{name}" for name in OLD}
FIRST = ("n1", "n2", "n3")
LATER_NANOS = 1_800_000_000 * SECOND
LARGE = b"old " * 50_000
REGISTERS = {"plain": b"old", "long": b"old", "large": LARGE, "deleted": None}
layouts = pytest.mark.parametrize("layout", ["first-layout", "later-layout"])

pytestmark = pytest.mark.slow


@pytest.fixture
def folder(tmp_path):
    with tarfile.open(Path(__file__).parent / "18319eb0" / "store.tar.xz") as packed:
        packed.extractall(tmp_path)
    return tmp_path


def empty_driver():
    cluster = AddressedDriver()
    for name in FIRST:
        cluster.stop(name)
    cluster.messages.clear()
    cluster.wall_at_start = LATER_NANOS
    return cluster


def start(cluster, folder, addresses):
    """Starts the nodes in `folder` with a configuration for these addresses, and returns theirs."""
    started = []
    for directory in sorted(folder.glob("n?")):
        name, address = directory.name, addresses[directory.name]
        joined = Config(name, {}, (addresses["n1"], addresses["n2"]))
        cluster.copy(
            "n1", address, Config(name, {n: addresses[n] for n in FIRST}) if name in FIRST else joined
        )
        with closing(RocksStorage(directory, "demo", name)) as storage:
            cluster.disks[address] = MemoryDisk(
                {key: storage.get(key) for key in storage.scan("", "", 9_999)}
            )
            cluster.boots[address] = storage.next_boot()
        started.append(address)
    for address in started:
        cluster.restart(address)
    return started


def assert_has_old_values(cluster, node):
    assert {key: cluster.call(node, Get(key, "linearizable"), 9_000).value for key in REGISTERS} == REGISTERS
    assert cluster.call(node, Get("cell", "quorum"), 9_000).value == b"old"


@layouts
def test_one_node_at_a_time(folder, layout):
    """Each node restarts on the record of addresses that the release wrote, beside peers that run."""
    cluster = empty_driver()
    addresses = start(cluster, folder / layout, OLD)
    written = {address: cluster.disks[address][ADDRESSES] for address in addresses}
    [cluster_id] = {cluster.nodes[address].identity.cluster_id for address in addresses} - {0}
    for address in addresses:
        cluster.stop(address)
        cluster.run_for(2)
        cluster.disks[address][ADDRESSES] = written[address]
        cluster.as_of_release_0_8([address])
        cluster.restart(address)
        assert_has_old_values(cluster, address)
        assert isinstance(cluster.call(address, Put(address, b"new", "linearizable")), Done)
    for address in addresses:
        node = cluster.nodes[address]
        assert (node.identity.cluster_id, node.status()["strangers"]) == (cluster_id, [])
        assert not node.counters["event_probation-begun"]
    if layout == "later-layout":
        assert cluster.call(OLD["n4"], Get("votes/a", "quorum")).count == 3
        assert version_of(cluster.call(OLD["n4"], Get("account/1", "linearizable")).value) == 1


@layouts
@pytest.mark.parametrize("is_restored", [False, True])
def test_directories_on_new_addresses(folder, layout, is_restored, monkeypatch):
    if is_restored:
        monkeypatch.setattr("os.umask", lambda mask: 0)
        for name in [directory.name for directory in (folder / layout).iterdir()]:
            text = f'name = "{name}"\ncluster = "demo"\nlisten = "{OLD[name]}"\ndata = "{layout}/{name}"\n'
            (folder / f"{name}.toml").write_text(text)
        assert main(["restore", *map(str, folder.glob("*.toml"))]) == 0
    cluster = empty_driver()
    for address in start(cluster, folder / layout, NEW):
        assert_has_old_values(cluster, address)
    cluster.run_for(60)
    assert {target for _, target, _ in cluster.calls}.isdisjoint(OLD.values())


def test_release_refuses_upgraded_directory(folder, monkeypatch):
    """It would serve the clients of a cluster that awaits a load."""
    directory = folder / "later-layout" / "n1"
    with monkeypatch.context() as release:
        release.setattr("stormcellar.store.persistence.storage._FORMAT", 6)
        RocksStorage(directory, "demo", "n1").close()
    RocksStorage(directory, "demo", "n1").close()
    monkeypatch.setattr("stormcellar.store.persistence.storage._FORMAT", 6)
    with pytest.raises(NotOwned, match="format 8"):
        RocksStorage(directory, "demo", "n1")


def test_request_of_its_client():
    """It lacks the field `loads`."""
    sent = b"\x96\x0f\x01\x02\x95\x0a\xa1k\xa3one\x00\xc2\xa0\xc2"
    assert decode_request(sent) == Request(1, 2, Get("k", "one"))


def test_dump_is_read_whole(folder):
    with closing(DumpFile(str(folder / "dump.jsonl"))) as dump:
        contents = {entry.key: entry.content for entry in dump}
    assert [bucket.name for bucket in dump.buckets] == ["account", "votes"]
    assert [contents[key].value for key in ("plain", "cell", "long", "large")] == [*[b"old"] * 3, LARGE]
    assert (contents["long"].expires_ms, contents["votes/a"].count) == (2_058_321_925_406, 3)
    assert version_of(contents["account/1"].value) == 1
