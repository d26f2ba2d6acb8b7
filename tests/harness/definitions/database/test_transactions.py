"""The base classes of clients with transactions: one sends each access, one compares at the end."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import pytest

from stormcellar.systems import Answer, OptimisticClient, Refused, TransactionalClient

STEPS = [["r", 1, None], ["append", 1, 5], ["r", 1, None], ["w", "x", 7], ["expect", "x", 7]]
DONE = [["r", 1, None], ["append", 1, 5], ["r", 1, [5]], ["w", "x", 7], ["expect", "x", 7]]


class Deadlock(Exception):
    pass


class MemoryClient(TransactionalClient):
    values: dict[str, Any]

    def read(self, key: str) -> Any:
        return self.values.get(key)

    def write(self, key: str, value: Any) -> None:
        if value == "deadlock":
            raise Deadlock
        self.values[key] = value

    def append(self, key: str, element: Any) -> None:
        self.values[key] = [*(self.values.get(key) or []), element]

    @contextmanager
    def begin(self) -> Iterator[None]:
        before = dict(self.values)
        try:
            yield
        except BaseException:
            self.values = before
            raise

    def is_aborted(self, error: Exception) -> bool:
        return isinstance(error, Deadlock)


class ComparingClient(OptimisticClient):
    """`late`: the values that another client writes after the next read."""

    values: dict[str, Any]
    late: Mapping[str, Any] = {}

    def read_all(self, keys: Sequence[str]) -> Sequence[Any]:
        found = [self.values.get(key) for key in keys]
        self.values.update(self.late)
        return found

    def write_if(self, old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
        same = all(self.values.get(key) == value for key, value in old.items())
        self.values.update(new if same else {})
        return same


class RevisionClient(ComparingClient):
    revision = 7

    def read_all(self, keys: Sequence[str]) -> Sequence[Any]:
        self.positions = {key: self.values[key] for key in keys if key in self.values}
        return super().read_all(keys)

    def write_if(self, old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
        self.positions = dict.fromkeys(new, self.revision)
        return super().write_if(old, dict.fromkeys(new, self.revision))


class LoggedClient(MemoryClient):
    """The value of a key is its position."""

    def read(self, key: str) -> Any:
        self.positions[key] = super().read(key)
        return self.positions[key]

    def write(self, key: str, value: Any) -> None:
        self.positions[key] = 7
        super().write(key, 7)


def made(kind: Any) -> Any:
    client = kind(None, None, ())
    client.values = {}
    return client


@pytest.mark.parametrize("kind", [MemoryClient, ComparingClient])
def test_steps_of_one_transaction(kind: Any) -> None:
    client = made(kind)
    assert client.txn(STEPS) == DONE
    assert client.values == {"1": [5], "x": 7}


@pytest.mark.parametrize("kind", [RevisionClient, LoggedClient])
def test_transaction_with_positions(kind: Any) -> None:
    client = made(kind)
    client.values = {"y": 4}
    steps = [["r", "y", None], ["r", "x", None], ["w", "x", 5]]
    assert client.txn(steps) == Answer([["r", "y", 4], *steps[1:]], position=[4, None, 7])
    assert client.txn([["r", "z", None]]) == [["r", "z", None]]


@pytest.mark.parametrize("kind", [MemoryClient, ComparingClient])
def test_unmet_condition_changes_nothing(kind: Any) -> None:
    client = made(kind)
    with pytest.raises(Refused):
        client.txn([*STEPS, ["expect", "x", 8]])
    assert client.values == {}


def test_deadlock_is_refused() -> None:
    client = made(MemoryClient)
    with pytest.raises(Refused):
        client.txn([*STEPS, ["w", "x", "deadlock"]])
    assert client.values == {}


def test_change_since_read_is_refused() -> None:
    client = made(ComparingClient)
    client.late = {"1": [4]}
    with pytest.raises(Refused):
        client.txn(STEPS)
    assert client.values == {"1": [4]}
    assert client.txn([["r", 1, None]]) == [["r", 1, [4]]]


def test_single_operations_of_optimistic_client() -> None:
    client = made(ComparingClient)
    assert client.cas("x", None, 1)
    assert not client.cas("x", None, 2)
    client.write("x", 3)
    assert client.read("x") == 3
