"""Choosing between generators."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op
from stormcellar.harness.core.generators import (
    any_of,
    clients,
    delay,
    limit,
    mix,
    nemesis,
    repeat,
    reserve,
    sequence,
    sleep,
)
from tests.support.simulate import S, endless, names, perfect, quick, simulate

A, B, C = Op(f="a"), Op(f="b"), Op(f="c")


def test_any_of_emits_earliest_operation() -> None:
    late = sequence(Op(f="b", time=20), Op(f="b", time=40))
    early = sequence(Op(f="a", time=10), Op(f="a", time=30))
    assert names(quick(any_of(late, early))) == "abab"


def test_any_of_alternates_when_equal() -> None:
    assert names(quick(any_of(repeat(A), repeat(B), repeat(C)), ops_max=7)) == "abcabca"


def test_any_of_ends_with_last_source() -> None:
    assert names(quick(any_of(limit(1, repeat(A)), limit(3, repeat(B))))) == "abbb"
    assert quick(any_of()) == []


def test_any_of_with_busy_thread() -> None:
    history = simulate(any_of(nemesis(A), clients(limit(2, delay(1, B)))), lambda op: (90 * S, "ok"))
    assert next(op.time for op in history if op.f == "b") == 0


@given(st.integers(0, 2**64))
def test_mix_has_equal_shares(seed: int) -> None:
    counts = Counter(names(quick(mix(repeat(A), repeat(B), repeat(C), seed=seed), ops_max=900)))
    assert min(counts.values()) > 220
    assert max(counts.values()) < 380


def test_exhausted_generator_leaves_mix() -> None:
    assert sorted(names(quick(mix(limit(2, repeat(A)), limit(5, repeat(B)), seed=5)))) == list("aabbbbb")
    assert quick(mix(seed=1)) == []


def test_mix_skips_pending_generator() -> None:
    # In Jepsen the mix would stand still as soon as it drew the one that waits.
    waiting = nemesis(sequence(Op(f="a"), Op(f="a")))
    history = simulate(
        mix(
            waiting, limit(50, repeat(Op(f="b", process=0))), limit(50, repeat(Op(f="c", process=1))), seed=3
        ),
        lambda op: (10**6 if op.f == "a" else 1, "ok"),
    )
    assert sum(op.f in "bc" and op.type == "invoke" and op.time < 200 for op in history) == 100


def test_mix_draws_are_independent() -> None:
    asleep = sequence(sleep(10**6), A)
    counts = Counter(names(quick(mix(asleep, repeat(B), repeat(C), repeat(A), seed=8), ops_max=3000)))
    assert counts["a"] == pytest.approx(1000, abs=120)
    assert counts["b"] == pytest.approx(1000, abs=120)


def test_sleep_in_mix_ends_on_time() -> None:
    ops = quick(mix(sequence(sleep(2), B), limit(40, delay(0.1, repeat(A))), seed=1))
    assert 2 * S <= next(op.time for op in ops if op.f == "b") < 3 * S


def test_mix_depends_on_seed() -> None:
    def word(seed: int) -> str:
        return names(quick(mix(repeat(A), repeat(B), seed=seed), ops_max=64))

    assert word(1) == word(1)
    assert word(1) != word(2)


def test_reserve_prefers_longest_waiting_thread() -> None:
    ops = perfect(clients(limit(100, reserve((3, endless("a")), default=endless("b")))), concurrency=4)
    assert Counter(op.f for op in ops) == {"a": 75, "b": 25}
