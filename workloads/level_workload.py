"""Base classes of the workloads: calls and final reads that several of them share."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, Final

from stormcellar.checkers.convergence import COPIES, CopiesAgree
from stormcellar.checkers.final_reads import Explains
from stormcellar.checkers.history import Op
from stormcellar.checkers.unread import Unread, find_unread, key_changed_by, key_shown_by
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.generators import numbered
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.generators.seeded import choice, fork, mix64
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps, Workload
from stormcellar.levels import parse_level
from stormcellar.workloads.final_reads import (
    CONVERGENCE_TIMEOUT_S,
    converge_then_read,
    final_reads_checker,
    keys_of,
    read_everywhere,
)
from stormcellar.workloads.integers import int_or_text

LINEARIZABLE: Final = "linearizable"
FRESH_ONE_IN: Final = (2, 5, 10)
ALL_RANGES: Final = tuple([f"range{number}" for number in range(200)])
"""Stands for the keys of an operation that needs a quorum in every range of the ring, such as a scan."""


def quorums_overlap(level: str, replication: int) -> bool:
    """Whether each read meets every acknowledged write: R + W > N, without fallback nodes."""
    parsed = parse_level(level, replication)
    return parsed.reads + parsed.writes > replication and not parsed.sloppy


def updated(key: str | None, change: Callable[[Any], tuple[Any, Any]]) -> Steps:
    """Reads a register, and replaces its value by a cas, which is refused if another client came first.
    `change` returns the new value, or None to leave it, and the result."""
    current = yield Call("read", key)
    new, result = change(current)
    if new is not None:
        yield Call("cas", key, (current, new))
    return result


class LevelWorkload(Workload):
    """A workload at one consistency level. `analysis_limit_s` bounds a linearizability check."""

    operations: tuple[str, ...]
    may_be_refused = False
    reads_with_new_clients = True

    def __init__(self, level: str, analysis_limit_s: float | None = None) -> None:
        self.level = level
        self._analysis_limit_s = analysis_limit_s
        self._linearizable = level == LINEARIZABLE

    def own_key(self, key: str) -> str:
        """The key that stands for this one in the present round."""
        return f"{key}x{self.round}" if self.round else key

    def steps(self, op: Op) -> Steps:
        if op.f not in self.operations:
            raise ValueError(f"{self.name} has {', '.join(self.operations)}, and no {op.f!r}")
        return self.change(op)

    @abstractmethod
    def change(self, op: Op) -> Steps:
        """The calls of an operation in `operations`."""


class RandomOperations(LevelWorkload):
    """A workload whose operations are independent of each other."""

    @abstractmethod
    def operation(self, i: int, draw: int) -> Op:
        """The i-th operation, by the i-th random number."""

    def generator(self, seed: int) -> Generator:
        return numbered(lambda i: self.operation(i, mix64(seed, i)))


class ReadableWorkload(LevelWorkload):
    """A workload that also has the operations `read` and `copies`."""

    compares_copies = False
    """Whether the copies are compared even at `linearizable`, because the client can read each replica."""
    convergence_s: float = CONVERGENCE_TIMEOUT_S
    """How long it waits for equal copies."""

    def wait_for_replicas(self, limit_s: float) -> None:
        """Extends the wait for equal copies to this limit, if that is longer."""
        if limit_s > self.convergence_s:
            self.final_s += limit_s - self.convergence_s
            self.convergence_s = limit_s

    @abstractmethod
    def show(self, value: Any) -> Any:
        """The value of a key in the history; its `repr` if no client can have written it."""

    def show_copy(self, value: Any) -> Any:
        return self.show(value)

    def steps(self, op: Op) -> Steps:
        if op.f == "read":
            return self.show((yield Call("read", op.key)))
        if op.f == COPIES:
            copies = yield Call(COPIES, op.key)
            return {node: self.show_copy(copy) for node, copy in copies.items()}
        return (yield from super().steps(op))

    def final_generator(self, history: Sequence[Op]) -> Generator | None:
        """Reads every key through every node. If it can see the copies, it first waits for equal ones."""
        keys = keys_of(history)
        return converge_then_read(keys, self.convergence_s) if self._sees_copies else read_everywhere(keys)

    def unread(self, history: Sequence[Op]) -> Unread | None:
        """The reads follow the wait for equal copies, so an earlier one does not count."""
        return find_unread(history, key_changed_by(*self.operations, COPIES), key_shown_by("read"))

    def final_checkers(self, explains: Explains) -> list[Checker]:
        copies: list[Checker] = [CopiesAgree(self.convergence_s)] if self._sees_copies else []
        return [*copies, final_reads_checker(self.level, explains)]

    @property
    def _sees_copies(self) -> bool:
        """An ordinary read at level `linearizable` does not show the copy of the node that was asked."""
        return self.compares_copies or not self._linearizable


class ReadWriteWorkload(ReadableWorkload):
    """Registers of positive integers; a `write` of None deletes the key."""

    operations: tuple[str, ...] = ("write",)
    has_fresh_keys = False
    """Whether some writes go to keys that are never written again, so that nothing can hide their loss."""

    def fresh_one_in(self, seed: int) -> int:
        """How many writes there are for each one to a fresh key, or 0 if there are no fresh keys. It varies,
        because races need the writes that compete for a key."""
        return choice(fork(seed, "fresh keys"), FRESH_ONE_IN) if self.has_fresh_keys else 0

    def change(self, op: Op) -> Steps:
        yield Call("delete", op.key) if op.value is None else Call("write", op.key, (op.value,))
        return op.value

    def show(self, value: Any) -> int | str | None:
        return None if value is None else int_or_text(value)
