"""A search says how much of its budget is left."""

from math import inf

import pytest

from stormcellar.harness.search.time_left import time_left


@pytest.mark.parametrize(
    ("budget", "words"),
    [
        ((45,), "45 s left"),
        ((7199,), "2 h 0 min left"),
        ((-3,), "finishing"),
        ((inf,), ""),
        ((inf, 20), "20 runs left"),
        ((inf, 0), "finishing"),
        ((inf, 10, 30), "about 5 min left"),
        ((180, 10, 30), "at most 3 min left"),
    ],
)
def test_first_limit_counts(budget, words):
    assert time_left(*budget) == words
