"""Long histories, which need the sweep and a short invalid part for minimization."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from benchmarks.histories import (
    Mix,
    appends,
    counter,
    deleted_register,
    recorded,
    register,
    with_one_answer_changed,
    with_stale_read,
)
from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.linear import Linearizable, Stream
from stormcellar.checkers.linear.problem import calls_of
from stormcellar.checkers.models import Counter, Kv, Model, Register
from stormcellar.checkers.verdict import Status
from tests.support.linearization import verify

LENGTH = 6_000


def few_values(seed: int) -> list[Op]:
    return recorded(register(5), LENGTH, 10, 0.001, seed)


@pytest.mark.parametrize(
    ("make", "model"),
    [
        (partial(few_values, 1), Register()),
        (partial(recorded, register(None), LENGTH, 10, 0.01), Register()),
        (partial(recorded, deleted_register(), LENGTH, 10, 0.01), Register()),
        (partial(appends, 4, 20, 800, 1, False), Kv()),
    ],
    ids=["few values", "unique values", "with deletes", "appends"],
)
def test_linearization_of_long_history(make: Callable[[], list[Op]], model: Model) -> None:
    events = make()
    verdict = Linearizable(model, witness=True).check(events)
    assert verdict.status is Status.VALID
    calls = calls_of(pair(events), model, "ignore")
    by_start = {call.start: call for call in calls}
    for key, starts in verdict.details["linearization"].items():
        mine = [call for call in calls if call.operation.invoke.key == key]
        assert verify([by_start[start] for start in starts], mine, model) is None


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_stale_read_among_few_values(seed: int) -> None:
    events = with_stale_read(few_values(seed))
    assert Linearizable(Register()).check(few_values(seed)).status is Status.VALID
    verdict = Linearizable(Register()).check(events)
    assert verdict.status is Status.INVALID
    assert verdict.details["minimal"]
    assert len(verdict.details["operations"]) <= 12
    stream = Stream(Register())
    found = next(position for position, op in enumerate(events) if stream.feed(op) is not None)
    assert found == verdict.details["blocked_at"]


@pytest.mark.parametrize("mix", [register(None), deleted_register()], ids=["unique values", "with deletes"])
def test_stale_read_among_unique_values(mix: Mix) -> None:
    events = with_stale_read(recorded(mix, LENGTH, 10, 0.01))
    verdict = Linearizable(Register()).check(events)
    assert verdict.status is Status.INVALID
    assert verdict.details["minimal"]
    assert len(verdict.details["operations"]) <= 4
    assert verdict.details["blocked_at"] is not None


@pytest.mark.slow
def test_wrong_read_of_counter() -> None:
    events = recorded(counter(), LENGTH, 10, 0.001)
    assert Linearizable(Counter()).check(events).status is Status.VALID
    verdict = Linearizable(Counter()).check(with_one_answer_changed(events, "read", lambda n: n - 100, 0.5))
    assert verdict.status is Status.INVALID
    assert verdict.details["minimal"]
    assert len(verdict.details["operations"]) == 1


@pytest.mark.slow
def test_exchanged_appends() -> None:
    events = appends(4, 20, 800, 1, True)
    assert Linearizable(Kv()).check(appends(4, 20, 800, 1, False)).status is Status.VALID
    verdict = Linearizable(Kv()).check(events)
    assert verdict.status is Status.INVALID
    assert verdict.details["steps"] < 5_000
    assert len(verdict.details["operations"]) <= 20
