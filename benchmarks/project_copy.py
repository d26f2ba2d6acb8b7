"""Copies a user's project, so that a benchmark can edit and search it without changing the original."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

ACCEPTED: Final = "races-accepted.txt"
FOREIGN: Final = {".git", ".hg", ".tox", ".nox", "node_modules", "site-packages"}


def is_foreign(path: Path) -> bool:
    """Whether this is a folder of version control, or one with installed packages."""
    return path.name in FOREIGN or (path / "pyvenv.cfg").exists()


@contextmanager
def fresh_copy(folder: Path) -> Iterator[Path]:
    """A temporary copy without the results and the accepted findings of earlier searches.

    Symbolic links are replaced by what they point to, because a write could otherwise reach the original."""
    with TemporaryDirectory(prefix="stormcellar-") as parent:
        copy = Path(parent, folder.resolve().name)
        shutil.copytree(folder, copy, ignore=_left_out)
        yield copy


def command_for_copy(words: Sequence[str], folder: Path) -> list[str]:
    """Makes a program such as `.venv/bin/pytest` absolute, because the copy has no virtual environment."""
    program, *arguments = words
    path = Path(program)
    if len(path.parts) > 1 and is_foreign(folder / path.parts[0]):
        program = str(folder.absolute() / path)
    return [program, *arguments]


def environment_for_copy() -> dict[str, str]:
    """Ours, but with bytecode caches, as users have them."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}


def python_path_for_copy(folder: Path, copy: Path) -> list[str]:
    """Our `PYTHONPATH`, but with the copy's folders in place of the original's, whose code would run."""
    entries = []
    for entry in filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep)):
        path = Path(entry).resolve()
        if os.path.isabs(entry) and path.is_relative_to(folder.resolve()):
            copied = copy / path.relative_to(folder.resolve())
            entries.append(str(copied) if copied.exists() else entry)
        else:
            entries.append(entry)
    return entries


def _left_out(parent: str, names: list[str]) -> list[str]:
    """The bytecode that pytest has rewritten is left out, because it names the original's files."""
    left_out = []
    for name in names:
        path = Path(parent, name)
        is_result = name == ACCEPTED or path.match("runs/races")
        is_copyable = path.is_file() or path.is_dir()
        if is_result or is_foreign(path) or path.match("*-pytest-*.pyc") or not is_copyable:
            left_out.append(name)
    return left_out
