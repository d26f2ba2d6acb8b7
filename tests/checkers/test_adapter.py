"""Models that take both the request and the answer, or yield several states."""

from itertools import permutations
from random import Random

import pytest

from stormcellar.checkers.history import HistoryError, Op, pair
from stormcellar.checkers.linear import Linearizable, Stream
from stormcellar.checkers.linear.draw import html
from stormcellar.checkers.models import ILLEGAL, UNKNOWN, Model
from stormcellar.checkers.verdict import Status
from tests.support.seeds import seeds


class Log(Model):
    operations, initial = frozenset({"append"}), 0

    def step(self, length, f, request, answer):
        return length + request if answer == length + request else ILLEGAL


class TrustingLog(Log):
    def step(self, length, f, request, answer):
        return answer if length + request == answer else ILLEGAL


class Cache(Model):
    """A swap may drop its value."""

    operations, initial = frozenset({"swap", "get"}), None

    def step(self, held, f, request, answer):
        if answer == held:
            yield from (request, None) if f == "swap" else (held,)

    def pure(self, f, request):
        return f == "get"


class Coin(Model):
    operations, answers, initial = frozenset({"toss", "look"}), frozenset({"look"}), 0

    def step(self, side, f, value):
        if f == "toss":
            yield from (0, 1)
        else:
            yield side if value == side else ILLEGAL

    def pure(self, f, value):
        return f == "look"


def in_turn(*operations):
    events = []
    for process, (f, request, answer) in enumerate(operations):
        kind, value = ("info", request) if answer is UNKNOWN else ("ok", answer)
        events += [Op(process=process, f=f, value=request), Op(process=process, type=kind, f=f, value=value)]
    return events


@pytest.mark.parametrize(
    ("model", "operations", "status"),
    [
        (Log(), [("append", 2, 2), ("append", 3, 5)], Status.VALID),
        (Log(), [("append", 2, 2), ("append", 3, 4)], Status.INVALID),
        (Log(), [("append", 2, UNKNOWN), ("append", 3, 5)], Status.VALID),
        (Log(), [("append", 2, UNKNOWN), ("append", 3, 4)], Status.INVALID),
        (TrustingLog(), [("append", 2, UNKNOWN), ("append", 3, 5)], Status.VALID),
        (TrustingLog(), [("append", 2, 2), ("append", 3, 4)], Status.INVALID),
        (Cache(), [("swap", 1, None), ("get", None, None)], Status.VALID),
        (Cache(), [("swap", 1, None), ("get", None, None), ("get", None, 1)], Status.INVALID),
        (Coin(), [("toss", None, None), ("look", None, 1), ("look", None, 1)], Status.VALID),
        (Coin(), [("toss", None, None), ("look", None, 1), ("look", None, 0)], Status.INVALID),
    ],
)
def test_verdict_and_drawing(model, operations, status):
    events = in_turn(*operations)
    verdict = Linearizable(model, witness=True).check(events)
    assert verdict.status is status
    page = html(verdict, "h", events, model)
    assert "No partial orders" not in page
    assert "does not fit the model" not in page


def test_explanation_has_both():
    verdict = Linearizable(Log()).check(in_turn(("append", 2, 2), ("append", 3, 4)))
    assert "append 3 and got 4" in verdict.summary


def some_order(model, state, order):
    if not order:
        return True
    first = order[0]
    answer = first.answer if first.outcome == "ok" else UNKNOWN
    return any(
        some_order(model, each, order[1:]) for each in model.step(state, first.f, first.invoke.value, answer)
    )


def by_brute_force(model, operations):
    """Tries every order. Operations of unknown outcome after the last answer did not happen."""
    for order in permutations(operations):
        answered = [number for number, each in enumerate(order) if each.outcome == "ok"]
        in_time = all(order[n].end > earlier.start for n in answered for earlier in order[:n])
        if in_time and some_order(model, model.initial, order[: max(answered, default=-1) + 1]):
            return True
    return False


@pytest.mark.parametrize("seed", seeds(5))
def test_agrees_with_brute_force(seed):
    rng = Random(seed)
    for _ in range(20):
        asked = [(rng.choice(["swap", "get"]), rng.choice([1, 2])) for _ in range(5)]
        both = in_turn(*[(*each, rng.choice([None, None, 1, 2, UNKNOWN])) for each in asked])
        events = sorted(both, key=lambda op: op.process + (op.type != "invoke") * rng.uniform(0.1, 3))
        expected = Status.VALID if by_brute_force(Cache(), pair(events)) else Status.INVALID
        assert Linearizable(Cache()).check(events).status is expected
        stream = Stream(Cache())
        for op in events:
            stream.feed(op)
        assert stream.finish().status is expected


def test_meaningless_method_is_refused():
    class Needy(Log):
        def needs(self, f, value):
            return value

    with pytest.raises(HistoryError, match="`needs`"):
        Linearizable(Needy())


def test_returned_generator_is_refused():
    class Lazy(Log):
        name = "lazy"

        def step(self, state, f, value):
            return (each for each in (1, 2))

    with pytest.raises(HistoryError, match="yield from"):
        Linearizable(Lazy(), steps=100).check(in_turn(("append", 1, 1)))
