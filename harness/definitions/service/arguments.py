"""Checks the arguments of `Service`, so that a mistake is reported before anything starts. All functions
raise ValueError."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.definitions.fakes.description import Fake
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

TAKEN_NAMES: Final = (
    *("name", "host", "port", "address", "data", "peers"),
    *("node", "history", "client", "clients", "id", "random", "number"),
    *("one", "minority", "majority", "all", "localhost"),
)
"""Placeholders, parameters of scenarios and targets of faults, which a fake would hide or be hidden by."""


def list_of_names(option: str, given: Any) -> tuple[str, ...]:
    names = _items(option, given, "names")
    if not all(isinstance(name, str) for name in names):
        raise ValueError(f"{option} is {given!r}; it is a list of names")
    return names


def outside(given: Any) -> tuple[str, ...]:
    items = _items("outside", given, "ports and names")
    for item in items:
        is_port = type(item) is int and 0 < item < 65_536
        is_name = isinstance(item, str) and item and ":" not in item and ("/" not in item or item[0] == "/")
        if not (is_port or is_name):
            raise ValueError(
                f"outside has {item!r}; allowed: a port such as 5432, the absolute path of a socket, the "
                "name of a file such as 'cache.db', or the name of a node"
            )
    return tuple(map(str, items))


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


def fakes(given: Any, nodes: Collection[str]) -> dict[str, Fake]:
    if not isinstance(given, Mapping):
        raise ValueError(f"fakes is {given!r}; it is a dictionary, such as {{'payments': Fake(charge)}}")
    owners: dict[str, str] = {}
    for name, fake in given.items():
        if not (isinstance(name, str) and re.fullmatch(r"[a-z][a-z0-9_]*", name)) or name in TAKEN_NAMES:
            raise ValueError(
                f"fakes has the name {name!r}; allowed: lowercase letters, digits and _, but none of "
                f"{', '.join(TAKEN_NAMES)}"
            )
        if not isinstance(fake, Fake):
            raise ValueError(f"fakes: {name} is {fake!r}; allowed: Fake(HANDLER) or FakeSmtp()")
        for host in (name, *fake.hosts):
            if host in nodes or owners.setdefault(host, name) != name:
                raise ValueError(f"fakes: {host!r} is already the name of {owners.get(host, 'a node')}")
    return dict(given)


def templates(given: Any, cwd: Path) -> dict[str, str]:
    """The text of each file, which is either given or read from a path."""
    if not isinstance(given, Mapping):
        raise ValueError(f"files is {given!r}; it is a dictionary, such as {{'app.ini': 'port = {{port}}'}}")
    texts = {}
    for name, source in given.items():
        if (
            not isinstance(name, str)
            or not Path(name).name
            or os.path.isabs(name)
            or ".." in Path(name).parts
        ):
            raise ValueError(f"files has the name {name!r}; allowed: a relative path below {{data}}")
        if not isinstance(source, str | os.PathLike):
            raise ValueError(f"files: {name} is {source!r}; allowed: its text, or the Path of a template")
        try:
            texts[name] = source if isinstance(source, str) else (cwd / source).read_text(encoding="utf-8")
        except (OSError, UnicodeError) as error:
            raise ValueError(f"files: {source} cannot be read: {getattr(error, 'strerror', error)}") from None
    return texts


def _items(option: str, given: Any, what: str) -> tuple[Any, ...]:
    if isinstance(given, str | bytes) or not isinstance(given, Iterable):
        raise ValueError(f"{option} is {given!r}; it is a list of {what}: {[given]}")
    return tuple(given)
