"""The files and variables on which prepared data depends, and whether they are still as they were."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

from stormcellar.harness.simulator.programs.isolation import OF_THE_KERNEL
from stormcellar.harness.simulator.protocol import journal

OF_THE_C_LIBRARY: Final = "=C"
"""Stands for the variables that the C library and the loader read without `getenv`."""
C_PREFIXES: Final = ("TZ", "LANG", "LC_", "LOCPATH", "LD_", "GLIBC_")
OF_THE_SESSION: Final = ("PYTEST_", "OLDPWD=", "SHLVL=", "_=")
"""Variables that differ between equal commands. They count only for a program that asks for them by name."""
UNLISTED: Final = frozenset({"__pycache__", ".pytest_cache"})
"""Folders that appear by themselves when a test runs."""
TICK_NS: Final = 20_000_000
"""The most by which the time of a file lags behind the clock."""

Inputs = dict[str, str]
"""A digest of the state of each input, by its entry in the journal. Variables may hold secrets."""


def of_journal(data: bytes, homes: Path, others: Sequence[Path], began_ns: int) -> Inputs | None:
    """The inputs of a preparation that began at the real time `began_ns` and has just ended. `homes` and the
    `others` are its own directories. Returns None if a file has changed meanwhile: either somebody has edited
    it, or the preparation has an effect that a copy of `homes` would lack."""
    own = tuple(f"{folder}/" for each in (homes, *others) for folder in (each, each.resolve()))
    entries = {journal.VARIABLE + OF_THE_C_LIBRARY}
    for kind, name in journal.entries(data):
        if kind == journal.VARIABLE:
            entries.add(kind + name)
            continue
        path = name.replace(journal.RELATIVE, "/").removesuffix("/.") or "/"
        if path.startswith(f"{homes}/"):  # a link may lead out of it
            path = os.path.realpath(path)
        is_own = f"{path}/".startswith((*own, *(f"{folder}/" for folder in OF_THE_KERNEL)))
        leads_to_own = kind != journal.LISTED and any(folder.startswith(f"{path}/") for folder in own)
        if not is_own and not leads_to_own:
            entries.add((journal.LISTED if kind == journal.LISTED else journal.READ) + path)
    inputs = {entry: _digest(entry) for entry in sorted(entries)}
    return None if any(_is_newer(entry, began_ns - TICK_NS) for entry in entries) else inputs


def are_unchanged(inputs: Mapping[str, str]) -> bool:
    return all(_digest(entry) == digest for entry, digest in inputs.items())


def _digest(entry: str) -> str:
    kind, name = entry[0], entry[1:]
    try:
        state = {journal.VARIABLE: _variable, journal.LISTED: _listing, journal.READ: _file}[kind](name)
    except OSError as error:
        state = error.errno
    return sha256(ascii((entry, state)).encode()).hexdigest()[:24]


def _variable(name: str) -> object:
    if name not in (journal.ALL_VARIABLES, OF_THE_C_LIBRARY):
        return os.environ.get(name)
    pairs = sorted(f"{key}={value}" for key, value in os.environ.items())
    if name == OF_THE_C_LIBRARY:
        return [pair for pair in pairs if pair.startswith(C_PREFIXES)]
    return [pair for pair in pairs if not pair.startswith(OF_THE_SESSION)]


def _listing(path: str) -> list[str]:
    return sorted(set(os.listdir(path)) - UNLISTED)


def _file(path: str) -> object:
    """No program can set the time of a file's last change, so that time stands for its contents."""
    status = os.lstat(path)
    target = os.readlink(path) if stat.S_ISLNK(status.st_mode) else None
    if target is not None and os.path.exists(path):
        status = os.stat(path)
    if stat.S_ISDIR(status.st_mode):
        return target, status.st_mode
    return target, status.st_mode, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _is_newer(entry: str, time_ns: int) -> bool:
    kind, path = entry[0], entry[1:]
    files: Iterable[str] = [path] if kind == journal.READ else []
    with suppress(OSError):
        if kind == journal.LISTED and os.stat(path).st_ctime_ns >= time_ns:
            files = [f"{path}/{name}" for name in _listing(path)]
        return any(os.path.isfile(file) and os.stat(file).st_ctime_ns >= time_ns for file in files)
    return False
