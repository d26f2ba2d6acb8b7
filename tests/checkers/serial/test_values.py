"""Which pieces of a value count as generated."""

import base64
import json
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.serial.renaming import Renaming
from stormcellar.checkers.serial.times import Period, seconds_of
from stormcellar.checkers.serial.values import Matcher
from tests.support.seeds import seeds

NOON = 1_700_049_600


def fits(got, *samples, began_s=NOON + 600):
    """The samples were played two seconds apart from noon on, the second one with moved sequences."""
    periods = [Period(NOON + 2 * at, NOON + 2 * at + 0.1) for at in range(len(samples))]
    matcher = Matcher(Period(began_s, began_s + 0.1), periods, [at == 1 for at in range(len(samples))])
    match = matcher.match(("t", "v"), got, samples)
    return not match.mismatches and not Renaming().extend(match.bindings)


@pytest.mark.parametrize(
    ("right", "wrong", "samples"),
    [
        ("7", None, ["1", "101"]),
        ("order-7 of ann", "order-7 of bob", ["order-1 of ann", "order-101 of ann"]),
        ("INV0007/2", "INV0007/3", ["INV0001/2", "INV0101/2"]),
        ("cents=5&ref=zz", "cents=6&ref=zz", ["cents=5&ref=a1", "cents=5&ref=b2"]),
        ("7 and 7", "7 and 8", ["1 and 1", "101 and 101"]),
        ("8 and 7", "7 and 7", ["1 and 2", "101 and 102"]),
        ('{"7": 5}', '{"7": 6}', ['{"1": 5}', '{"101": 5}']),
        ('{"b": 2, "a": [1, 2]}', '{"a": [2, 1], "b": 2}', ['{"a": [1, 2], "b": 2}'] * 2),
        ("Hi x y z, 5 left", "Hi x, 4 left", ["Hi a, 5 left", "Hi b c, 5 left"]),
        (
            "2023-11-15 13:10:00+00",
            "2023-11-15 12:10:00+00",
            ["2023-11-15 13:00:00+00", "2023-11-15 13:00:02+00"],
        ),
        ("2023-11-15 13:00:00+00", "2023-11-15 13:00:02+00", ["2023-11-15 13:00:00+00"] * 2),
        (f"{NOON + 600}000", f"{NOON}000", [f"{NOON}000", f"{NOON + 2}000"]),
        (f"{NOON}000", f"{NOON}012", [f"{NOON}000"] * 2),
    ],
)
def test_only_generated_piece_may_differ(right, wrong, samples):
    assert fits(right, *samples)
    assert not fits(wrong, *samples)


def test_minute_may_turn_before_samples():
    assert fits("at 11:59", "at 12:00", "at 12:00", began_s=NOON - 1)
    assert not fits("at 11:30", "at 12:00", "at 12:00", began_s=NOON - 1)
    assert not fits("at 11:59", "at 12:00", "at 12:00")


@pytest.mark.parametrize("seed", seeds(20))
@pytest.mark.parametrize("encode", [base64.b64encode, base64.urlsafe_b64encode, base64.b16encode])
def test_any_token_is_generated(seed, encode):
    chance = random.Random(seed)
    got, *samples = [f"5 for {encode(chance.randbytes(20)).decode()}" for _ in range(10)]
    assert fits(got, *samples)
    assert not fits(f"6{got[1:]}", *samples)


documents = st.recursive(
    st.none() | st.text("ab 1-/\n", max_size=6),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("xyz"), inner),
    max_leaves=6,
)


@given(documents, documents)
def test_steady_values_must_be_equal(got, expected):
    assert fits(json.dumps([got]), *[json.dumps([expected])] * 2) == (got == expected)


def test_time_without_separators():
    assert seconds_of("20231114221320", 0.0) == 1_700_000_000
    assert seconds_of("20239914221320", 0.0) is None
