from __future__ import annotations

import os
import re
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from stormcellar.harness.hosts.agent.context import Context, HostError
from stormcellar.harness.hosts.agent.faults import file_corruption
from stormcellar.harness.hosts.agent.undo_log import UndoLog
from tests.support.seeds import examples

contents = st.dictionaries(
    st.sampled_from(["a", "b.log", "c.sst", "deep/d.sst"]), st.binary(max_size=9000), min_size=1
)


@pytest.fixture
def context(tmp_path: Path) -> Context:
    state_dir = tmp_path / "ours"
    state_dir.mkdir()
    return Context(state_dir, UndoLog(state_dir / "undo.jsonl"))


@pytest.fixture
def data(tmp_path: Path) -> Path:
    return tmp_path / "data"


def write(data: Path, held: dict[str, bytes]) -> None:
    for path in sorted(data.rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()
    for name, content in held.items():
        (data / name).parent.mkdir(parents=True, exist_ok=True)
        (data / name).write_bytes(content)


def read(data: Path) -> dict[str, bytes]:
    return {str(path.relative_to(data)): path.read_bytes() for path in data.rglob("*") if path.is_file()}


def differing(a: bytes, b: bytes) -> int:
    assert len(a) == len(b)
    return (int.from_bytes(a, "big") ^ int.from_bytes(b, "big")).bit_count()


relaxed = settings(
    suppress_health_check=[HealthCheck.function_scoped_fixture], deadline=None, max_examples=examples(40)
)


@relaxed
@given(held=contents, bits=st.integers(1, 300), seed=st.integers(0, 2**64))
def test_flip_bits_by_seed(
    context: Context, data: Path, held: dict[str, bytes], bits: int, seed: int
) -> None:
    total = sum(len(content.rstrip(b"\0")) for content in held.values())
    results = []
    for _ in range(2):
        write(data, held)
        answer = file_corruption.flip(context, {"data": str(data), "files": "*", "bits": bits, "seed": seed})
        results.append(read(data))
    assert results[0] == results[1]
    changed = {name: differing(held[name], results[0][name]) for name in held}
    assert sum(changed.values()) == answer["bits"] == min(bits, total * 8)
    assert set(answer["struck"]) == {name for name, count in changed.items() if count}
    assert answer["of_bytes"] == total


def test_flip_matching_files_only(context: Context, data: Path, tmp_path: Path) -> None:
    write(data, {"a.sst": b"x" * 100, "b.log": b"x" * 100, "deep/c.sst": b"x" * 100})
    (tmp_path / "foreign.sst").write_bytes(b"x" * 100)
    (data / "link.sst").symlink_to(tmp_path / "foreign.sst")
    file_corruption.flip(context, {"data": str(data), "files": "*.sst", "bits": 500, "seed": 1})
    assert (tmp_path / "foreign.sst").read_bytes() == b"x" * 100
    assert (data / "b.log").read_bytes() == b"x" * 100
    assert b"x" * 100 not in ((data / "a.sst").read_bytes(), (data / "deep/c.sst").read_bytes())
    assert [path.name for path, _ in file_corruption.matching(data, "deep/*")] == ["c.sst"]


def test_flip_without_matching_file(context: Context, data: Path) -> None:
    write(data, {"empty": b""})
    nothing = {"data": str(data), "files": "*.sst", "bits": 5, "bytes": 5, "seed": 1}
    assert file_corruption.flip(context, nothing) == {"bits": 0, "of_bytes": 0, "struck": {}}
    assert file_corruption.truncate(context, {**nothing, "files": "*"}) == {}


@pytest.mark.parametrize(("cut", "left"), [(1, 9), (10, 0), (99, 0)])
def test_truncate_latest_file(context: Context, data: Path, cut: int, left: int) -> None:
    write(data, {"old.log": b"x" * 10, "new.log": b"xxxxxxxx\0\1", "newest.sst": b"x"})
    for at, name in enumerate(("old.log", "new.log", "newest.sst")):
        os.utime(data / name, (at, at))
    answer = file_corruption.truncate(context, {"data": str(data), "files": "*.log", "bytes": cut})
    gone = b"xxxxxxxx\0\1"[left:]
    assert answer == {"file": "new.log", "size": [10, left], "not_zero": len(gone) - gone.count(0)}
    assert read(data) == {"old.log": b"x" * 10, "new.log": b"xxxxxxxx\0\1"[:left], "newest.sst": b"x"}


def test_truncate_file_made_in_full_size(context: Context, data: Path) -> None:
    size = file_corruption.BLOCK_BYTES + 5
    write(data, {"0.wal": b"record".ljust(size, b"\0"), "1.wal": bytes(size)})
    os.utime(data / "0.wal", (1, 1))
    answer = file_corruption.truncate(context, {"data": str(data), "files": "*", "bytes": 2})
    assert answer == {"file": "0.wal", "size": [size, 4], "not_zero": 2}
    assert read(data)["0.wal"] == b"reco"


def test_restore_folder_with_its_mode(context: Context, data: Path) -> None:
    write(data, {"base/1": b"x"})
    (data / "base").chmod(0o700)
    node = {"node": "n1", "data": str(data)}
    file_corruption.snapshot(context, node)
    (data / "base/1").unlink()
    (data / "base").rmdir()
    assert file_corruption.restore(context, node) == {"written": 1, "removed": 0}
    assert (data / "base").stat().st_mode & 0o777 == 0o700


def rolled_back(old: bytes, new: bytes) -> bytes:
    """As long as it is now, and zeros where nothing was then."""
    return old[: len(new)].ljust(len(new), b"\0")


@relaxed
@given(old=contents, new=contents)
def test_roll_back_all_chunks(
    context: Context, data: Path, old: dict[str, bytes], new: dict[str, bytes]
) -> None:
    write(data, old)
    node = {"node": "n1", "data": str(data), "files": "*", "seed": 7}
    assert file_corruption.snapshot(context, node) == {
        "files": len(old),
        "bytes": sum(map(len, old.values())),
    }
    write(data, new)
    answer = file_corruption.roll_back(context, {**node, "fraction": 1.0})
    wanted = {name: rolled_back(old[name], new[name]) if name in old else new[name] for name in new}
    assert read(data) == wanted
    differ = sum(sum(a != b for a, b in zip(new[name], wanted[name], strict=True)) for name in new)
    assert answer["bytes"] == differ
    assert answer["chunks"] == answer["changed"]


def test_roll_back_fraction_of_chunks(context: Context, data: Path) -> None:
    write(data, {"a": b"x" * 4096 * 400})
    node = {"node": "n1", "data": str(data), "files": "*", "seed": 7}
    file_corruption.snapshot(context, node)
    write(data, {"a": b"x" * 4096 * 200 + b"y" * 4096 * 200})
    answer = file_corruption.roll_back(context, {**node, "fraction": 0.5})
    assert answer["changed"] == 200
    assert 70 < answer["chunks"] < 130
    assert answer["bytes"] == answer["chunks"] * 4096 == (data / "a").read_bytes().count(b"x") - 4096 * 200


@relaxed
@given(old=contents, new=contents)
def test_restore_replaces_all_files(
    context: Context, data: Path, old: dict[str, bytes], new: dict[str, bytes]
) -> None:
    write(data, old)
    node = {"node": "n1", "data": str(data)}
    file_corruption.snapshot(context, node)
    write(data, new)
    answer = file_corruption.restore(context, node)
    assert read(data) == old
    assert answer["removed"] == len(new.keys() - old.keys())
    assert answer["written"] == sum(new.get(name) != old[name] for name in old)
    assert file_corruption.restore(context, node) == {"written": 0, "removed": 0}


@pytest.mark.needs("root")
def test_restore_keeps_owner_and_mode(context: Context, data: Path) -> None:
    write(data, {"a": b"x"})
    os.chown(data / "a", 1234, 4321)
    (data / "a").chmod(0o640)
    node = {"node": "n1", "data": str(data)}
    file_corruption.snapshot(context, node)
    (data / "a").unlink()
    file_corruption.restore(context, node)
    status = (data / "a").stat()
    assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (1234, 4321, 0o640)


def test_restore_without_snapshot(context: Context, data: Path) -> None:
    write(data, {"a": b"x"})
    for operation in (file_corruption.roll_back, file_corruption.restore):
        with pytest.raises(HostError, match="there is no snapshot to restore from"):
            operation(context, {"node": "n1", "data": str(data), "files": "*", "fraction": 1, "seed": 1})
    assert read(data) == {"a": b"x"}


def test_snapshot_replaced_and_undone(context: Context, data: Path) -> None:
    node = {"node": "n1", "data": str(data)}
    write(data, {"a": b"1"})
    file_corruption.snapshot(context, node)
    write(data, {"b": b"2"})
    file_corruption.snapshot(context, node)
    assert read(context.state_dir / "snapshots/n1") == {"b": b"2"}
    (entry,) = context.undo.open()
    assert file_corruption.undo(entry.args).endswith("was removed")
    assert not (context.state_dir / "snapshots/n1").exists()
    assert file_corruption.undo(entry.args).endswith("does not exist")
    assert read(data) == {"b": b"2"}


def test_snapshot_of_too_much_data(context: Context, data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(data, {"a": bytes(3 << 20)})
    monkeypatch.setattr(file_corruption, "SNAPSHOT_BYTES_MAX", 2 << 20)
    with pytest.raises(HostError, match=re.escape(f"{data} has 3 MiB: too much for a snapshot")):
        file_corruption.snapshot(context, {"node": "n1", "data": str(data)})
    assert not (context.state_dir / "snapshots").exists()
    assert context.undo.open() == []
