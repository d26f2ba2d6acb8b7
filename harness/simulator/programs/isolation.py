"""Decides which of the machine's files the processes of a run really change, and reports what they did.

Everything is private unless a rule says otherwise: the library in `isolation/` lets a process change only a
copy. A node's copies are in its own directory, so they meet its faults and are part of its prepared data.

The clients get private copies too, but such a copy must not pass for the service's data. So the run stops
if a scenario opens a file of the user's for both reading and writing, as Django's ORM does with
`db.sqlite3`, or looks at a file that a node has changed in private. A project in a temporary directory is
protected like any other.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from tempfile import gettempdir
from typing import Final

from stormcellar.harness.core.interfaces.cluster import listed
from stormcellar.harness.simulator.inside.durable import listing
from stormcellar.harness.simulator.protocol.journal import RULE

COPIES: Final = "outside"
"""The folder in a node's directory that has its private copies, under their full paths."""
OF_THE_KERNEL: Final = ("/dev", "/proc", "/sys")
TEMPORARY: Final = ("/tmp", "/var/tmp", "/dev/shm")
PROJECT_MARKS: Final = (
    ".git",
    "pyproject.toml",
    "setup.py",
    "setup.cfg",
    "pytest.ini",
    "tox.ini",
    "manage.py",
)
SEPARATOR: Final = "\x1f"
PATHS_SHOWN: Final = 3


class Isolation:
    """`homes` has a directory for each of the `nodes`, and `logs` has their output. `scratch` is the run's
    temporary directory. The programs run in `cwd`, and `shared` are the user's exceptions."""

    def __init__(
        self,
        nodes: Sequence[str],
        homes: Path,
        logs: Path,
        scratch: Path,
        cwd: Path | None = None,
        shared: Collection[Path] = (),
        prepared_in: Path | None = None,
        journal: Path | None = None,
    ) -> None:
        """`prepared_in`: the place at which `prepare` saw `homes`, if that was another one. `journal`: a file
        in which the nodes note what they use."""
        self._noting = [f"{RULE}{journal}"] if journal else []
        self._copies = {name: homes.resolve() / name / COPIES for name in nodes}
        self._clients_copies = homes.resolve() / f"clients-{COPIES}"
        self._records = scratch.resolve() / "records"
        self._records.mkdir(exist_ok=True)
        self._records.chmod(0o1733)  # a server may become another user
        temporary = _resolved([*TEMPORARY, gettempdir()])
        exceptions = _resolved([*shared, *filter(None, [sys.pycache_prefix])])
        own = [path for path in projects(cwd, temporary) if not _is_in(path, exceptions)]
        self._rules = [
            *[f"t{path}" for path in temporary if not _is_in(path, exceptions)],
            "s/dev/shm",  # it is memory, of which nobody expects that it survives a power failure
            *[f"p{path}" for path in own],
            *[f"s{path}" for path in (*_resolved([*OF_THE_KERNEL, homes, logs, scratch]), *exceptions)],
            *([f"f{prepared_in}", f"h{homes.resolve()}"] if prepared_in else []),
            f"r{self._records}",
        ]

    def of_node(self, name: str) -> str:
        """The rules for the node's processes, in the form that `isolation/rules.c` reads."""
        return SEPARATOR.join([*self._rules, *self._noting, f"c{self._copies[name]}"])

    def of_clients(self) -> str:
        of_nodes = [f"n{folder}" for folder in self._copies.values()]
        return SEPARATOR.join([*self._rules, *of_nodes, f"c{self._clients_copies}"])

    def notes(self, has_power_failures: bool, compares_files: bool = False) -> list[str]:
        """Names the files that may not be what the user takes them for: a copy that several were meant to
        share, and data that no power failure has reached. The processes' own notes come first."""
        changed = {name: self._changed(folder) for name, folder in self._copies.items()}
        changed["the clients"] = self._changed(self._clients_copies)
        notes = sorted(str(record.readlink()) for record in self._records.glob("note-*"))
        if changers := [name for name, paths in changed.items() if paths]:
            paths = _some({path for paths in changed.values() for path in paths})
            notes.append(
                f"{listed(changers)} changed {paths} only in private copies, which nobody else sees; to "
                "share a file, name it in `Service(shared=[...])`"
            )
        if has_power_failures and (written := self._temporary_files()):
            notes.append(
                f"no power failure reaches {_some(written)} in the temporary directory; a node should keep "
                "its data below `{data}`"
            )
        elif compares_files and (written := self._temporary_files()):
            notes.append(
                f"{_some(written)} in the temporary directory was neither restored nor compared; a node "
                "should keep its data below `{data}`"
            )
        return notes

    @staticmethod
    def _changed(copies: Path) -> list[str]:
        return [f"/{entry.path}" for entry in listing(str(copies)) if stat.S_ISREG(entry.mode)]

    def _temporary_files(self) -> set[str]:
        paths = [record.readlink() for record in self._records.glob("temporary-*")]
        return {str(path) for path in paths if os.path.isfile(path)}


def projects(cwd: Path | None, temporary: Collection[Path]) -> list[Path]:
    """The user's own folders in the temporary directories, such as a checkout in CI.

    They are the working directory of the programs, the folders from which Python imports, and the projects
    around both. The current directory counts only if it has code, because tests often change into an empty
    temporary directory, and expect to find there what their nodes have written."""
    here = Path.cwd()
    imported = [path for path in _resolved(filter(os.path.isdir, sys.path)) if path not in temporary]
    own = [*imported, *_resolved([cwd] if cwd and cwd.resolve() != here else [])]
    if any(here.glob("*.py")) or (here not in temporary and any(_is_in(path, [here]) for path in imported)):
        own.append(here)
    around = [
        folder
        for path in (*own, here)
        for folder in (path, *path.parents)
        if folder not in temporary and any(os.path.lexists(folder / mark) for mark in PROJECT_MARKS)
    ]
    return [path for path in dict.fromkeys([*own, *around]) if _is_in(path, temporary)]


def _resolved(paths: Iterable[str | Path]) -> list[Path]:
    return list(dict.fromkeys(Path(path).resolve() for path in paths))


def _is_in(path: Path, folders: Iterable[Path]) -> bool:
    return any(path.is_relative_to(folder) for folder in folders)


def _some(paths: Collection[str]) -> str:
    here = f"{Path.cwd()}/"
    shown = ", ".join(path.removeprefix(here) for path in sorted(paths)[:PATHS_SHOWN])
    return shown + f" and {len(paths) - PATHS_SHOWN} more" * (len(paths) > PATHS_SHOWN)
