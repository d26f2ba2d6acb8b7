"""Keeps the imports of earlier releases working for modules and functions that have moved.

An old name gives the same object as the new one. Simulated processes import this module before the standard
library is replaced, so it imports as little as `stormcellar/old_names.py` does.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec

from stormcellar.old_names import alias_spec

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import ModuleType
    from typing import Any

ROOT = "stormcellar.harness."
MODULES = {
    "analysis.fault_ledger": "fault_ledger",
    "cluster.hosts.agent_bundle": "agent_bundle",
    "cluster.programs": "simulator.programs",
    "cluster.sim": "simulator.world",
    "cluster.store_session": "systems.store_session",
    "commands.repetition": "repetition",
    "plugin.client_functions": "client_functions",
    "plugin.session": "systems.function_session",
    "report.performance": "analysis.performance",
    "report.summary": "analysis.summary",
    "simulated": "simulator.inside",
    "systems.python_programs": "simulator.python_programs",
}
"""The new name of each module or package that has moved, by its old name. Both are relative to `ROOT`."""


class _Finder:
    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name.startswith(ROOT):
            for old, new in MODULES.items():
                if f"{name}.".startswith(f"{ROOT}{old}."):
                    return alias_spec(name, ROOT + new + name.removeprefix(ROOT + old))
        return None


def install() -> None:
    sys.meta_path.insert(0, _Finder())


def names(**modules: str) -> Callable[[str], Any]:
    """Returns the `__getattr__` for a module from which some names have moved. For example,
    `names(save="report.save")` finds `save` in `stormcellar.harness.report.save`."""

    def find(name: str) -> Any:
        if name not in modules:
            raise AttributeError(name)
        return getattr(import_module(ROOT + modules[name]), name)

    return find
