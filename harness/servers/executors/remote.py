"""Takes the files of a job to a worker of Dask, and brings its folders back.

A worker's process has a private copy of our working directory (`harness/search/fuzz/remote/worker.py`). So
a job has the same relative paths there as here, and its reports name the right directories.
"""

from __future__ import annotations

import os
import shutil
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from stormcellar.errors import Failed
from stormcellar.harness.core.records.atomic_write import ArtifactsError
from stormcellar.harness.one_run.server_case import ServerCase

RECORDS: Final = (".json", ".html", ".py")
"""The files of a run directory that name paths. They travel as text, because the paths in any text are
translated on the way. Histories, logs and data keep their bytes."""

T = TypeVar("T")


class PackedFile(NamedTuple):
    """A file with its text or its compressed bytes, or else a folder. Its `path` is relative."""

    path: str
    mode: int
    contents: str | bytes | None


def schedules_of(case: ServerCase) -> list[Path]:
    """The files that an executor reads for this case."""
    return [Path(plan.schedule) for plan in case.plans if plan.schedule]


def with_relative_paths(case: ServerCase) -> ServerCase:
    plans = [replace(plan, schedule=plan.schedule and os.path.relpath(plan.schedule)) for plan in case.plans]
    return replace(case, plans=tuple(plans))


def pack(paths: Sequence[Path]) -> list[PackedFile]:
    """Packs these files and run directories. Where a record names one of them, its path becomes relative."""
    files = []
    for top in filter(Path.exists, paths):
        for path in _tree(top):
            contents: str | bytes | None = None
            if path.parent == top and path.suffix in RECORDS and path.is_file():
                contents = _relative_in(path.read_bytes(), paths).decode(errors="surrogateescape")
            elif path.is_file():
                contents = zlib.compress(path.read_bytes(), 1)
            files.append(PackedFile(os.path.relpath(path), path.stat().st_mode & 0o777, contents))
    return files


def unpack_below(files: Iterable[PackedFile], folder: Path) -> None:
    """Writes the files that a worker has returned. Raises `Failed` for one outside this folder."""
    for file in files:
        if not Path(file.path).resolve().is_relative_to(folder.resolve()):
            raise Failed(f"a worker has returned {file.path}, which is not in {folder}")
        _write(file)


def on_worker(
    work: Callable[[Path], T], folder: Path, inputs: Sequence[PackedFile]
) -> tuple[T, list[PackedFile]]:
    """Does the `work` in its `folder`, and returns its result with all that it has left there and beside."""
    folder.parent.mkdir(parents=True)  # it must be new, because it is removed afterwards
    try:
        for file in inputs:
            _write(file)
        given = set(folder.parent.iterdir())
        result = work(folder)
        return result, pack(sorted(set(folder.parent.iterdir()) - given))
    finally:
        shutil.rmtree(folder.parent, ignore_errors=True)


def _tree(path: Path) -> Iterator[Path]:
    """Links and sockets would mean nothing on another machine."""
    yield path
    if path.is_dir():
        for entry in path.iterdir():
            if not entry.is_symlink() and (entry.is_dir() or entry.is_file()):
                yield from _tree(entry)


def _relative_in(record: bytes, paths: Sequence[Path]) -> bytes:
    for path in paths:
        record = record.replace(msgspec.json.encode(str(path)), msgspec.json.encode(os.path.relpath(path)))
    return record


def _write(file: PackedFile) -> None:
    path = Path(file.path)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        if file.contents is None:
            path.mkdir(file.mode | 0o700, exist_ok=True)
            return
        if isinstance(file.contents, str):
            path.write_bytes(file.contents.encode(errors="surrogateescape"))
        else:
            path.write_bytes(zlib.decompress(file.contents))
        path.chmod(file.mode | 0o600)
    except OSError as error:
        raise ArtifactsError(f"{path} could not be written: {error.strerror or error}") from None
