"""The comparison with brute force finds no disagreement, and finds a wrong model."""

from __future__ import annotations

import pytest

from stormcellar.checkers.models import MODELS, Counter, Etcd, EtcdWithOthers, Illegal, State, Value
from tests.checker_campaign import compare
from tests.support.specifications import OBJECTS

OF_ETCD = {Etcd.name, EtcdWithOthers.name}
"""Compared with a simulated store in test_revisions.py."""


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, 1_250])
def test_campaign_over_every_model(first: int) -> None:
    seen, surprises = compare(first, 1_250)
    assert set(seen) == {each.model for each in OBJECTS}
    assert {name.partition(":")[0] for name in seen} == MODELS.keys() - OF_ETCD
    assert surprises == []


@pytest.mark.parametrize("seed", [10_006_168, 10_006_415, 10_014_490, 10_016_504])
def test_lists_in_registers_agree(seed: int) -> None:
    assert compare(seed, 1)[1] == []


@pytest.mark.slow
def test_campaign_finds_wrong_model(monkeypatch: pytest.MonkeyPatch) -> None:
    def step(self: Counter, state: State, f: str, value: Value) -> State | Illegal:
        return state + 1 if f == "add" else right(self, state, f, value)

    right = Counter.step
    monkeypatch.setattr(Counter, "step", step)
    assert compare(0, 500)[1]
