"""The operations of a scenario so far, as its rules see them."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from typing import Any, Literal

Name = str | Callable[..., Any] | None
"""An operation's name or method. None stands for all operations."""


@dataclass(frozen=True, slots=True, repr=False)
class Operation:
    """One operation of a scenario, with all its attempts.

    `outcome` is `ok` if an attempt succeeded, `fail` if the operation definitely did not happen, and `info`
    if nobody knows. `result` is what the method returned. `random` has the values that it got from its
    parameter `random`, in order, so a rule knows the arguments even of an operation that never returned."""

    name: str
    id: str
    client: int
    node: str
    outcome: Literal["ok", "fail", "info"] = "info"
    result: Any = None
    random: tuple[Any, ...] = ()
    attempts: int = 0
    error: str | None = None

    def __repr__(self) -> str:
        chosen = f" with {', '.join(map(repr, self.random))}" if self.random else ""
        attempts = f" after {self.attempts} attempts" if self.attempts > 1 else ""
        return f"<{self.name} {self.id}{chosen}: {self.outcome}{attempts}>"


class History:
    """The operations that clients have sent, in the order in which they began.

    Other clients continue while a rule is evaluated. So `ok` and `failed` list only what was settled before
    the rule began, and everything else is `unknown`, including operations that began later. If you ask the
    service first and the history afterwards, then everything in `ok()` must be in the service's answer, and
    everything in its answer must be in `ok()` or `unknown()`."""

    def __init__(self, fetch: Callable[[], list[Operation]], names: Collection[str]) -> None:
        self._fetch = fetch
        self._names = names

    def __repr__(self) -> str:
        return "<history>"

    def all(self, name: Name = None) -> list[Operation]:
        """Returns the operations of this name, whatever their outcome."""
        name = name if name is None or isinstance(name, str) else name.__name__
        if name is not None and name not in self._names:
            raise ValueError(f"there is no operation {name!r}; there are {', '.join(self._names)}")
        return [operation for operation in self._fetch() if name in (None, operation.name)]

    def ok(self, name: Name = None) -> list[Operation]:
        """Returns the operations that were acknowledged."""
        return [operation for operation in self.all(name) if operation.outcome == "ok"]

    def failed(self, name: Name = None) -> list[Operation]:
        """Returns the operations that definitely did not happen."""
        return [operation for operation in self.all(name) if operation.outcome == "fail"]

    def unknown(self, name: Name = None) -> list[Operation]:
        """Returns the operations that may or may not have happened."""
        return [operation for operation in self.all(name) if operation.outcome == "info"]


class Journal:
    """Keeps the operations of a run, by id, in the process of its clients."""

    def __init__(self) -> None:
        self.operations: dict[str, Operation] = {}
        self._settled: dict[str, int] = {}
        """For each operation with a known outcome, the number of operations that were settled before it."""
        self._doubtful: set[str] = set()
        """The operations with an attempt that may have happened."""
        self._open: set[str] = set()

    def begin(self, name: str, id: str, client: int, node: str) -> None:
        """Notes an attempt."""
        if id in self._open:  # the harness gave up on the last attempt
            self._doubtful.add(id)
        self._open.add(id)
        known = self.operations.get(id) or Operation(name, id, client, node)
        outcome = "ok" if known.outcome == "ok" else "info"
        self.update(known, attempts=known.attempts + 1, outcome=outcome)

    def update(self, operation: Operation, **changes: Any) -> None:
        self.operations[operation.id] = replace(self.operations.get(operation.id, operation), **changes)

    def end(self, id: str, outcome: str, error: str | None, is_retried: bool) -> None:
        """Notes the outcome of an attempt. A refused retry settles nothing if an earlier attempt may have
        happened."""
        self._open.discard(id)
        known = self.operations[id]
        if outcome == "info":
            self._doubtful.add(id)
        if known.outcome == "ok":
            return
        if outcome == "ok" or not (is_retried or id in self._doubtful):
            self._settled.setdefault(id, len(self._settled))
            self.update(known, outcome=outcome)
        self.update(known, error=error)

    def since_now(self) -> Callable[[], list[Operation]]:
        """Returns a function that lists all operations, of which those not settled by now are unknown."""
        count = len(self._settled)
        return lambda: [
            operation if self._settled.get(id, count) < count else replace(operation, outcome="info")
            for id, operation in list(self.operations.items())
        ]
