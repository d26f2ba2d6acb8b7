from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.nemesis.stress import FRACTIONS, StressFault
from stormcellar.nemesis.targets import Target
from tests.nemesis.test_faults import struck

FIVE = ("n1", "n2", "n3", "n4", "n5")
seeds = st.integers(min_value=0, max_value=2**64 - 1)


def drawn(choice: str | None, count: int = 60) -> list[Op]:
    fault = StressFault(FIVE, FaultSpec.parse(f"stress:{choice}" if choice is not None else "stress"))
    return [struck(fault, fault.inject(seed)) for seed in range(count)]


def test_kinds_and_targets_drawn() -> None:
    ops = drawn(None, 200)
    assert {op.f for op in ops} == {"stress-cpu", "stress-memory"}
    assert {len(op.value["nodes"]) for op in ops} == {1, 2, 3, 5}
    assert {op.value["fraction"] for op in ops if op.f == "stress-memory"} == set(FRACTIONS)
    assert not any("fraction" in op.value for op in ops if op.f == "stress-cpu")


@pytest.mark.parametrize(
    ("choice", "f", "sizes"),
    [
        ("cpu", "stress-cpu", {1, 2, 3, 5}),
        ("memory", "stress-memory", {1, 2, 3, 5}),
        ("cpu@all", "stress-cpu", {5}),
        ("memory@n1+n3", "stress-memory", {2}),
    ],
)
def test_stress_with_kind_and_target(choice: str, f: str, sizes: set[int]) -> None:
    ops = drawn(choice)
    assert {op.f for op in ops} == {f}
    assert {len(op.value["nodes"]) for op in ops} == sizes


@given(seeds)
def test_role_can_be_asked_for(seed: int) -> None:
    fault = StressFault(FIVE, FaultSpec.parse("stress:memory@steward"))
    op = fault.draw("stress-memory", ("steward",), seed)
    assert op.value == {"target": "steward", "seed": seed}
    one = fault.aim("stress-memory", Target("steward", ["n2"]), seed)
    assert one.value == {"target": "steward", "nodes": ["n2"], "fraction": one.value["fraction"]}
    assert fault.aim("stress-cpu", Target("steward", ["n2"]), seed).value == {
        "target": "steward",
        "nodes": ["n2"],
    }


@pytest.mark.parametrize("choice", ["", "disk", "cpu+memory", "all"])
def test_another_kind_is_refused(choice: str) -> None:
    with pytest.raises(
        ValueError, match=f"^stress:{choice.replace('+', '.')}: must be cpu, memory, optionally"
    ):
        StressFault(FIVE, FaultSpec.parse(f"stress:{choice}" if choice is not None else "stress"))


def test_another_target_is_refused() -> None:
    with pytest.raises(ValueError, match=r"^stress:cpu@n9: must be one, minority, majority, all, or nodes"):
        StressFault(FIVE, FaultSpec.parse("stress:cpu@n9"))
