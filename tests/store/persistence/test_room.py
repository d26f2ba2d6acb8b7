"""A full disk: writes are refused, reads work, acknowledged data stays, and the same writes succeed later."""

from __future__ import annotations

import shutil
from collections import namedtuple
from pathlib import Path
from random import Random

import pytest

from stormcellar.store.core.messages import Cell
from stormcellar.store.persistence.storage import NoSpace, RocksStorage
from tests.support import mounts

MB = 1 << 20
CELL = Cell((1, 0, "n1"), b"value")

ON_A_SMALL_DISK = """
import sys
from pathlib import Path
from random import Random
from stormcellar.store.core.messages import Cell
from stormcellar.store.persistence.storage import NoSpace, RocksStorage

disk, reserve = Path(sys.argv[1]), int(sys.argv[2])
ballast = disk / "ballast"  # and the reserve are more than what an engine may have to write when it is opened
ballast.write_bytes(bytes(48 << 20))
value = Random(1).randbytes(4000)

def batch(number):
    return [(f"v/{number}/{i}", Cell((number, i, "n1"), value)) for i in range(50)]

def fill():
    with ballast.open("ab", buffering=0) as more:
        try:
            while more.write(bytes(1 << 16)):
                pass
        except OSError:
            pass

def check(storage, batches):
    for number in range(batches):
        assert all(storage.get(key) == record for key, record in batch(number)), number

storage = RocksStorage(disk / "data", "demo", "n1", reserve)
acknowledged = 0
try:
    while True:
        storage.commit(batch(acknowledged))
        acknowledged += 1
except NoSpace as error:
    print(error)
assert acknowledged > 10
check(storage, acknowledged)
if not reserve:  # the engine has stopped
    for _ in range(1000):  # it may still delete a table after the disk has been filled
        fill()
        try:
            storage.commit(batch(acknowledged))
            acknowledged += 1
        except NoSpace as error:
            print(error)
            if "has 0 MB" in str(error):
                break
else:  # it can also be opened
    storage.close()
    storage = RocksStorage(disk / "data", "demo", "n1", reserve)
    storage.next_boot()
check(storage, acknowledged)
ballast.unlink()
for number in range(acknowledged, acknowledged + 20):
    storage.commit(batch(number))
check(storage, acknowledged + 20)
storage.close()
storage = RocksStorage(disk / "data", "demo", "n1", reserve)
check(storage, acknowledged + 20)
storage.close()
print("done")
"""


@pytest.mark.real
@pytest.mark.parametrize(
    ("reserve", "said"),
    [
        (64 * MB, ("MB of free disk space and needs 32",)),
        (0, ("has no room: IO error: No space left on device", "has 0 MB of free disk space and needs 32")),
    ],
)
@pytest.mark.needs("mounts")
def test_small_disk_fills_and_empties(tmp_path: Path, reserve: int, said: tuple[str, ...]) -> None:
    ended = mounts.run('mount -t tmpfs -o size=128m tmpfs "$1"', ON_A_SMALL_DISK, str(tmp_path), str(reserve))
    assert ended.returncode == 0, ended.stderr
    assert [sentence for sentence in said if sentence not in ended.stdout] == []
    assert ended.stdout.endswith("done\n")


SMALL_RECORDS = """
import sys, time
from pathlib import Path
from random import Random
from stormcellar.store.core.messages import Cell
from stormcellar.store.persistence.storage import RocksStorage

def write(number, size):
    keys, values = Random(number), Random(-number - 1)
    cells = [Cell((number, 0, "n1"), values.randbytes(size) or None) for _ in range(1000)]
    storage.commit([(f"v/{keys.getrandbits(48):x}", cell) for cell in cells])

def gets_room():
    while storage.check_reserve(0):
        if not storage._reclaimer.has_garbage and not storage._reclaimer.idle.locked():
            return not storage.check_reserve(0)
        time.sleep(0.01)
    return True

storage = RocksStorage(Path(sys.argv[1]) / "data", "demo", "n1", 64 << 20)
batches = 0
while gets_room():
    write(batches, 100)
    batches += 1
storage.close()
storage = RocksStorage(Path(sys.argv[1]) / "data", "demo", "n1", 64 << 20)
for number in range(batches // 2):
    write(number, 0)
    storage.check_reserve(0)
assert gets_room()
print(batches)
storage.close()
"""


@pytest.mark.real
@pytest.mark.needs("mounts")
def test_scattered_deletions_free_space(tmp_path: Path) -> None:
    """The records take more space than the reserve, so they cannot be compacted in one step."""
    ended = mounts.run('mount -t tmpfs -o size=220m tmpfs "$1"', SMALL_RECORDS, str(tmp_path), timeout_s=500)
    assert ended.returncode == 0, ended.stderr
    assert int(ended.stdout) > 700


@pytest.mark.slow
def test_distant_deletions_rewrite_few_tables(tmp_path: Path) -> None:
    """The engine's own full compaction would also rewrite all tables between them, in one step."""
    storage = RocksStorage(tmp_path, "demo", "n1")
    storage._reclaim()
    for number in range(100):
        cells = [Cell(CELL.stamp, Random(f"{number}/{at}").randbytes(50_000)) for at in range(20)]
        storage.commit([(f"v/{at:02}/{number:02}", cell) for at, cell in enumerate(cells)])
    storage._reclaim()
    before = {table["name"]: table["size"] for table in storage._db.live_files()}
    storage.commit([("v/00/50", None), ("v/19/50", None)])
    storage._reclaim()
    after = {table["name"]: table["size"] for table in storage._db.live_files()}
    storage.close()
    assert sum(before[name] for name in before.keys() - after.keys()) < 32 * MB
    assert sum(after.values()) < sum(before.values()) - 90_000


Usage = namedtuple("Usage", "free")


def test_reserve_and_its_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    free = [100 * MB]
    monkeypatch.setattr(shutil, "disk_usage", lambda directory: Usage(free[0]))
    storage = RocksStorage(tmp_path, "demo", "n1", reserve_bytes=40 * MB)
    is_on_reserve = []
    for free[0] in (40 * MB, 40 * MB - 1, 49 * MB, 50 * MB, 40 * MB):
        is_on_reserve.append(storage.check_reserve(0))
    assert is_on_reserve == [False, True, True, False, False]
    assert storage.check_reserve(waiting_bytes=1)
    free[0] = 20 * MB
    storage.commit([("v/a", CELL)])
    free[0] -= 1
    with pytest.raises(NoSpace):
        storage.commit([("v/b", CELL)])
    assert storage.scan("v/", "", 9) == ["v/a"]
    storage.close()


class Stopped:
    """The engine after a write to a full disk: readable, but without further writes."""

    def __init__(self, engine: object) -> None:
        self._engine = engine

    def __getattr__(self, name: str) -> object:
        return getattr(self._engine, name)

    def write(self, batch: object, options: object) -> None:
        raise Exception("IO error: No space left on device: While appending to file: 000004.log")


def test_engine_reopens_after_full_disk(tmp_path: Path) -> None:
    storage = RocksStorage(tmp_path, "demo", "n1")
    storage.commit([("v/a", CELL)])
    storage._db = Stopped(storage._db)  # type: ignore[assignment]
    with pytest.raises(NoSpace, match="has no room"):
        storage.commit([("v/b", CELL)])
    assert storage.get("v/a") == CELL
    assert storage.scan("v/", "", 9) == ["v/a"]
    storage.commit([("v/b", CELL)])
    assert storage.scan("v/", "", 9) == ["v/a", "v/b"]
    storage.close()


def test_reads_while_reopen_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    storage = RocksStorage(tmp_path, "demo", "n1")
    storage.commit([("v/a", CELL)])
    storage._db = Stopped(storage._db)  # type: ignore[assignment]

    def no_room() -> object:
        raise NoSpace("no room")

    with monkeypatch.context() as patch:
        patch.setattr(storage, "_open", no_room)
        for _ in range(3):
            with pytest.raises(NoSpace):
                storage.commit([("v/b", CELL)])
            assert storage.get("v/a") == CELL
            assert storage.scan("v/", "", 9) == ["v/a"]
    storage.commit([("v/b", CELL)])
    assert storage.scan("v/", "", 9) == ["v/a", "v/b"]
    storage.close()
