"""An unfinished write is no damage, and a synced write that is gone always is."""

import os
import random
import shutil
from contextlib import closing

import pytest

from stormcellar.store.core.messages import Cell
from stormcellar.store.persistence.files import RECORDS
from stormcellar.store.persistence.stopped import StoppedStorage
from stormcellar.store.persistence.storage import Damaged, RocksStorage
from stormcellar.store.persistence.wal import SECTOR_BYTES
from tests.support.seeds import seeds


def opened(directory):
    return RocksStorage(directory, "demo", "n1")


def the_only(directory, pattern):
    (file,) = (directory / RECORDS).glob(pattern)
    return file


def engine_files(directory):
    names = ("*.log", "*.sst", "MANIFEST-*", "CURRENT")
    return {file.name: file.read_bytes() for name in names for file in (directory / RECORDS).glob(name)}


class Writer:
    """Commits records of random sizes, of which some consist of zeros."""

    def __init__(self, directory, seed):
        self.rng = random.Random(seed)
        self.directory = directory / "running"
        self.storage = opened(self.directory)
        self.written = {}

    def commit(self, count=1):
        for _ in range(count):
            size = self.rng.randrange(self.rng.choice((50, 2_000, 40_000, 100_000)))
            value = self.rng.choice((self.rng.randbytes, bytes))(size)
            key = f"v/{len(self.written)}"
            self.written[key] = Cell((1, 0, "n1"), value)
            self.storage.commit([(key, self.written[key])])

    def killed(self):
        copy = self.directory.with_name("killed")
        shutil.copytree(self.directory, copy)
        self.storage.close()
        return copy


def blank_some_sectors(file, start, end, rng):
    """Returns whether that has changed anything."""
    before = file.read_bytes()
    content, unit = bytearray(before), rng.choice((SECTOR_BYTES, 4096))
    sectors = range(start - start % unit, end, unit)
    for sector in rng.sample(sectors, rng.choice((1, rng.randint(1, len(sectors))))):
        first, last = max(sector, start), min(sector + unit, end)
        content[first:last] = bytes(last - first)
    file.write_bytes(content)
    return content != before


def assert_has(directory, written):
    storage = opened(directory)
    try:
        assert {key: storage.get(key) for key in written} == written
    finally:
        storage.close()


@pytest.mark.parametrize("seed", seeds(60))
def test_sectors_arrive_in_any_order(tmp_path, seed):
    writer = Writer(tmp_path, seed)
    writer.commit(writer.rng.randrange(6))
    acknowledged, start = dict(writer.written), the_only(writer.directory, "*.log").stat().st_size
    synced = the_only(writer.directory, "SYNCED").read_bytes()
    writer.commit()
    killed = writer.killed()
    the_only(killed, "SYNCED").write_bytes(synced)
    log = the_only(killed, "*.log")
    if writer.rng.random() < 0.3:
        os.truncate(log, writer.rng.randint(start + 1, log.stat().st_size))
    blank_some_sectors(log, start, log.stat().st_size, writer.rng)
    assert_has(killed, acknowledged)
    assert_has(killed, acknowledged)


@pytest.mark.parametrize("has_synced_file", [True, False])
@pytest.mark.parametrize("seed", seeds(30))
def test_blank_sectors_in_synced_writes(tmp_path, seed, has_synced_file):
    """Without the file `SYNCED`, as after a power failure, only a later write proves the damage."""
    writer = Writer(tmp_path, seed)
    writer.commit(writer.rng.randint(1, 6))
    end = the_only(writer.directory, "*.log").stat().st_size
    if not has_synced_file:
        writer.commit()
        the_only(writer.directory, "SYNCED").unlink()
    killed = writer.killed()
    if blank_some_sectors(the_only(killed, "*.log"), 0, end, writer.rng):
        before = engine_files(killed)
        with pytest.raises(Damaged):
            opened(killed)
        assert engine_files(killed) == before
    else:
        assert_has(killed, writer.written)


LOSSES = {
    "the log is deleted": lambda directory: the_only(directory, "*.log").unlink(),
    "the log is emptied": lambda directory: os.truncate(the_only(directory, "*.log"), 0),
    "the log loses a byte": lambda directory: cut(the_only(directory, "*.log"), 1),
    "the log's last sector is blank": lambda directory: blank_last_sector(the_only(directory, "*.log")),
    "the manifest forgets a table": lambda directory: cut(the_only(directory, "MANIFEST-*"), 40),
}


def blank_last_sector(file):
    content = file.read_bytes()
    file.write_bytes(content[: (len(content) - 1) // SECTOR_BYTES * SECTOR_BYTES].ljust(len(content), b"\0"))


def cut(file, count):
    os.truncate(file, file.stat().st_size - count)


@pytest.mark.parametrize("loss", LOSSES)
def test_synced_writes_are_gone(tmp_path, loss):
    writer = Writer(tmp_path, 1)
    writer.storage.close()
    writer.storage = opened(writer.directory)  # the first table has the owner, without which nothing opens
    writer.commit(3)
    writer.storage._db.flush()
    writer.commit(3)
    writer.storage.commit([("v/last", Cell((1, 0, "n1"), b"x" * 2_000))])
    killed = writer.killed()
    with closing(StoppedStorage(killed)) as salvaged:
        assert not salvaged.damage
    LOSSES[loss](killed)
    with closing(StoppedStorage(killed)) as salvaged:
        assert salvaged.damage
    before = engine_files(killed)
    with pytest.raises(Damaged, match="a part of them is gone"):
        opened(killed)
    assert engine_files(killed) == before


def test_unfinished_write_in_manifest(tmp_path):
    """The log stays until the manifest has the table that replaces it."""
    writer = Writer(tmp_path, 1)
    writer.commit(3)
    before = tmp_path / "before"
    shutil.copytree(writer.directory, before)
    writer.storage._db.flush()
    killed = writer.killed()
    shutil.copy(the_only(before, "*.log"), killed / RECORDS)
    manifest, start = the_only(killed, "MANIFEST-*"), the_only(before, "MANIFEST-*").stat().st_size
    content = manifest.read_bytes()
    manifest.write_bytes(content[:start] + bytes(len(content) - start))
    assert_has(killed, writer.written)


def test_damaged_synced_file_is_ignored(tmp_path):
    writer = Writer(tmp_path, 1)
    writer.commit(3)
    killed = writer.killed()
    the_only(killed, "SYNCED").write_bytes(b"\xff" * 12)
    assert_has(killed, writer.written)


def test_crash_while_cutting(tmp_path):
    writer = Writer(tmp_path, 1)
    writer.commit(3)
    killed = writer.killed()
    log = the_only(killed, "*.log")
    log.rename(f"{log}.uncut")
    assert_has(killed, writer.written)
