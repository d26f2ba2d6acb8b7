"""A table of earlier releases, for programs that import it (`old_names.py`)."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from stormcellar.checkers.ladder import LINEARIZABLE
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.levels import SLOPPY

USUAL: Final[Mapping[str, Callable[[Plan], bool]]] = {
    "commit": lambda plan: (
        plan.repair != "all" or any(spec.name == "membership" for spec in plan.fault_specs)
    ),
    "hints": lambda plan: plan.level.endswith(SLOPPY),
    "compare": lambda plan: plan.level != LINEARIZABLE,
}
"""Whether a plan needs the usual value of a setting of the store. A search follows `StoreSpace.rules`."""
