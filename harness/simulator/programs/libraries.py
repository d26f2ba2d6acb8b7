"""Predicts from their source which libraries the programs of a run will import.

The fork server imports these before the first start. Watching a start would tell more, but the prediction has
to be the same in a search and in the replay of a single run, and no program may run more often than the test
says. A library that is overlooked only makes starts slower, and a process never sees one that it does not
import.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Sequence
from functools import cache, lru_cache
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import stormcellar
from stormcellar.harness.simulator.inside.sharing import OURS, library_folders, top_of
from stormcellar.harness.simulator.inside.source_imports import Import, imports_in

FILES_MAX: Final = 1_000
"""The most files of the user's that are read."""
OWN: Final = ("stormcellar.harness.", "stormcellar.checkers.", "stormcellar.workloads.")
GEVENT: Final = "gevent"
IMPORTED_LATER: Final = {
    "django": (
        *("django.core.management.commands.migrate", "django.core.cache.backends.locmem"),
        *(
            "django.template.defaulttags",
            "django.templatetags.i18n",
            "django.views.defaults",
            "django.utils.translation.trans_real",
        ),
    ),
    "fastapi": ("anyio._backends._asyncio", "pydantic.v1"),
    "gunicorn": (
        "gunicorn.app.wsgiapp",
        "gunicorn.glogging",
        "gunicorn.workers.gthread",
        "gunicorn.workers.sync",
    ),
    "pydantic": (
        "pydantic.main",
        "pydantic.fields",
        "pydantic.functional_validators",
        "pydantic.type_adapter",
    ),
    "starlette": ("anyio._backends._asyncio",),
    "httpx": ("httpcore", "stormcellar.harness.simulator.inside.certificates"),
    "sqlalchemy": ("sqlalchemy.dialects.postgresql", "psycopg"),
    "uvicorn": (
        *("uvicorn.lifespan.on", "uvicorn.loops.auto", "uvicorn.loops.asyncio"),
        *("uvicorn.protocols.http.auto", "uvicorn.protocols.websockets.auto"),
    ),
}
"""What these libraries import only when they are used."""
BY_CONVENTION: Final = ("base", "apps", "models", "admin", "urls")
"""The modules that a framework may import from a package that its settings name."""
_MODULE: Final = re.compile(r"([A-Za-z_][\w.]*)(:.+)?")
"""A word that may name a module, as `shop.web:app` does."""
_DOTTED: Final = re.compile(r"""["']([a-z_]\w*(?:\.\w+)+)["':]""")
"""A string that may name a module, as `"shop.settings"` does."""
_SET: Final = re.compile(r"""(?:environ\[|environ\.setdefault\(|putenv\()\s*["'](\w+)""")
_APPS: Final = re.compile(r"_APPS\b[^\n]*?[\[(]([^\])]*)")
"""A list of settings whose packages need no dots."""
_ASSIGNED: Final = re.compile(r"^(?:export +)?(\w+)=", re.MULTILINE)


class Source(NamedTuple):
    """`mentioned` are the modules that its strings may name, and `variables` those that it may set."""

    imports: list[Import]
    mentioned: list[str]
    variables: list[str]
    names_gevent: bool


class Libraries:
    """Collects the `names` of modules that might be shared, the top-level packages of the `services`, which
    never are, and the `variables` that their source may set."""

    def __init__(self) -> None:
        self.services: set[str] = set()
        self.variables: set[str] = set()
        self.may_use_gevent = False
        """Libraries have to be imported after its monkey patching, so they cannot be shared."""
        self._names: dict[str, None] = {}
        self._read: set[str] = set()
        self._follows_strings = False
        self._find = cache(_source)

    @property
    def names(self) -> list[str]:
        return [name for name in self._names if top_of(name) not in self.services]

    def of_command(self, arguments: Sequence[str], cwd: Path, path: Iterable[str]) -> None:
        """`arguments` are those of the interpreter, and `path` is its `PYTHONPATH`.

        An installed package on the command line only serves the user's own code, as gunicorn does. If the
        command has no such code, the package may be the service itself."""
        self._follows_strings = True
        self.variables.update(_ASSIGNED.findall(_text(f"{cwd}/.env")))
        folders = self._own([cwd, *(cwd / folder for folder in path if folder)])
        self.may_use_gevent |= any(GEVENT in word and "/" not in word for word in arguments)
        self._file(f"{cwd}/gunicorn.conf.py", folders)
        named: list[str] = []
        has_own_code = False
        for before, word in pairwise(("", *arguments)):
            file = str(cwd / word)
            if before == "-c" and not word.endswith(".py"):
                self._follow(_scanned(word), str(cwd), folders)
            elif word.endswith(".py"):
                has_own_code |= before != "-c" and not file.startswith(tuple(stormcellar.__path__))
                self._file(file, (*self._own([Path(file).parent]), *folders))
            elif word.startswith(OWN):
                self._file(_source(word.partition(".")[2], tuple(stormcellar.__path__)), folders)
            elif (module := _MODULE.fullmatch(word)) and _is_in(top_of(module[1]), folders):
                has_own_code = True
                for name in (module[1], f"{module[1]}.__main__"):
                    self._module(Import(name), folders)
            elif _text(file, 2) == "#!":  # a console script
                named += [each.name for each in imports_in(_text(file))]
            elif module and (before == "-m" or module[2] or _is_in(top_of(module[1]), _INSTALLED)):
                named += module[1], f"{module[1]}.__main__"
        for name in named:
            if has_own_code or top_of(name) in sys.stdlib_module_names or _is_in(top_of(name), folders):
                self._module(Import(name), folders)
            elif top_of(name) != OURS:
                self.services.add(top_of(name))
                self._module(Import(name), folders)

    def of_objects(self, objects: Iterable[object]) -> None:
        """Adds what the modules of these classes, functions and instances import."""
        self._follows_strings = False
        folders = self._own(map(Path, sys.path))
        for each in objects:
            name = getattr(each, "__module__", None) or ""
            if name.startswith(OWN):
                self._names[name] = None
            elif file := getattr(sys.modules.get(name), "__file__", None):
                self.services |= {top_of(name)} - {OURS} - sys.stdlib_module_names
                self._file(file, folders)

    def _own(self, folders: Iterable[Path]) -> tuple[str, ...]:
        """Leaves out the folders of installed libraries. What the others contain hides any library of the
        same name."""
        installed = library_folders()
        own = tuple(str(folder.absolute()) for folder in folders if not str(folder).startswith(installed))
        for folder in own:
            names = (
                {entry.removesuffix(".py") for entry in _listing(folder)} - {OURS} - sys.stdlib_module_names
            )
            self.services.update(
                name for name in names if name.isidentifier() and self._find(name, (folder,))
            )
        return own

    def _file(self, file: str | None, folders: tuple[str, ...]) -> None:
        if file is None or file in self._read or len(self._read) >= FILES_MAX:
            return
        self._read.add(file)
        try:
            modified_ns = os.stat(file).st_mtime_ns
        except (OSError, ValueError):
            return
        self._follow(_scanned_file(file, modified_ns), os.path.dirname(file), folders)

    def _follow(self, source: Source, folder: str, folders: tuple[str, ...]) -> None:
        self.variables.update(source.variables)
        self.may_use_gevent |= source.names_gevent and self._follows_strings
        for each in source.imports:
            if each.level:
                self._file(
                    self._find(each.name, (os.path.normpath(folder + "/.." * (each.level - 1)),)), folders
                )
            else:
                self._module(each, folders)
        for name in source.mentioned if self._follows_strings else ():
            for module in (name, name.rpartition(".")[0], *(f"{name}.{inner}" for inner in BY_CONVENTION)):
                self._module(Import(module), folders)

    def _module(self, imported: Import, folders: tuple[str, ...]) -> None:
        name = imported.name
        top, _, rest = name.partition(".")
        if top == OURS:
            name = f"{OURS}.{stormcellar._HOMES.get(rest, rest)}"
            self._names |= dict.fromkeys([name] if name.startswith(OWN) else [])
        elif top in sys.stdlib_module_names:
            self._names |= dict.fromkeys([name] if imported.is_certain else [])
        elif top in self.services or (top and _is_in(top, folders) and not self._find(top, _INSTALLED)):
            for each in (top, name):
                self._file(self._find(each, folders) or self._find(each, _INSTALLED), folders)
        elif top:
            self._names |= dict.fromkeys((name, *IMPORTED_LATER.get(top, ())))


_INSTALLED: Final = tuple(sorted(library_folders()))


def _is_in(top: str, folders: tuple[str, ...]) -> bool:
    """Whether one of the folders has this module, or a package without `__init__.py`."""
    return any(os.path.isfile(f"{folder}/{top}.py") or os.path.isdir(f"{folder}/{top}") for folder in folders)


def _source(name: str, folders: tuple[str, ...]) -> str | None:
    """The file of a module in one of these folders."""
    bases = [os.path.join(folder, *name.split(".")) for folder in folders]
    return next(
        filter(os.path.isfile, [base + end for base in bases for end in ("/__init__.py", ".py")]), None
    )


def _listing(folder: str) -> list[str]:
    try:
        return os.listdir(folder)
    except OSError:
        return []


def _text(file: str, size: int = -1) -> str:
    """Empty for anything but a readable file; the program reports the error when it starts."""
    try:
        if not os.path.isfile(file):
            return ""
        with open(file, encoding="utf-8", errors="replace") as stream:
            return stream.read(size)
    except OSError:
        return ""


@lru_cache(maxsize=2 * FILES_MAX)
def _scanned_file(file: str, modified_ns: int) -> Source:
    return _scanned(_text(file))


def _scanned(text: str) -> Source:
    apps = re.findall(r"""["'](\w+)["']""", " ".join(_APPS.findall(text)))
    return Source(list(imports_in(text)), [*apps, *_DOTTED.findall(text)], _SET.findall(text), GEVENT in text)
