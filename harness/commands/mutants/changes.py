"""Broken systems as data: small changes of source text, in files such as

    title = "The store's disk"

    [run]                       # options of harness run, for all
    time-limit = 5

    [[mutants]]
    name = "a node answers before its disk has confirmed"
    file = "stormcellar/store/core/journal.py"
    old = "if key in self._pending:"
    new = "if False:"
    run = { faults = "kill:all" }

`file` is relative to the working directory, or to another folder in which Python looks for modules. With
`test = "test_shop.py::test_shop"`, at the top or in a mutant, that test of pytest describes the system and
its operations.
"""

from __future__ import annotations

import sys
import tomllib
from collections.abc import Iterable, Mapping
from pathlib import Path, PurePath
from shutil import copyfile
from tokenize import detect_encoding
from typing import Any, Final

import msgspec

from stormcellar.encoding import encoding_of
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import read_settings

CACHE: Final = "__pycache__"
LEFT_OUT: Final = (CACHE, ".pytest_cache")


class _Entry(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    name: str
    file: str
    old: str
    new: str
    run: dict[str, Any] = {}
    unfound: str = ""
    test: str = ""


class _File(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    title: str
    mutants: tuple[_Entry, ...]
    run: dict[str, Any] = {}
    test: str = ""


class Mutant(msgspec.Struct, frozen=True):
    """`name`: how it is broken. `folder` has `file`, whose bytes are then `source`. `given`: the settings of
    its runs, by the field of `Plan`. `unfound`: the known reason why no run finds it, if there is one.
    `test`: pytest's id of the test that searches, from `folder`; empty if the settings describe the
    system."""

    name: str
    folder: Path
    file: str
    source: bytes
    given: Mapping[str, Any]
    unfound: str = ""
    test: str = ""

    def write(self, root: Path) -> None:
        """Makes `root` a copy of the folder with the changed file. Folders that lead neither to that file
        nor to the test are links. Modules are copied, as they may resolve links to find the files beside
        them."""
        leading = [PurePath(self.file)]
        if self.test:
            leading.append(PurePath(self.test.partition("::")[0]))
        parents = sorted(
            {parent for path in leading for parent in path.parents}, key=lambda path: len(path.parts)
        )
        for parent in parents:
            (root / parent).mkdir(exist_ok=True)
            for entry in (self.folder / parent).iterdir():
                if parent / entry.name in (*parents, leading[0]) or entry.name in LEFT_OUT:
                    continue
                if entry.suffix == ".py":
                    copyfile(entry, root / parent / entry.name)
                else:
                    (root / parent / entry.name).symlink_to(entry.absolute())
        (root / self.file).write_bytes(self.source)


def read_mutants(path: Path) -> tuple[str, list[Mutant]]:
    """The title and the mutants. Raises `PlanError`, also unless each text to replace occurs once."""
    try:
        written = path.read_bytes()
        found = msgspec.convert(tomllib.loads(written.decode(encoding_of(written))), _File)
    except RecursionError:
        raise PlanError(f"--mutants: {path} cannot be read: its values are nested too deeply") from None
    except (OSError, ValueError) as error:
        why = getattr(error, "strerror", None) or error
        raise PlanError(f"--mutants: {path} cannot be read: {why}") from None
    common = read_settings(str(path), found.run)
    return found.title, [_mutant(path, entry, common, entry.test or found.test) for entry in found.mutants]


def _mutant(path: Path, entry: _Entry, common: Mapping[str, Any], test: str) -> Mutant:
    place = f"{path}, {entry.name!r}"
    folders = (Path.cwd(), *map(Path, sys.path))
    folder = next((folder for folder in folders if (folder / entry.file).is_file()), None)
    if folder is None or PurePath(entry.file).is_absolute():
        raise PlanError(f"--mutants: {place}: {entry.file} is not in a folder of Python's path")
    if test and (folder != Path.cwd() or not _is_test(test)):
        raise PlanError(
            f"--mutants: {place}: test is {test!r}; it is FILE::NAME as for pytest, and both that file and "
            "the changed one must lie below the working directory"
        )
    try:
        source, old, new = _as_in_source(folder / entry.file, (entry.old, entry.new))
    except (OSError, SyntaxError, ValueError) as error:
        raise PlanError(f"--mutants: {place}: {entry.file} cannot be changed: {error}") from None
    if (count := source.count(old)) != 1:
        raise PlanError(f"--mutants: {place}: old occurs {count} times in {entry.file}, and must once")
    given = {**common, **read_settings(place, entry.run)}
    return Mutant(entry.name, folder, entry.file, source.replace(old, new), given, entry.unfound, test)


def _is_test(test: str) -> bool:
    file, _, name = test.partition("::")
    return (
        bool(name)
        and Path(file).is_file()
        and not PurePath(file).is_absolute()
        and ".." not in PurePath(file).parts
    )


def _as_in_source(path: Path, texts: Iterable[str]) -> tuple[bytes, ...]:
    """The file, and the texts with its line ends and in its encoding, which a Python file may declare."""
    with path.open("rb") as file:
        encoding = detect_encoding(file.readline)[0] if path.suffix == ".py" else "utf-8"
    source = path.read_bytes()
    line_end = "\r\n" if b"\r\n" in source else "\n"
    encoding = encoding.removesuffix("-sig")
    return source, *[text.replace("\n", line_end).encode(encoding) for text in texts]
