"""Damages a stopped node's files: flips bits, cuts off an end, or puts back old chunks from a snapshot.

The targets depend only on a seed and on the files' names and sizes. Every result is read back from the files.
Zeros at the end of a file count as free space, since many databases write into files that they have made in
their full size; damage there would have no effect.
(After jepsen.nemesis.file, which flips bits and restores chunks in a few files.)
"""

from __future__ import annotations

import fnmatch
import os
import random
import shutil
import stat
from collections.abc import Iterator
from hashlib import blake2b
from pathlib import Path
from typing import BinaryIO

from stormcellar.harness.hosts.agent.context import OPERATIONS, UNDOERS, Context, HostError, Value

KIND = "snapshot"
CHUNK_BYTES = 4096
BLOCK_BYTES = 1 << 20
SNAPSHOT_BYTES_MAX = 1 << 30
SPARE_BYTES = 64 << 20
"""A snapshot leaves so much free on the host's disk."""


@OPERATIONS.add("files-flip")
def flip(context: Context, args: Value) -> Value:
    """Flips `bits` random bits in the files below `data` that match `files`, with equal probability for each
    bit. `bits`: how many differ now; `struck`: digests before and after, by file."""
    files = [(path, _used_bytes(path)) for path, _ in matching(Path(args["data"]), args["files"])]
    total = sum(size for _, size in files) * 8
    picked = random.Random(args["seed"]).sample(range(total), min(args["bits"], total))
    struck: dict[str, list[str]] = {}
    turned = 0
    for path, size in files:
        inside = sorted(bit for bit in picked if 0 <= bit < size * 8)
        picked = [bit - size * 8 for bit in picked if bit >= size * 8]
        if inside:
            before = digest(path)
            turned += _flip(path, inside)
            struck[str(path.relative_to(args["data"]))] = [before, digest(path)]
    return {"bits": turned, "of_bytes": total // 8, "struck": struck}


@OPERATIONS.add("files-truncate")
def truncate(context: Context, args: Value) -> Value:
    """Cuts the last `bytes` used bytes off the most recently written file below `data` that matches `files`
    and has any. Returns the `file`, its `size` before and after, and how many lost bytes were `not_zero`."""
    files = [path for path, _ in matching(Path(args["data"]), args["files"])]
    files.sort(key=lambda path: (path.stat().st_mtime_ns, str(path)), reverse=True)
    path, end = next(((path, end) for path in files if (end := _used_bytes(path))), (None, 0))
    if path is None:
        return {}
    size, left = path.stat().st_size, max(0, end - args["bytes"])
    with path.open("r+b") as file:
        file.seek(left)
        gone = file.read(end - left)
        file.truncate(left)
        os.fsync(file.fileno())
    not_zero = len(gone) - gone.count(0)
    relative = str(path.relative_to(args["data"]))
    return {"file": relative, "size": [size, path.stat().st_size], "not_zero": not_zero}


@OPERATIONS.add("files-snapshot")
def snapshot(context: Context, args: Value) -> Value:
    """Copies the files below `data` of `node`, also while they are written to, replacing the previous copy.
    Returns the number of `files` and `bytes`."""
    data, copy = Path(args["data"]), _copy(context, args["node"])
    needed = sum(size for _, size in matching(data, "*"))
    free = shutil.disk_usage(context.state_dir).free
    if needed > SNAPSHOT_BYTES_MAX or needed + SPARE_BYTES > free:
        raise HostError(f"{data} has {needed >> 20} MiB: too much for a snapshot with {free >> 20} MiB free")
    context.undo.add(KIND, {"copy": str(copy)})
    _remove(copy)
    copy.mkdir(parents=True)
    copied = [_put(path, copy / path.relative_to(data)) for path, _ in matching(data, "*")]
    return {"files": sum(size is not None for size in copied), "bytes": sum(size or 0 for size in copied)}


@OPERATIONS.add("files-roll-back")
def roll_back(context: Context, args: Value) -> Value:
    """Puts back old chunks from the snapshot, each with probability `fraction`, in files below `data` that
    match `files` and existed then. File sizes do not change. `bytes` differ now in `chunks` chunks, out of
    the `changed` ones."""
    data, copy = Path(args["data"]), _demand(context, args["node"])
    draw = random.Random(args["seed"])
    there = {path.relative_to(data): path for path, _ in matching(data, args["files"])}
    changed = chunks = differ = 0
    for old, _ in matching(copy, "*"):
        path = there.get(old.relative_to(copy))
        if path is None:
            continue
        with old.open("rb") as was, path.open("r+b") as now:
            for at, before, after in _changed(was, now):
                changed += 1
                if draw.random() < args["fraction"]:
                    now.seek(at)
                    now.write(before)
                    chunks += 1
                    differ += sum(before[i] != after[i] for i in range(len(before)))
            now.flush()
            os.fsync(now.fileno())
    return {"changed": changed, "chunks": chunks, "bytes": differ}


@OPERATIONS.add("files-restore")
def restore(context: Context, args: Value) -> Value:
    """Restores all of `data` from the snapshot, as from a backup. `written`: files that differed; `removed`:
    newer files."""
    data, copy = Path(args["data"]), _demand(context, args["node"])
    old = {path.relative_to(copy): path for path, _ in matching(copy, "*")}
    written = removed = 0
    for path, _ in matching(data, "*"):
        if path.relative_to(data) not in old:
            path.unlink()
            removed += 1
    for relative, path in old.items():
        target = data / relative
        if not target.exists() or digest(target) != digest(path):
            _put(path, target)
            written += 1
    return {"written": written, "removed": removed}


@UNDOERS.add(KIND)
def undo(args: Value) -> str:
    copy = Path(args["copy"])
    there = copy.exists()
    _remove(copy)
    return f"{copy} {'was removed' if there else 'does not exist'}"


def matching(directory: Path, pattern: str) -> list[tuple[Path, int]]:
    """Regular files below `directory` whose name or relative path matches, with their sizes, sorted by
    path."""
    found = []
    for folder, _, names in os.walk(directory):
        for name in names:
            path = Path(folder, name)
            relative = str(path.relative_to(directory))
            if fnmatch.fnmatchcase(name, pattern) or fnmatch.fnmatchcase(relative, pattern):
                try:
                    status = path.lstat()
                except FileNotFoundError:
                    continue
                if stat.S_ISREG(status.st_mode):
                    found.append((path, status.st_size))
    return sorted(found)


def digest(path: Path) -> str:
    state = blake2b(digest_size=8)
    with path.open("rb") as file:
        for block in iter(lambda: file.read(BLOCK_BYTES), b""):
            state.update(block)
    return state.hexdigest()


def _used_bytes(path: Path) -> int:
    """The size of a file without the zeros at its end."""
    with path.open("rb") as file:
        at = file.seek(0, os.SEEK_END)
        while at:
            start = max(0, at - BLOCK_BYTES)
            file.seek(start)
            if content := file.read(at - start).rstrip(b"\0"):
                return start + len(content)
            at = start
    return 0


def _flip(path: Path, bits: list[int]) -> int:
    """Returns how many of the bits differ afterwards."""
    with path.open("r+b", buffering=0) as file:
        descriptor = file.fileno()
        before = [os.pread(descriptor, 1, bit // 8)[0] >> bit % 8 & 1 for bit in bits]
        for bit in bits:
            byte = os.pread(descriptor, 1, bit // 8)[0]
            os.pwrite(descriptor, bytes([byte ^ 1 << bit % 8]), bit // 8)
        os.fsync(descriptor)
        after = [os.pread(descriptor, 1, bit // 8)[0] >> bit % 8 & 1 for bit in bits]
    return sum(was != now for was, now in zip(before, after))  # noqa: B905 (not in Python 3.8)


def _changed(was: BinaryIO, now: BinaryIO) -> Iterator[tuple[int, bytes, bytes]]:
    """Chunks of a file that differ from the snapshot: offset, old content, new content. Beyond the old end
    the content was zeros, as on an unwritten disk."""
    for at in range(0, os.fstat(now.fileno()).st_size, CHUNK_BYTES):
        was.seek(at)
        now.seek(at)
        after = now.read(CHUNK_BYTES)
        before = was.read(len(after)).ljust(len(after), b"\0")
        if before != after:
            yield at, before, after


def _put(source: Path, target: Path) -> int | None:
    """Copies a file with its owner and mode, and those of its folders; returns its size, or None if it is
    gone."""
    _make_like(source.parent, target.parent)
    try:
        shutil.copy2(source, target)
        status = source.stat()
    except FileNotFoundError:
        return None
    os.chown(target, status.st_uid, status.st_gid)
    return target.stat().st_size


def _make_like(source: Path, target: Path) -> None:
    """Creates missing folders with the owners and modes of those of `source`."""
    if target.exists():
        return
    _make_like(source.parent, target.parent)
    status = source.stat()
    target.mkdir()
    os.chown(target, status.st_uid, status.st_gid)
    target.chmod(stat.S_IMODE(status.st_mode))


def _copy(context: Context, node: str) -> Path:
    return context.state_dir / "snapshots" / node


def _demand(context: Context, node: str) -> Path:
    copy = _copy(context, node)
    if not copy.exists():
        raise HostError("there is no snapshot to restore from")
    return copy


def _remove(copy: Path) -> None:
    if copy.exists():
        shutil.rmtree(copy)
