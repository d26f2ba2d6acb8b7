"""Import names of earlier releases: `harness.plugin` for `stormcellar.harness.plugin`, and so on, with the
same objects.

`_stormcellar_old_names.py` loads this module when any program of the environment imports one of these names,
even a program that never uses stormcellar. So this module imports little, a module or folder of the user's
always wins, and the name of a folder alone (`import store`) is not found.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.machinery import ModuleSpec

TYPE_CHECKING = False  # `typing` takes milliseconds to import
if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import CodeType, ModuleType

OLD_NAMES = frozenset({"store", "harness", "nemesis", "checkers", "workloads"})
TRIGGER = "_stormcellar_old_names"
IMPORT_SYSTEM = ("importlib", "importlib.util", "importlib._bootstrap", "_frozen_importlib")


class Finder:
    """Finds `stormcellar.X.Y` where a program imports `X.Y`, unless another finder knows that name."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name.partition(".")[0] not in OLD_NAMES or not self._is_ours(name, path):
            return None
        return alias_spec(name, f"stormcellar.{name}")

    def _is_ours(self, name: str, path: Sequence[str] | None) -> bool:
        parent = sys.modules.get(name.rpartition(".")[0])
        if parent is not None and parent.__name__.startswith("stormcellar."):
            return True
        if parent is not None and getattr(parent, "__file__", None) is not None:
            return False  # a package of the user's, which is complete; a folder without `__init__.py` is not
        specs = (finder.find_spec(name, path) for finder in sys.meta_path if not _is_for_old_names(finder))
        other = next((spec for spec in specs if spec is not None), None)
        if other is not None:
            return parent is None and _is_our_folder(other, name)
        return parent is not None or _is_for_submodule(name)


def alias_spec(old: str, new: str) -> ModuleSpec | None:
    """Returns a spec that imports the module `new` under the name `old`, or None if `new` does not exist."""
    from importlib.util import find_spec  # takes milliseconds

    found = find_spec(new)
    if found is None:
        return None
    return ModuleSpec(
        old,
        _Loader(found),  # type: ignore[arg-type]
        origin=found.origin,
        is_package=found.submodule_search_locations is not None,
    )


class _Loader:
    """Gives the module of the new name instead of a second copy."""

    def __init__(self, new: ModuleSpec) -> None:
        self._new = new

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = import_module(self._new.name)
        self._own_spec = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        module.__spec__ = self._own_spec  # the import system has replaced it with the old name's

    def get_code(self, name: str) -> CodeType | None:
        """For `python -m store`."""
        code: CodeType | None = self._new.loader.get_code(self._new.name)  # type: ignore[union-attr]
        return code


def _is_for_old_names(finder: object) -> bool:
    return getattr(finder, "__module__", None) in (__name__, TRIGGER)


def _is_our_folder(spec: ModuleSpec, name: str) -> bool:
    """Whether the module is that of this distribution, found in the working directory."""
    ours = os.path.join(os.path.dirname(__file__), name, "__init__.py")
    return spec.origin is not None and os.path.exists(spec.origin) and os.path.samefile(spec.origin, ours)


def _is_for_submodule(name: str) -> bool:
    """Whether the package `name` is imported on the way to one of its modules, or by `python -m`."""
    frame = sys._getframe(1)
    while frame.f_back is not None:
        frame = frame.f_back
        caller = frame.f_globals.get("__name__", "")
        if str(frame.f_locals.get("name", "")).startswith(f"{name}.") and caller in IMPORT_SYSTEM:
            return True
        if caller not in (__name__, TRIGGER, *IMPORT_SYSTEM):
            return caller in ("pkgutil", "runpy")
    return False


def install() -> None:
    """Called by the `.pth` file of older editable installs, possibly twice."""
    if not any(isinstance(finder, Finder) for finder in sys.meta_path):
        sys.meta_path.insert(0, Finder())
