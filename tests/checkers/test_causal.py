"""Causal consistency: bad patterns by name, correct stores, and unknown verdicts."""

from __future__ import annotations

from random import Random
from typing import Any

import msgspec
import pytest

from stormcellar.checkers.causal import Causal
from stormcellar.checkers.causal.memory import ACCESSES_MAX
from stormcellar.checkers.vector_clocks import VectorClocks
from stormcellar.checkers.verdict import Status, Verdict
from tests.support.histories import history
from tests.support.replicas import recorded
from tests.support.seeds import seeds

DISAGREE = "0(w1 1(w2 0)w1 1)w2 2(r 2)r1 2(r 2)r2 3(r 3)r2 3(r 3)r1"


def statuses(verdict: Verdict) -> dict[str, str]:
    return {part.checker: part.status.value for part in verdict.parts}


@pytest.mark.parametrize(
    ("text", "anomaly"),
    [
        ("0(w1 0)w1 0(r 0)r", "WriteCOInitRead"),
        ("0(w1 0)w1 0(w2 0)w2 1(r 1)r2 1(r 1)r1", "WriteCORead"),
        ("0(c21 1(c12 0)c21 1)c12", "CyclicCO"),
        ("0(r 0)r1 1(w1 1)w1", "thin-air read"),
        (DISAGREE, "CyclicCF"),
    ],
)
def test_bad_pattern_with_its_cycle(text: str, anomaly: str) -> None:
    verdict = Causal().check(history(text))
    assert verdict.status is Status.INVALID
    assert verdict.details["anomaly"] == anomaly
    shown = [part for part in (verdict, *verdict.parts) if part.details.get("operations")]
    assert len(shown) == 1
    assert len(shown[0].details["explanation"]) >= 1
    assert len(shown[0].details["operations"]) <= 4


def test_convergence_needs_one_order_of_conflicts() -> None:
    assert statuses(Causal().check(history(DISAGREE))) == {"cc": "valid", "ccv": "invalid", "cm": "valid"}
    assert Causal("cc").check(history(DISAGREE)).status is Status.VALID


def test_causal_memory_needs_one_order() -> None:
    """Like example (b) in figure 2 of the paper: each read has an order, the session has none."""
    text = "0(w1 1(w2 0)w1 1(r 1)r1 1(r 1)r2 1)w2"
    assert Causal("cm").check(history("0(w1 1(w2 0)w1 1)w2 1(r 1)r1 1(r 1)r2")).status is Status.INVALID
    with pytest.raises(Exception, match="outstanding"):
        Causal().check(history(text))


@pytest.mark.parametrize("level", ["linearizable", "sequential", "causal"])
@pytest.mark.parametrize("seed", seeds(3))
def test_causal_stores_are_valid(level: Any, seed: int) -> None:
    verdict = Causal().check(recorded(Random(seed), level, 400, 5, 3, 0.05))
    assert verdict.status is Status.VALID
    if level != "causal":
        assert statuses(verdict) == {"cc": "valid", "ccv": "valid", "cm": "valid"}


@pytest.mark.parametrize("seed", range(3))
def test_clients_that_change_replicas_violate_causality(seed: int) -> None:
    assert Causal("cc").check(recorded(Random(seed), "roaming", 400, 5, 3, 0.05)).status is Status.INVALID


def test_causal_memory_of_long_history() -> None:
    events = recorded(Random(1), "linearizable", ACCESSES_MAX + 100)
    verdict = Causal("cm").check(events)
    assert verdict.status is Status.UNKNOWN
    assert "not judged" in verdict.summary
    assert Causal("ccv").check(events).status is Status.VALID


def test_join_of_vector_clocks() -> None:
    rng = Random(3)
    clocks = VectorClocks(40, 1000)
    for _ in range(200):
        one = [rng.choice([0, 1, 999, 1000, rng.randrange(1001)]) for _ in range(40)]
        other = [rng.choice([0, 1, 999, 1000, rng.randrange(1001)]) for _ in range(40)]
        packed = []
        for entries in (one, other):
            clock = 0
            for chain, count in enumerate(entries):
                clock = clocks.with_event(clock, chain, count)
            packed.append(clock)
        joined = clocks.join(*packed)
        assert [clocks.at(joined, chain) for chain in range(40)] == [
            max(pair) for pair in zip(one, other, strict=True)
        ]
        ahead = {
            chain: max(pair) for chain, pair in enumerate(zip(one, other, strict=True)) if pair[0] > pair[1]
        }
        assert dict(clocks.ahead(joined, packed[1])) == ahead


def test_causal_history_without_reads() -> None:
    verdict = Causal().check(history("0(w1 0)w1 1(w2 1)w2 1(r 1xr"))
    assert verdict.status is Status.VACUOUS
    assert set(statuses(verdict).values()) == {"vacuous"}


def test_operations_after_indeterminate_cas() -> None:
    """In other systems' histories the process continues, so the cas may be the last operation."""
    verdict = Causal("cm").check(history("0(w1 0)w1 0(c12 0?c12 0(w3 0)w3 0(r 0)r2"))
    assert statuses(verdict) == {"cc": "valid", "ccv": "valid", "cm": "valid"}
    known = Causal("cm").check(history("0(w1 0)w1 0(c12 0)c12 0(w3 0)w3 0(r 0)r2"))
    assert known.status is Status.INVALID


def test_read_after_indeterminate_write() -> None:
    events = [
        msgspec.structs.replace(op, key="y" if op.value == 1 or place > 5 else "x")
        for place, op in enumerate(history("0(w1 0?w1 0(w2 0)w2 1(r 1)r2 1(r 1)r 2(r 2)r1"))
    ]
    assert Causal().check(events).status is Status.VALID
    answered = [msgspec.structs.replace(events[1], type="ok")]
    verdict = Causal().check([events[0], *answered, *events[2:]])
    assert verdict.details["anomaly"] == "WriteCOInitRead"
