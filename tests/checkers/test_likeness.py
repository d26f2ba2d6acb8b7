"""Values that differ, but may mean the same."""

import pytest

from stormcellar.checkers.dumps.likeness import likeness
from stormcellar.checkers.dumps.trees import differences

ORDER, INSTANT = "only differs in its order", "two spellings of one instant"


@pytest.mark.parametrize(
    ("one", "other", "words"),
    [
        ([1, 2, 3], [3, 1, 2], ORDER),
        ([{"id": 1, "v": "a"}, {"id": 2, "v": "b"}], [{"id": 2, "v": "b"}, {"id": 1, "v": "a"}], ORDER),
        ("KEY a (x), KEY b (y)", "KEY b (y), KEY a (x)", ORDER),
        ("2027-01-03T10:00:00.50Z", "2027-01-03 11:00:00.5+01:00", INSTANT),
        ("Sun, 03 Jan 2027 10:00:00 GMT", "2027-01-03T10:00:00+00:00", INSTANT),
        ("2027-01-03T10:00:00.000000001Z", "2027-01-03T10:00:00Z", ""),
        ("2027-01-03T10:00:00", "2027-01-03T10:00:00Z", ""),
        ([1, 1, 2], [1, 2, 2], ""),
        ([1, 2], [2, 1.0], ""),
        ("a b", "a  b", ""),
    ],
)
def test_alike_values_are_named(one, other, words):
    left, right = {"part": one}, {"part": other}
    for difference in differences(left, right):
        clause = likeness(left, right, difference.path)
        assert clause.endswith(words)
        assert bool(clause) == bool(words)
