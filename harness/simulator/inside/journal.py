"""Adds the variables that Python reads to the journal of the isolation library.

Python copies the environment when it starts, so the library's `getenv` never hears of them.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

from stormcellar.harness.simulator.inside.files import preloaded
from stormcellar.harness.simulator.protocol.journal import ALL_VARIABLES, VARIABLE


class _NotedEnvironment(os._Environ):  # type: ignore[type-arg]
    def __getitem__(self, name: Any) -> Any:
        preloaded().sim_note(ord(VARIABLE), os.fsencode(name))
        return super().__getitem__(name)

    def __iter__(self) -> Iterator[Any]:
        preloaded().sim_note(ord(VARIABLE), os.fsencode(ALL_VARIABLES))
        return super().__iter__()


def note_variables(is_on: bool) -> None:
    environment: Any
    for environment in (os.environ, os.environb):
        environment.__class__ = _NotedEnvironment if is_on else os._Environ
