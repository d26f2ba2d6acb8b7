"""Lists the guards of a project, draws a sample of them, and writes a module without one of them."""

from __future__ import annotations

import ast
import difflib
import hashlib
import os
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path, PurePath
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from benchmarks.guards import for_any, for_django, for_sqlalchemy
from benchmarks.guards.syntax import Kind, Module, NotRemovable, Site
from benchmarks.project_copy import is_foreign

NOT_PRODUCTION: Final = {"tests", "test", "migrations", "alembic"}


class Guard(Struct, frozen=True):
    """`name` is the file and line, with a number if the line has several guards. `function` is the one
    around it, with its class. `columns` has the fields that an `update_fields` spells out."""

    name: str
    file: str
    kind: Kind
    why_not_removable: str = ""
    function: str = ""
    columns: frozenset[str] = frozenset()


class Listing(Struct, frozen=True):
    """`unreadable` has the files that our Python cannot parse, whose guards are therefore missing."""

    guards: list[Guard]
    unreadable: list[str]


def guards_in(folder: Path) -> Listing:
    guards, unreadable = [], []
    for file in _production_files(folder):
        try:
            guards += guards_of(file, (folder / file).read_bytes())
        except (SyntaxError, ValueError, OSError):
            unreadable.append(file)
    return Listing(guards, unreadable)


def guards_of(file: str, source: str | bytes) -> list[Guard]:
    guards, module = [], Module(source)
    for name, site in _named_sites(file, module).items():
        guard = Guard(name, file, site.kind, function=module.function_around(site.node), columns=site.columns)
        try:
            without(guard, source)
        except NotRemovable as error:
            guard = replace(guard, why_not_removable=str(error))
        guards.append(guard)
    return guards


def sample(guards: Sequence[Guard], size: int | None, seed: int) -> list[Guard]:
    """A larger sample with the same seed includes the smaller one. The guards keep their order."""
    shuffled = sorted(guards, key=lambda guard: seeded_rank(seed, guard.name))
    return [guard for guard in guards if guard in shuffled[:size]]


def seeded_rank(seed: int, *names: str) -> bytes:
    """A random key for sorting, which depends neither on the other elements nor on the version of Python."""
    return hashlib.sha256(" ".join([str(seed), *names]).encode()).digest()


def without(guard: Guard, source: str | bytes) -> str:
    """The guard's module after its removal. Raises `NotRemovable`."""
    module = Module(source)
    _named_sites(guard.file, module)[guard.name].remove()
    text = module.text()
    try:
        compile(text, guard.file, "exec", dont_inherit=True)
    except SyntaxError as error:
        raise NotRemovable(f"the edited module would not compile: {error.msg}") from None
    return text


def difference(guard: Guard, source: str | bytes) -> list[str]:
    """The lines that a removal deletes and adds."""
    before, after = Module(source).text().splitlines(), without(guard, source).splitlines()
    _old_name, _new_name, *lines = difflib.unified_diff(before, after, n=0)
    return [line for line in lines if not line.startswith("@@")]


def with_probes(file: str, source: str | bytes, names: Collection[str]) -> str:
    """The module with a call of `guard_probe.reach` before the statement of each of these guards."""
    module = Module(source)
    for name, site in _named_sites(file, module).items():
        if name in names:
            statement = module.statement_of(site.node)
            module.replace(
                statement, *ast.parse(f"__import__('guard_probe').reach({name!r})").body, statement
            )
    return module.text()


def _named_sites(file: str, module: Module) -> dict[str, Site]:
    sites = [*for_django.sites(module), *for_sqlalchemy.sites(module), *for_any.sites(module)]
    on_line = Counter(site.line for site in sites)
    numbers = Counter[int]()
    named = {}
    for site in sorted(sites, key=lambda site: site.line):
        numbers[site.line] += 1
        suffix = f"#{numbers[site.line]}" if on_line[site.line] > 1 else ""
        named[f"{file}:{site.line}{suffix}"] = site
    return named


def _production_files(folder: Path) -> Iterator[str]:
    for parent, folders, files in os.walk(folder):
        folders[:] = sorted(
            name for name in folders if name not in NOT_PRODUCTION and not is_foreign(Path(parent, name))
        )
        for name in sorted(files):
            if name.endswith(".py") and not _is_test_file(name):
                yield PurePath(parent, name).relative_to(folder).as_posix()


def _is_test_file(name: str) -> bool:
    return name in ("tests.py", "conftest.py") or name.startswith("test_") or name.endswith("_test.py")
