"""The store of release 0.7.0: its directories, in data format 5, and a dump.

In `first-layout`, four real nodes have the value "old" in `plain`, in `cell`, and in `long`, which has a TTL
of some years. `large` has 200 kB, and `deleted` was deleted. In `later-layout`, the same nodes also have two
buckets, with `votes/a` and `account/1`, and `dump.jsonl` is from there. The node n5 ran alone, first without
and then with buckets. All nodes were killed.
"""

import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from stormcellar.store.cli.dump_file import DumpFile
from stormcellar.store.core.data.streams import version_of
from stormcellar.store.core.machine import WrongDirectory
from stormcellar.store.core.messages import Done, Get, Put
from stormcellar.store.core.options import SECOND
from stormcellar.store.persistence.storage import RocksStorage, StorageError
from tests.support.random_driver import MemoryDisk
from tests.support.releases import ScriptedHosts
from tests.support.scripted_driver import BEGIN
from tests.support.visitors import VISITOR, Directory

NAMES = ("n1", "n2", "n3", "n4")
LATER_NANOS = 1_799_000_000 * SECOND
LARGE = b"old " * 50_000
REGISTERS = {"plain": b"old", "long": b"old", "large": LARGE, "deleted": None}

pytestmark = pytest.mark.slow


@pytest.fixture
def folder(tmp_path):
    with tarfile.open(Path(__file__).parent / "cdaf0941" / "store.tar.xz") as packed:
        packed.extractall(tmp_path)
    return tmp_path


def records(directory):
    with closing(RocksStorage(directory, "demo", directory.name)) as storage:
        return MemoryDisk({key: storage.get(key) for key in storage.scan("", "", 10_000)})


def started(folder):
    """The nodes still behave as those of the earlier release."""
    cluster = ScriptedHosts(4, earlier=NAMES)
    for name in NAMES:
        cluster.stop(name)
        cluster.disks[name] = records(folder / name)
        cluster.clock_lag[name] = BEGIN - LATER_NANOS
    cluster.messages.clear()
    for name in NAMES:
        cluster.restart(name)
    return cluster


def assert_has_old_values(cluster, node):
    assert {key: cluster.call(node, Get(key, "linearizable"), 3_000).value for key in REGISTERS} == REGISTERS
    assert cluster.call(node, Get("cell", "quorum")).value == b"old"


@pytest.mark.parametrize("layout", ["first-layout", "later-layout"])
def test_one_node_at_a_time(folder, layout):
    cluster = started(folder / layout)
    for name in NAMES:
        assert cluster.ids() == {0}
        cluster.upgrade(name)
        cluster.crash(name)
        assert_has_old_values(cluster, name)
        assert isinstance(cluster.call(name, Put(name, b"new", "linearizable")), Done)
    cluster.run_for(10)
    assert len(cluster.ids() - {0}) == len(cluster.ids()) == 1
    assert not any(node.status()["strangers"] for node in cluster.nodes.values())
    if layout == "later-layout":
        assert cluster.call("n1", Get("votes/a", "quorum")).count == 3
        assert version_of(cluster.call("n1", Get("account/1", "linearizable")).value) == 1


@pytest.mark.parametrize("is_written", [False, True])
def test_interrupted_upgrade(folder, is_written, monkeypatch):
    """The only write of the upgrade is the new format number."""
    directory, write = folder / "later-layout" / "n1", RocksStorage._write

    def crash(storage, *arguments):
        if is_written:
            write(storage, *arguments)
        raise StorageError("the power has failed")

    with monkeypatch.context() as patch:
        patch.setattr(RocksStorage, "_write", crash)
        with pytest.raises(StorageError, match="power"):
            records(directory)
    assert_has_old_values(started(directory.parent), "n1")


def test_used_directories_stay_out(folder):
    cluster = started(folder / "later-layout")
    for name in NAMES:
        cluster.upgrade(name)
    cluster.run_for(10)
    with pytest.raises(WrongDirectory), cluster.visited_by(Directory("n5", records(folder / "tried/n5"), 2)):
        pass
    with cluster.visited_by(Directory("n5", records(folder / "tried-with-buckets/n5"), 2)):
        failed = cluster.admin("n1", "join", node="n5", birth=cluster.instance_id(VISITOR), address=VISITOR)
        assert failed.code == "bad-request"
    assert_has_old_values(cluster, "n1")


def test_old_directory_as_rollback(folder):
    cluster = started(folder / "first-layout")
    for name in NAMES:
        cluster.upgrade(name)
    cluster.run_for(10)
    cluster.disks["n2"] = records(folder / "first-layout" / "n2")
    cluster.crash("n2")
    cluster.run_for(2)
    assert cluster.nodes["n2"].status()["standing"] == "rolled-back"


def test_dump_is_read_whole(folder):
    with closing(DumpFile(str(folder / "dump.jsonl"))) as dump:
        contents = {entry.key: entry.content for entry in dump}
    assert [bucket.name for bucket in dump.buckets] == ["account", "votes"]
    assert [contents[key].value for key in ("plain", "cell", "long", "large")] == [*[b"old"] * 3, LARGE]
    assert (contents["long"].expires_ms, contents["votes/a"].count) == (2_058_170_788_960, 3)
    assert version_of(contents["account/1"].value) == 1
