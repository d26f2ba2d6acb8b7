"""`kv salvage` dumps what stopped nodes hold, and says which writes may be missing."""

import json
import tarfile
from datetime import date
from pathlib import Path

import pytest
from msgspec.structs import replace

from stormcellar.store.__main__ import main
from stormcellar.store.config import NodeConfig, to_toml
from stormcellar.store.core.identity.cluster_id import CLUSTER_ID
from stormcellar.store.core.identity.vouching import ACCUSERS
from stormcellar.store.core.messages import (
    Acceptor,
    Access,
    Cell,
    Delete,
    Hint,
    Note,
    Put,
    Transact,
)
from stormcellar.store.net.address import Address
from stormcellar.store.persistence.damage import quarantine
from stormcellar.store.persistence.storage import RocksStorage
from tests.support.scripted_driver import ScriptedDriver

LIN = "linearizable"
COMPLETE = "has every write"


def started(nodes=3):
    """A cluster whose nodes have stored a layout."""
    cluster = ScriptedDriver(nodes)
    cluster.admin("n1", "bucket", bucket="b", n="3", conflict="lww")
    cluster.run_for(3)
    return cluster


def stored(cluster, folder, *names, of="demo"):
    """Writes the disks of these nodes into directories, and returns those."""
    for name in names:
        storage = RocksStorage(folder / name, of, name)
        storage.commit(list(cluster.disks[name].items()))
        storage.close()
    return [folder / name for name in names]


@pytest.fixture
def salvage(capsys):
    def run(*arguments, status=0):
        """The values of the dump by key, and the messages."""
        assert main(["salvage", *map(str, arguments)]) == status
        out, err = capsys.readouterr()
        if not out:
            return None, err
        _, *lines, last = map(json.loads, out.splitlines())
        assert last == {"end": True, "keys": len(lines)}
        return {line["key"]: line.get("value") for line in lines}, err

    return run


def files(folder):
    return {
        path: (path.read_bytes(), path.stat().st_mtime_ns) for path in folder.rglob("*") if path.is_file()
    }


@pytest.mark.parametrize("level", [LIN, "quorum"])
def test_survivors_complement_each_other(tmp_path, salvage, level):
    cluster = started()
    for key in ("changed", "deleted"):
        cluster.call("n1", Put(key, b"old", level))
    cluster.run_for(1)
    cluster.stop("n3")
    for body in (Put("changed", b"new", level), Delete("deleted", level), Put("new", b"new", level)):
        cluster.call("n1", body)
    n1, n3 = stored(cluster, tmp_path, "n1", "n3")
    before = files(tmp_path)
    values, said = salvage(n3, n3)
    assert values == {"changed": "old", "deleted": "old"}
    assert "the data of n1, n2 are not" in said
    assert "all of the keys lack any write that these nodes missed" in said
    values, said = salvage(n3, n1)
    assert values == {"changed": "new", "new": "new"}
    assert COMPLETE in said
    assert salvage(n1, "--prefix", "n")[0] == {"new": "new"}
    assert files(tmp_path) == before


def test_keys_without_a_survivor(tmp_path, salvage):
    cluster = started(6)
    keys = [f"k{number}" for number in range(20)]
    for key in keys:
        cluster.call("n1", Put(key, b"v", "all"))
    values, said = salvage(*stored(cluster, tmp_path, "n1"))
    assert set(values) == {key for key in keys if "n1" in cluster.replicas(key)}
    assert "% of the keys have no owner among these nodes" in said


def test_other_copies_only_fill_gaps(tmp_path, salvage):
    """A former owner and a hint have keys that the owners have deleted and forgotten."""
    cluster = started(4)
    cluster.stop("n4")
    cluster.admin("n1", "leave", node="n4")
    cell = Cell((1, 0, "n1"), b"old")
    cluster.disks["n4"]["v/left"] = cell
    cluster.disks["n1"]["h/n2/hinted"] = Hint("n2", cell, 0)
    n1, n2, n4 = stored(cluster, tmp_path, "n1", "n2", "n4")
    assert salvage(n1, n2, n4)[0] == {}
    assert salvage(n1, n4)[0] == {"left": "old", "hinted": "old"}


def test_emptied_node_covers_nothing(tmp_path, salvage):
    cluster = started()
    cluster.isolate("n2")
    cluster.wipe("n2")
    cluster.run_for(1)
    assert COMPLETE not in salvage(*stored(cluster, tmp_path, "n1", "n2"))[1]


def test_emptied_first_node_covers_nothing(tmp_path, salvage):
    cluster = ScriptedDriver(3)
    cluster.run_for(1)
    cluster.isolate("n2")
    cluster.wipe("n2")
    cluster.run_for(1)
    n1, n2, n3 = stored(cluster, tmp_path, "n1", "n2", "n3")
    peers = {name: Address("127.0.0.1", port) for port, name in enumerate(cluster.names, 1)}
    config = NodeConfig(name="n1", cluster="demo", listen=peers["n1"], data=n1, peers=peers)
    (tmp_path / "n1.toml").write_text(to_toml(config))
    assert COMPLETE not in salvage(tmp_path / "n1.toml", n2)[1]
    assert COMPLETE in salvage(tmp_path / "n1.toml", n3)[1]


def test_older_copy_covers_nothing(tmp_path, salvage):
    cluster = started()
    cluster.disks["n2"][ACCUSERS] = Note(([cluster.nodes["n1"].instance_id], []))
    assert COMPLETE not in salvage(*stored(cluster, tmp_path, "n1", "n2"))[1]


@pytest.mark.slow
@pytest.mark.parametrize("way", ["consensus", "two-phase"])
def test_transaction_is_whole_at_any_moment(tmp_path, salvage, way):
    cluster = started()
    cluster.call("n1", Transact((Access("write", "a", b"old"), Access("write", "b", b"old"))))
    cluster.run_for(1)
    responses, seen = [], []
    cluster.ask(
        "n1", Transact((Access("write", "a", b"new"), Access("write", "b", b"new")), way), responses.append
    )
    for moment in range(60):
        cluster.advance()
        states = [cluster.disks[name][key].state for name in ("n2", "n3") for key in ("p/a", "p/b")]
        if (states, bool(responses)) not in seen:
            seen.append((states, bool(responses)))
            values, said = salvage(*stored(cluster, tmp_path / str(moment), "n2", "n3"))
            assert values["a"] == values["b"]
            assert values["a"] == "new" or not responses or "may have committed: 'a', 'b'" in said
    assert values["a"] == "new"


def test_expired_keys_are_left_out(tmp_path, salvage):
    cluster = started()
    for key, expires_ms in (("past", 1), ("future", 1 << 50)):
        cluster.call("n1", Put(key, b"v", LIN))
        held = cluster.disks["n1"][f"p/{key}"]
        state = replace(held.state, expires_ms=expires_ms)
        cluster.disks["n1"][f"p/{key}"] = Acceptor(held.promised, held.accepted, state)
    assert salvage(*stored(cluster, tmp_path, "n1"))[0] == {"future": "v"}


def test_damage_costs_few_keys(tmp_path, salvage):
    cluster = started()
    for number in range(600):
        cluster.disks["n1"][f"v/{number:04}"] = Cell((1, 0, "n1"), b"%d" % number**30)
    [n1] = stored(cluster, tmp_path, "n1")
    RocksStorage(n1, "demo", "n1").close()  # opening turns the log into a table
    table = max(n1.glob("records/*.sst"), key=lambda path: path.stat().st_size)
    content = bytearray(table.read_bytes())
    content[len(content) // 2] ^= 0x10
    table.write_bytes(content)
    aside = quarantine(n1, date(2026, 1, 1))
    cluster.disks["n1"] = {key: held for key, held in cluster.disks["n1"].items() if key < "v/"}
    stored(cluster, tmp_path, "n1")
    assert f"{aside} has earlier records" in salvage(n1)[1]
    values, said = salvage(n1, aside, status=1)
    assert 500 < len(values) < 600
    assert {"0000", "0599"} <= values.keys()
    assert f"{aside} is damaged" in said


def test_directory_of_earlier_release(tmp_path, salvage):
    with tarfile.open(Path(__file__).parents[1] / "persistence" / "format-1.tar.xz") as packed:
        packed.extractall(tmp_path)
    values, _ = salvage(*[tmp_path / name for name in ("n1", "n2", "n3", "n4")])
    assert values["live-0"] == values["live-register-0"] == "old"
    assert values.keys().isdisjoint(["deleted-1", "deleted-register-0", "users/deleted-11"])


@pytest.mark.slow
def test_mistakes_are_refused(tmp_path, salvage):
    assert "not the data directory" in salvage(tmp_path, status=254)[1]
    assert not list(tmp_path.iterdir())
    ours, theirs = stored(started(), tmp_path, "n1"), stored(started(), tmp_path, "n2", of="other")
    assert "different clusters" in salvage(*ours, *theirs, status=254)[1]
    restored = started()
    restored.disks["n3"][CLUSTER_ID] = Note(7)
    assert "different clusters" in salvage(*ours, *stored(restored, tmp_path, "n3"), status=254)[1]
    first = stored(ScriptedDriver(3), tmp_path / "first", "n1")
    assert "name the configuration file" in salvage(*first, status=254)[1]
