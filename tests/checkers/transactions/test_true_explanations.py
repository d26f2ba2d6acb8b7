"""Each step of an explanation is compared with what a simulated database did."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.transactions import lists, registers
from stormcellar.checkers.transactions.explain import evidence
from stormcellar.checkers.transactions.models import forbidding
from tests.support.isolation.brute_force import satisfied
from tests.support.isolation.clients import run
from tests.support.isolation.databases import (
    Causal,
    Database,
    ParallelSnapshotIsolation,
    ReadAtomic,
    ReadCommitted,
    ReadUncommitted,
    Serializable,
    SessionSerializable,
    SessionSnapshotIsolation,
    SnapshotIsolation,
    Snapshots,
    StrongSnapshotIsolation,
    Transaction,
    Write,
)

DATABASES = [
    ReadUncommitted,
    ReadCommitted,
    ReadAtomic,
    Causal,
    ParallelSnapshotIsolation,
    SnapshotIsolation,
    SessionSnapshotIsolation,
    StrongSnapshotIsolation,
    Serializable,
    SessionSerializable,
]
SEEDS = 60
"""The number of histories of each database."""
SINGLE = {"G1a", "G1b", "internal", "unwritten", "future-read", "incompatible-order", "duplicate-elements"}
"""Anomalies that are no cycles."""
Step = dict[str, Any]


class Truth(NamedTuple):
    """`order`: the values of each key, in the order in which the database replaced them."""

    order: dict[str, list[Any]]
    operations: dict[str, Step]
    """By name."""

    def is_true(self, step: Step) -> bool:
        """If only a reader (`via`) shows which of two versions came first, that follows from the steps
        `because`, and these must be true."""
        tail, head = self.operations[step["tail"]], self.operations[step["head"]]
        label, key, value, later = (step[each] for each in ("label", "key", "value", "later"))
        if label in ("process", "realtime"):
            is_same = tail["process"] == head["process"]
            return tail["end"] < head["start"] and (is_same or label == "realtime")
        if label == "wr":
            return value in _written(tail, key) and value in _read(head, key)
        has_begun = value in _written(tail, key) if label == "ww" else value in [*_read(tail, key), None]
        if not has_begun or later not in _written(head, key) or not self._has_reasons(step):
            return False
        order = [None, *self.order[key]]
        return step["via"] is not None or order.index(value) < order.index(later)

    def _has_reasons(self, step: Step) -> bool:
        """Whether the steps `because` are true, and lead from the writer of the first version to that of the
        other one, or to a reader of it."""
        path = step["because"]
        if not path:
            return step["via"] is None
        *path, last = path if step["via"] else [*path, None]
        ends = [path[0]["tail"], *(each["head"] for each in path)]
        return (
            step["value"] in _written(self.operations[ends[0]], step["key"])
            and [each["tail"] for each in path] == ends[:-1]
            and ends[-1] == (step["via"] or step["head"])
            and all(self.is_true(each) for each in path)
            and (last is None or (last["value"] == step["later"] and self.is_true(last)))
        )


def _written(operation: Step, key: str) -> list[Any]:
    return [value for verb, written, value in operation["value"] if verb != "r" and written == key]


def _read(operation: Step, key: str) -> list[Any]:
    values = [value for verb, read, value in operation["value"] if verb == "r" and read == key]
    return [each for value in values for each in (value if isinstance(value, list) else [value])]


def _alone(operations: Sequence[OpPair]) -> list[OpPair]:
    """The operations without reads of what others wrote."""
    written = {(key, value) for each in operations for verb, key, value in each.value if verb != "r"}
    found = []
    for each in operations:
        value = [access for access in each.value if access[2] is None or (access[1], access[2]) in written]
        done = each.completion and replace(each.completion, value=value)
        found.append(each._replace(invoke=replace(each.invoke, value=value), completion=done))
    return found


def recorded(database: type[Database], seed: int, verb: str, has_setup: bool) -> tuple[list[Op], Any]:
    """A history, and the order of the versions of each key."""
    writes: list[Write] = []
    stores: list[Database] = []

    class Recorded(database):  # type: ignore[misc,valid-type]
        def write(self, transaction: Transaction, write: Write) -> None:
            super().write(transaction, write)
            writes.append(write)

    def made(rng: Random) -> Database:
        stores.append(Recorded(rng))
        return stores[0]

    history = run(made, seed, verb, transactions=12, has_setup=has_setup)
    (store,) = stores
    done = [write for each in store.log for write in each] if isinstance(store, Snapshots) else writes
    order: dict[str, list[Any]] = {key: [] for _, key, _ in writes}
    for _, key, value in done:
        order[key].append(value)
    return history, order


@pytest.mark.slow
@pytest.mark.parametrize("has_setup", [False, True], ids=["", "setup"])
@pytest.mark.parametrize("verb", ["append", "w"])
def test_every_step_is_true(verb: str, has_setup: bool) -> None:
    found: Counter[str] = Counter()
    for database in DATABASES:
        for seed in range(SEEDS):
            history, order = recorded(database, seed, verb, has_setup)
            for anomaly in (lists if verb == "append" else registers).infer(pair(history)).anomalies:
                details = evidence(anomaly)
                truth = Truth(order, {each["transaction"]: each for each in details["operations"]})
                false = [step for step in details["cycle"] if not truth.is_true(step)]
                assert not false, (database, seed, details["explanation"])
                if not details["cycle"] and anomaly.name not in SINGLE:
                    assert not satisfied(_alone(anomaly.operations)).intersection(forbidding(anomaly.name))
                found[anomaly.name.removesuffix("-process").removesuffix("-realtime")] += 1
    assert sum(found.values()) >= 200
    assert found.keys() >= {"G1c", "fractured-read", "G-causal", "lost-update", "G-nonadjacent", "G2-item"}
