"""Adapts a library when the application imports it, so that we never import one that it does not use."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

_adapters: dict[str, list[Callable[[Any], None]]] = {}


def after_import(name: str, adapt: Callable[[Any], None]) -> None:
    """Calls `adapt` with the module before its importer gets it, and at once if it is already loaded.
    A module that is removed and imported again is adapted again."""
    if name in sys.modules:
        adapt(sys.modules[name])
    _adapters.setdefault(name, []).append(adapt)
    if _finder not in sys.meta_path:
        sys.meta_path.insert(0, _finder)


class _Finder:
    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name not in _adapters:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            if hasattr(finder, "find_spec") and (spec := finder.find_spec(name, path, target)):
                spec.loader = _Loader(spec.loader)  # type: ignore[assignment]
                return spec
        return None


class _Loader:
    def __init__(self, loader: Any) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        for adapt in _adapters.get(module.__name__, ()):
            adapt(module)

    # `warnings` skips frames with such a name, so a library's warning still points at its importer.
    exec_module.__code__ = exec_module.__code__.replace(co_filename="<stormcellar in importlib._bootstrap>")


_finder = _Finder()
