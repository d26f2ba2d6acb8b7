"""The parts of a run that a program gives as Python objects, where the command line gives names."""

from __future__ import annotations

import copy
import pickle
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final

from stormcellar.checkers.models import Model
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.delays import CodeWatch
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.settings import PlanError
from stormcellar.harness.core.runner.masking import remember_secrets
from stormcellar.harness.definitions.database import copies, lookup
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.function_session import Function
from stormcellar.harness.definitions.journey.declaration import Journey
from stormcellar.harness.definitions.scenario.declarations import Scenario, is_scenario

OF_SEARCH: Final = ("skip_faults", "skip_aims", "lab", "code_watch")


@dataclass(frozen=True)
class Definition:
    """Together with a plan, it determines a run. The fields are arguments of `stormcellar.run` and of
    `chaos_cluster`. `containers` has the ids of each node's containers, joined by `+`."""

    system: Database | type[Database] | None = None
    operations: Mapping[str, Function] | None = None
    workload: Workload | Journey | Scenario | type[Scenario] | None = None
    model: Model | None = None
    checkers: Sequence[Checker] = ()
    generator: Generator | None = None
    reads: Sequence[str] = ()
    cwd: Path | None = None
    ready_s: float | None = None
    containers: Mapping[str, str] = field(default_factory=dict)
    skip_faults: Sequence[str] = ()
    skip_aims: Sequence[str] = ()
    lab: str = ""
    """The lab that a search has started for all its runs. It is gone afterwards, so their plans do not name
    it."""
    code_watch: CodeWatch | None = None

    @property
    def given(self) -> tuple[str, ...]:
        """The names of the fields that have a value. Those that only concern a search are left out, because a
        plan needs no Python objects for them."""
        values = {each.name: getattr(self, each.name) for each in fields(self) if each.name not in OF_SEARCH}
        return tuple([name for name, value in values.items() if value not in (None, (), {})])

    def create_system(self, name: str, settings: Sequence[str]) -> Any:
        """Returns the system for one run, which may change it. Raises `PlanError`."""
        system = self._new_system(name, settings)
        remember_secrets(system, settings)
        return system

    def _new_system(self, name: str, settings: Sequence[str]) -> Any:
        if self.system is None:
            return lookup.create(name, settings)
        if isinstance(self.system, type):
            return lookup.create_from(self.system.__name__, self.system, settings)
        if settings:
            raise PlanError("--set is for a system that is given by its name or class, not as an instance")
        return copy.copy(self.system)

    def __reduce__(self) -> tuple[Callable[..., Definition], tuple[bytes]]:
        """Lets the processes of a search get lambdas and local classes, too."""
        return _restore, (copies.dumps(vars(self)),)


def _restore(data: bytes) -> Definition:
    return Definition(**pickle.loads(data))


NAMES_ONLY: Final = Definition()
"""The definition of a run that its plan describes completely."""


def is_own_client(workload: object) -> bool:
    """Whether it sends its requests itself, and so needs neither a `Client` nor client functions."""
    return is_scenario(workload) or isinstance(workload, Journey)


def as_name(text: str) -> str:
    """Returns the text in the form of a workload's name, which is also fit for a directory."""
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).lstrip("-0123456789")[:60].strip("-") or "test"
