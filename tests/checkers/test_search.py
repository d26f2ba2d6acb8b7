"""The search compared with brute force."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.linear import minimize
from stormcellar.checkers.linear.minimize import Minimizer, cut, may_go, quiet_positions
from stormcellar.checkers.linear.problem import Call, Problem, calls_of
from stormcellar.checkers.linear.search import MemoizedSearch, SearchResult
from stormcellar.checkers.linear.sweep import Sweep
from stormcellar.checkers.models import CasRegister, FailedCas, Kv, Model, Mutex, Register
from tests.support.histories import can_be_linearized, histories, history
from tests.support.seeds import examples

REGISTER = ([("read", None), ("read", None), ("write", 1), ("write", 2), ("write", 3)], [None, 1, 2, 3])
CAS = (
    [
        ("read", None),
        ("write", 1),
        ("write", 2),
        ("cas", [1, 2]),
        ("cas", [2, 1]),
        ("cas", [1, 1]),
        ("cas", [2, 3]),
    ],
    [None, 1, 2, 3],
)
KV = (
    [("get", None), ("put", "a"), ("append", "a"), ("append", "b"), ("delete", None), ("cas", ["a", "b"])],
    [None, "", "a", "b", "ab", "ba", "aa"],
)
LOCK = ([("acquire", None), ("release", None)], [None])
CASES: list[tuple[Model, FailedCas, Any]] = [
    (Register(), "ignore", REGISTER),
    (CasRegister(), "ignore", CAS),
    (CasRegister(1), "observe", CAS),
    (Kv(), "ignore", KV),
    (Kv(), "observe", KV),
    (Mutex(), "ignore", LOCK),
]
EXAMPLES = 200
IDS = [f"{model.name}-{failed_cas}-{number}" for number, (model, failed_cas, _) in enumerate(CASES)]


def decided(calls: Sequence[Call], model: Model, slice_steps: int = 3) -> tuple[SearchResult, MemoizedSearch]:
    search = MemoizedSearch(Problem(calls, model))
    answer = search.run(slice_steps)
    while answer is SearchResult.UNDECIDED:
        answer = search.run(slice_steps)
    return answer, search


def seen_by(model: Model, failed_cas: FailedCas, events: list[Op]) -> list[Call]:
    return calls_of(pair(events), model, failed_cas)


@pytest.mark.parametrize(("model", "failed_cas", "alphabet"), CASES, ids=IDS)
def test_search_agrees_with_brute_force(model: Model, failed_cas: FailedCas, alphabet: Any) -> None:
    @settings(max_examples=examples(EXAMPLES), deadline=None)
    @given(histories(*alphabet))
    def check(events: list[Op]) -> None:
        calls = seen_by(model, failed_cas, events)
        answer, search = decided(calls, model)
        assert (answer is SearchResult.LINEARIZABLE) == can_be_linearized(calls, model)
        required = sorted((call for call in calls if call.end is not None), key=lambda call: call.end or 0)
        explained = [can_be_linearized(cut(calls, last, model), model) for last in required]
        assert search.deepest == [*explained, False].index(False)

    check()


@pytest.mark.parametrize(("model", "failed_cas", "alphabet"), CASES, ids=IDS)
def test_core_is_minimal(
    model: Model, failed_cas: FailedCas, alphabet: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(minimize, "LONG", 3)

    @settings(max_examples=examples(EXAMPLES), deadline=None)
    @given(histories(*alphabet, size=7))
    def check(events: list[Op]) -> None:
        calls = seen_by(model, failed_cas, events)
        answer, search = decided(calls, model, 1000)
        if answer is SearchResult.LINEARIZABLE:
            return
        core = Minimizer(model, 10_000).core(calls, search.problem.required[search.deepest])
        assert core.minimal
        assert not can_be_linearized(core.calls, model, core.initial)
        assert (
            max(core.calls, key=lambda call: call.end or 0).end == search.problem.required[search.deepest].end
        )

    check()


@pytest.mark.parametrize(("model", "failed_cas", "alphabet"), CASES, ids=IDS)
def test_reductions_keep_linearizability(model: Model, failed_cas: FailedCas, alphabet: Any) -> None:
    @settings(max_examples=examples(EXAMPLES), deadline=None)
    @given(histories(*alphabet), st.data())
    def check(events: list[Op], data: st.DataObject) -> None:
        calls = seen_by(model, failed_cas, events)
        if not calls or not can_be_linearized(calls, model):
            return
        gone = data.draw(st.sampled_from(calls))
        rest = [call for call in calls if call is not gone]
        if may_go(gone, rest, model):
            assert can_be_linearized(rest, model)
        for at in quiet_positions(calls):
            problem = Problem([call for call in calls if call.start < at], model)
            before = Sweep(problem)
            assert before.run(10_000) is SearchResult.LINEARIZABLE
            later = [call for call in calls if call.end is None or call.end > at]
            assert any(can_be_linearized(later, model, state) for state in before.reached())

    check()


@pytest.mark.parametrize("steps", [1, 7])
def test_resumed_search_takes_same_steps(steps: int) -> None:
    calls = seen_by(
        CasRegister(), "ignore", history("0(w1 1(w2 2(r 3(w3 0)w1 1?w2 2)r2 3)w3 4(r 4)r1 4(r 4)r3")
    )
    whole, sliced = decided(calls, CasRegister(), 10_000), decided(calls, CasRegister(), steps)
    assert whole[0] is sliced[0] is SearchResult.IMPOSSIBLE
    assert whole[1].steps == sliced[1].steps


def test_write_of_present_value() -> None:
    """w2 does not change the state 2, but must wait for w3."""
    calls = seen_by(Register(), "ignore", history("0(w2 0)w2 0(w2 1(w3 1)w3 0)w2 2(r 2)r2"))
    assert decided(calls, Register())[0] is SearchResult.LINEARIZABLE


def test_crashed_write_takes_effect_late() -> None:
    calls = seen_by(Register(), "ignore", history("0(w1 0?w1 1(w2 1)w2 2(r 2)r2 2(r 2)r1 2(r 2)r1"))
    assert decided(calls, Register())[0] is SearchResult.LINEARIZABLE


def test_crashed_write_takes_effect_once() -> None:
    calls = seen_by(Register(), "ignore", history("0(w1 0?w1 2(r 2)r1 1(w2 1)w2 2(r 2)r1"))
    assert decided(calls, Register())[0] is SearchResult.IMPOSSIBLE


def test_cost_of_unread_crashed_writes() -> None:
    crashed = [f"{p}(w{p} {p}?w{p}" for p in range(9)]
    calls = seen_by(Register(), "ignore", history(" ".join(crashed) + " 9(r 9)r4 9(r 9)r7 9(r 9)r4"))
    answer, search = decided(calls, Register())
    assert answer is SearchResult.IMPOSSIBLE
    assert search.steps < 30
