"""Copies a test's objects to another process, which imports their modules as this process has.

A pickle names a class by its module. With `--import-mode=importlib`, pytest loads a test's module from its
file, under a name that no other process could import. And a module that imports Django's models can only be
loaded once Django is set up, which pytest-django has done here. So a copy carries both facts with it.
"""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Sequence
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location
from io import BytesIO
from types import CodeType, ModuleType
from typing import Any, Final, NamedTuple

NO_FILE: Final = "<dynamic-code>"
"""What cloudpickle puts in place of a file's name."""


class Source(NamedTuple):
    """Where a module comes from. A package has `folders`, and a namespace package has no `file`."""

    file: str | None
    folders: tuple[str, ...] | None


class _Finder:
    """The last entry of `sys.meta_path`, so it only gets the names that nothing else finds."""

    def __init__(self) -> None:
        self.sources: dict[str, Source] = {}

    def find_spec(self, name: str, path: Sequence[str] | None, target: Any = None) -> ModuleSpec | None:
        if (source := self.sources.get(name)) is None:
            return None
        spec = spec_from_file_location(name, source.file) if source.file else ModuleSpec(name, None)
        if spec is not None and source.folders is not None:
            spec.submodule_search_locations = list(source.folders)
        return spec


_finder = _Finder()


class _Copy(NamedTuple):
    sources: dict[str, Source]
    sets_up_django: bool
    data: bytes

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, tuple(self)


def dumps(value: object) -> bytes:
    """Read the result with `pickle.loads`. Later values for the same process only need `pickled`."""
    has_django = getattr(getattr(sys.modules.get("django.apps"), "apps", None), "ready", False)
    return pickle.dumps(_Copy(_sources(), has_django, pickled(value)))


def pickled(value: object) -> bytes:
    """Like `cloudpickle.dumps`, but a function that is copied whole keeps the name of its file. Without that,
    a failure in a scenario that is defined inside a test could show neither its line nor its values."""
    _pickler()(file := BytesIO(), 5).dump(value)
    return file.getvalue()


@cache
def _pickler() -> Any:
    import cloudpickle  # few runs need it

    class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
        def reducer_override(self, value: Any) -> Any:
            if type(value) is not CodeType:
                return super().reducer_override(value)
            make, parts = self.dispatch_table[CodeType](value)
            return make, tuple(value.co_filename if part == NO_FILE else part for part in parts)

    return Pickler


def _restore(sources: dict[str, Source], sets_up_django: bool, data: bytes) -> Any:
    _finder.sources |= sources
    if sources and _finder not in sys.meta_path:
        sys.meta_path.append(_finder)
    if (
        sets_up_django
        and os.environ.get("DJANGO_SETTINGS_MODULE")
        and not import_module("django.apps").apps.ready
    ):
        import_module("django").setup()
    return pickle.loads(data)


def _sources() -> dict[str, Source]:
    """The modules that do not lie where `sys.path` leads, with the packages around them."""
    roots = {os.path.abspath(folder) for folder in sys.path}
    found = {}
    for name, module in list(sys.modules.items()):
        file = _variables(module).get("__file__")
        if not (isinstance(file, str) and file.endswith(".py")) or name.partition(".")[0] == "stormcellar":
            continue
        if getattr(_variables(module).get("__spec__"), "name", None) != name:
            continue
        stem = file.removesuffix(".py").removesuffix(f"{os.sep}__init__")
        if stem.removesuffix(os.sep + name.replace(".", os.sep)) not in roots:
            found[name] = _source_of(module)
            while name := name.rpartition(".")[0]:
                found[name] = _source_of(sys.modules.get(name), is_package=True)
    return found


def _source_of(module: object, is_package: bool = False) -> Source:
    own = _variables(module)
    return Source(
        own.get("__file__"), tuple(own.get("__path__", ())) if is_package or "__path__" in own else None
    )


def _variables(module: object) -> dict[str, Any]:
    """Unlike `vars`, this does not make a lazy module load itself."""
    return object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}
