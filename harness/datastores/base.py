"""The contents of all databases of a service at one moment."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol


class State(Protocol):
    """The contents of one database or fake. The methods raise `NotRestorable`."""

    def read(self) -> Any: ...
    def restore(self, saved: Any) -> None: ...
    def close(self) -> None: ...


class Saved:
    """Reads the `states`, which are named after their nodes. The constructor and `restore` block, and raise
    `NotRestorable`."""

    def __init__(self, states: Mapping[str, State]) -> None:
        self._states = states
        self.contents = {name: state.read() for name, state in states.items()}

    def restore(self) -> None:
        for name, state in self._states.items():
            state.restore(self.contents[name])

    def close(self) -> None:
        for state in self._states.values():
            state.close()
