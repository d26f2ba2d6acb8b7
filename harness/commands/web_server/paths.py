"""The runs below a directory, and safe access to their files: regular files only, and no symbolic links."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO, Final

from stormcellar.harness.core.records.run_dir import RunDir

FILES_MAX: Final = 500
"""The longest list of files of a run."""
RECORDS: Final = ("history.jsonl", "faults.json", "results.json")
DEPTHS: Final = (2, 3)
"""The numbers of path components of a run: WORKLOAD/TIME, or demo-NAME/PART/TIME and pytest/TEST/TIME."""

Name = tuple[str, ...]
"""The path components of a run, relative to the directory of all runs."""


def runs(root: Path) -> list[Name]:
    """Every directory with a plan, newest first. Directories behind or with symbolic links are left out, and
    those inside a run."""
    return sorted(_below(root, ()), key=lambda name: name[::-1], reverse=True)


def _below(folder: Path, name: Name) -> Iterator[Name]:
    if len(name) in DEPTHS and _is_run(folder):
        yield name
    elif len(name) < max(DEPTHS):
        for inner in _folders(folder):
            yield from _below(folder / inner, (*name, inner))


def run_dir(root: Path, name: Sequence[str]) -> RunDir | None:
    """The run with that name, or None."""
    if len(name) not in DEPTHS or not all(map(_is_name, name)):
        return None
    run = root
    for part in name:
        run = run / part
        if _kind(run) != stat.S_IFDIR:
            return None
    return RunDir(run) if _is_run(run) else None


def files(run: RunDir) -> list[tuple[str, int]]:
    """The files of a run as (relative path, bytes)."""
    found: list[tuple[str, int]] = []
    for folder, _, names in os.walk(run.path):  # does not follow links
        for name in sorted(names):
            path = Path(folder, name)
            try:
                status = path.lstat()
            except OSError:  # a run in progress also removes files
                continue
            if stat.S_ISREG(status.st_mode):
                found.append((path.relative_to(run.path).as_posix(), status.st_size))
            if len(found) == FILES_MAX:
                return sorted(found)
    return sorted(found, key=lambda file: ("/" in file[0], file[0]))


def opened(run: RunDir, name: str) -> tuple[IO[bytes], int] | None:
    """Opens a regular file of a run and returns it with its size, or None. Each component is opened relative
    to its parent and may not be a symbolic link, so a concurrent change cannot lead outside of the run."""
    parts = name.split("/")
    if not all(map(_is_name, parts)):
        return None
    try:
        directory = os.open(run.path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    except OSError:
        return None
    try:
        for part in parts[:-1]:
            inner = os.open(part, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=directory)
            os.close(directory)
            directory = inner
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
        file = os.open(parts[-1], flags, dir_fd=directory)
    except OSError:
        return None
    finally:
        os.close(directory)
    status = os.fstat(file)
    if not stat.S_ISREG(status.st_mode):
        os.close(file)
        return None
    return os.fdopen(file, "rb"), status.st_size


def _is_name(part: str) -> bool:
    """Whether `part` is a single path component that stays below its parent."""
    return part not in ("", ".", "..") and not {"/", "\0"} & set(part)


def _folders(path: Path) -> list[str]:
    """The names of subdirectories; empty if `path` cannot be read."""
    try:
        with os.scandir(path) as entries:
            return [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError:
        return []


def _is_run(folder: Path) -> bool:
    return _kind(folder / "plan.json") == stat.S_IFREG and all(
        _kind(folder / record) in (None, stat.S_IFREG) for record in RECORDS
    )


def _kind(path: Path) -> int | None:
    """The file type as in `stat`, without following links; None if it is missing or not accessible."""
    try:
        return stat.S_IFMT(path.lstat().st_mode)
    except OSError:
        return None
