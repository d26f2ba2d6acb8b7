"""Random numbers by seed and position: reproducible and uniform."""

import subprocess
import sys
from collections import Counter

import pytest

from stormcellar.harness.core.generators.seeded import choice, fork, mix64, shuffled, uniform_int


def test_numbers_are_those_of_splitmix64() -> None:
    # The reference implementation's first outputs for the seed 1234567.
    assert [mix64(1234567, i) for i in range(3)] == [
        6457827717110365317,
        3203168211198807973,
        9817491932198370423,
    ]


def test_large_and_negative_seeds() -> None:
    assert 0 <= mix64(-5, 0) < 2**64
    assert mix64(2**64 + 7, 3) == mix64(7, 3)


def test_uniform_int_is_uniform() -> None:
    counts = Counter(uniform_int(42, 10, i) for i in range(10_000))
    assert set(counts) == set(range(10))
    assert max(abs(count - 1000) for count in counts.values()) < 150


def test_uniform_int_needs_positive_bound() -> None:
    with pytest.raises(ValueError, match="at least 1, not 0"):
        uniform_int(1, 0)


def test_choice_reaches_all_options() -> None:
    assert {choice(mix64(1, i), "abc") for i in range(100)} == set("abc")


def test_shuffled_reaches_all_positions() -> None:
    orders = [tuple(shuffled(mix64(9, i), "abcd")) for i in range(5000)]
    assert {tuple(sorted(order)) for order in orders} == {tuple("abcd")}
    counts = Counter(orders)
    assert len(counts) == 24
    assert min(counts.values()) > 140


def test_fork_depends_on_name_and_seed() -> None:
    assert len({fork(seed, name) for seed in range(50) for name in ("a", "b", "ab")}) == 150


@pytest.mark.real
def test_fork_is_independent_of_hash_seed() -> None:
    code = "from stormcellar.harness.core.generators.seeded import fork; print(fork(7, 'faults'))"
    seen = {
        subprocess.run(
            [sys.executable, "-c", code],
            env={"PYTHONHASHSEED": seed, "PYTHONPATH": ":".join(sys.path)},
            capture_output=True,
            check=True,
        ).stdout
        for seed in ("1", "2")
    }
    assert seen == {b"%d\n" % fork(7, "faults")}
