"""Checks the arguments of `Service`, so that a mistake is reported before anything starts. All functions
raise ValueError."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any


def list_of_names(option: str, given: Any) -> tuple[str, ...]:
    names = _items(option, given, "names")
    if not all(isinstance(name, str) for name in names):
        raise ValueError(f"{option} is {given!r}; it is a list of names")
    return names


def shared_paths(given: Any, cwd: Path) -> tuple[Path, ...]:
    """Absolute paths. They need not exist, because a program may create them."""
    paths = _items("shared", given, "paths")
    for path in paths:
        if not isinstance(path, str | os.PathLike) or not os.fspath(path):
            raise ValueError(f"shared has {path!r}; allowed: the path of a file or a directory")
    return tuple([Path(os.path.abspath(cwd / os.path.expanduser(path))) for path in paths])


def directory(option: str, given: Any) -> Path:
    """The current directory if `given` is None."""
    if not isinstance(given, str | os.PathLike | None) or not Path(given or ".").is_dir():
        raise ValueError(f"{option} is {given!r}, which is not a directory")
    return Path(given or ".").absolute()


def health_path(given: Any) -> str | None:
    if given is not None and not (isinstance(given, str) and re.fullmatch(r"/[!-~]*", given)):
        raise ValueError(f"ready is {given!r}; allowed: the path of a URL, such as '/health'")
    return given


def variables(given: Any) -> Mapping[str, Any]:
    if not isinstance(given, Mapping):
        raise ValueError(f"env is {given!r}; it is a dictionary, such as {{'DATABASE_URL': '{{db_url}}'}}")
    for name, value in given.items():
        if not isinstance(name, str) or not name or "=" in name:
            raise ValueError(f"env has the name {name!r}; allowed: text without =")
        if value is None or isinstance(value, bytes | Mapping):
            raise ValueError(
                f"env: {name} is {value!r}; allowed: text, a number or a path, which all nodes get"
            )
    return given


def _items(option: str, given: Any, what: str) -> tuple[Any, ...]:
    if isinstance(given, str | bytes) or not isinstance(given, Iterable):
        raise ValueError(f"{option} is {given!r}; it is a list of {what}: {[given]}")
    return tuple(given)
