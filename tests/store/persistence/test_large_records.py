"""Large records are kept apart, so that they slow down neither scans nor the node."""

from __future__ import annotations

import shutil
import sys
from contextlib import closing
from itertools import permutations
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Cell
from stormcellar.store.persistence import storage as storage_module
from stormcellar.store.persistence.storage import RocksStorage, Stalled

KEYS = [f"v/{number:02}" for number in range(12)]


def cell(size: int) -> Cell:
    return Cell((1, 0, "n1"), Random(size).randbytes(size))


def opened(directory: Path) -> closing[RocksStorage]:
    return closing(RocksStorage(directory, "demo", "n1"))


def fill(directory: Path, size: int, data_format: int = 5) -> None:
    with pytest.MonkeyPatch.context() as release:
        if data_format == 4:
            release.setattr(storage_module, "_FORMAT", 4)
            release.setattr(storage_module, "_INLINE_BYTES_MAX", 1 << 30)
            release.setattr(storage_module, "_BLOB_BYTES", 1 << 30)
        with opened(directory) as storage:
            storage.commit([(key, cell(size)) for key in KEYS])


def bytes_read() -> int:
    return int(Path("/proc/thread-self/io").read_text().split()[1])


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts the bytes that a thread reads")
@pytest.mark.parametrize("data_format", [4, 5])
@pytest.mark.parametrize("size", [20_000, 1 << 20])
def test_scan_reads_no_large_value(tmp_path: Path, size: int, data_format: int) -> None:
    fill(tmp_path, size, data_format)
    with opened(tmp_path) as storage:
        before = bytes_read()
        assert storage.scan("", "", 100) == KEYS
        assert bytes_read() - before < size
        assert {storage.get(key) for key in KEYS} == {cell(size)}


def test_upgrade_waits_for_room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(tmp_path, 20_000, data_format=4)
    usage = SimpleNamespace()
    monkeypatch.setattr(shutil, "disk_usage", lambda directory: usage)
    for usage.free, is_moved in (50 << 20, False), (50 << 30, True):
        with opened(tmp_path) as storage:
            assert (b"l/r/v/00" in storage._db) == is_moved
            assert {storage.get(key) for key in KEYS} == {cell(20_000)}


def test_record_changes_its_size(tmp_path: Path) -> None:
    large = cell(200_000)
    with opened(tmp_path) as storage:
        for before, after in permutations([None, cell(5), cell(1_500), large], 2):
            storage.commit([("v/k", before)])
            storage.scan("", "", 9)
            storage.commit([("v/k", after)])
            assert storage.get("v/k") == after
            assert (b"l/r/v/k" in storage._db) == (after is large)


def test_damaged_large_record(tmp_path: Path) -> None:
    fill(tmp_path, 200_000)
    blob = min(tmp_path.rglob("*.blob"))
    content = bytearray(blob.read_bytes())
    content[100_000] ^= 1
    blob.write_bytes(content)
    with opened(tmp_path) as storage:
        storage._db.delete(b"l/r/v/01")
        assert storage.scan("", "", 100) == KEYS
        for key in KEYS[:2]:
            with pytest.raises(DamagedRecord):
                storage.get(key)
        assert storage.get(KEYS[2]) == cell(200_000)


@pytest.mark.slow
def test_stalled_engine_refuses_commit(tmp_path: Path) -> None:
    batch = [(key, cell(200_000)) for key in KEYS]
    with closing(RocksStorage(tmp_path, "demo", "n1", blocks=False)) as storage:
        storage._db.set_options({"write_buffer_size": "65536", "max_write_buffer_number": "2"})

        def outrun_flushes() -> None:
            for _ in range(1_000):
                storage.commit(batch)

        with pytest.raises(Stalled):
            outrun_flushes()
        storage._db.flush()
        storage.commit([("v/k", cell(5))])
        assert storage.scan("v/k", "", 9) == ["v/k"]
