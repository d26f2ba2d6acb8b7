"""The fast paths for collections, compared with brute force and with the search."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.linear.fast_paths import FAST_PATHS
from stormcellar.checkers.linear.fast_paths.decision import Decision, FastPath
from stormcellar.checkers.linear.fast_paths.logs import append_log
from stormcellar.checkers.linear.fast_paths.priority_queues import priority_queue
from stormcellar.checkers.linear.fast_paths.queues import fifo_queue, unordered_queue
from stormcellar.checkers.linear.fast_paths.sets import set_of_elements
from stormcellar.checkers.linear.fast_paths.stacks import stack
from stormcellar.checkers.linear.minimize import cut
from stormcellar.checkers.linear.problem import Call, Problem, calls_of
from stormcellar.checkers.linear.search import MemoizedSearch, SearchResult
from stormcellar.checkers.models import (
    MODELS,
    UNSEEN,
    AppendLog,
    FifoQueue,
    Model,
    PriorityQueue,
    Set,
    Stack,
    UnorderedQueue,
)
from stormcellar.checkers.verdict import Status
from tests.support.histories import can_be_linearized
from tests.support.linearization import verify
from tests.support.objects import recorded
from tests.support.seeds import examples

CASES: list[tuple[FastPath, Model, str]] = [
    (fifo_queue, FifoQueue(), "enqueue dequeue"),
    (unordered_queue, UnorderedQueue(), "enqueue dequeue"),
    (stack, Stack(), "push pop"),
    (priority_queue, PriorityQueue(), "insert delete-min"),
    (set_of_elements, Set(), "add add read contains"),
    (set_of_elements, Set(), "add remove contains contains"),
    (append_log, AppendLog(), "append append read read-prefix"),
]
IDS = [f"{model.name}: {fs}" for _, model, fs in CASES]
EXAMPLES = 150


@pytest.mark.parametrize(("path", "model", "fs"), CASES, ids=IDS)
def test_fast_paths_agree_with_brute_force(path: FastPath, model: Model, fs: str) -> None:
    @settings(max_examples=examples(EXAMPLES), deadline=None)
    @given(st.randoms(use_true_random=True), st.integers(1, 7), st.integers(1, 5))
    def check(rng: Random, size: int, clients: int) -> None:
        crashes, lies = rng.choice([(0, 0.3), (0.2, 0.1), (0.4, 0.2)])
        calls = calls_of(
            pair(recorded(rng, model, fs.split(), size, clients, crashes, lies)), model, "ignore"
        )
        judge(path, model, calls)

    check()


@pytest.mark.parametrize(("path", "model", "fs"), CASES, ids=IDS)
def test_fast_paths_agree_on_prefixes(path: FastPath, model: Model, fs: str) -> None:
    """In a prefix, calls may be open although their answer is known."""

    @settings(max_examples=examples(EXAMPLES), deadline=None)
    @given(st.randoms(use_true_random=True), st.integers(2, 7), st.data())
    def check(rng: Random, size: int, data: st.DataObject) -> None:
        crashes = rng.choice([0, 0.2])
        calls = calls_of(pair(recorded(rng, model, fs.split(), size, 5, crashes, 0.1)), model, "ignore")
        required = [call for call in calls if call.end is not None]
        if required:
            judge(path, model, cut(calls, data.draw(st.sampled_from(required)), model))

    check()


def judge(path: FastPath, model: Model, calls: list[Call]) -> None:
    decision = path(calls, model)
    if decision is None:
        return
    assert (decision.order is not None) == can_be_linearized(calls, model)
    if decision.order is not None:
        assert verify(decision.order, calls, model) is None
    else:
        assert decision.core
        assert not can_be_linearized(decision.core, model)
        assert {call.start for call in decision.core} <= {call.start for call in calls}


@pytest.mark.parametrize("crashes", [0, 0.03])
@pytest.mark.parametrize(("path", "model", "fs"), CASES, ids=IDS)
def test_fast_path_agrees_with_search(path: FastPath, model: Model, fs: str, crashes: float) -> None:
    compared = 0
    for seed in range(30):
        rng = Random(seed)
        events = recorded(rng, model, fs.split(), 60, 4, crashes, lies=rng.choice([0, 0.03]), elements=20)
        calls = calls_of(pair(events), model, "ignore")
        decision = path(calls, model)
        if decision is None:
            continue
        if decision.order is not None:
            assert verify(decision.order, calls, model) is None
            continue
        compared += 1
        answer = MemoizedSearch(Problem(calls, model)).run(50_000)
        assert answer is not SearchResult.LINEARIZABLE
    assert compared or model.name == "set"


@pytest.mark.slow
@pytest.mark.parametrize("crashes", [0, 0.01])
@pytest.mark.parametrize(("path", "model", "fs"), CASES, ids=IDS)
def test_long_correct_histories(path: FastPath, model: Model, fs: str, crashes: float) -> None:
    rng = Random(1)
    events = recorded(rng, model, fs.split(), 3000, 10, crashes, lies=0, elements=10_000)
    calls = calls_of(pair(events), model, "ignore")
    decision = path(calls, model)
    if decision is None:  # an element was removed twice, by chance
        assert "remove" in fs
        return
    assert decision.order is not None
    assert verify(decision.order, calls, model) is None


@pytest.mark.parametrize("name", list(FAST_PATHS))
def test_checker_uses_fast_paths(name: str) -> None:
    """Without fast paths these histories take exponential time."""
    if name not in {model.name for _, model, _ in CASES}:
        return
    fs = next(fs.split() for _, model, fs in CASES if model.name == name)
    events = recorded(Random(2), MODELS[name](), fs, 2000, 10, crashes=0, lies=0)
    verdict = Linearizable(MODELS[name](), steps=100_000).check(events)
    assert verdict.status is Status.VALID, verdict.summary


# Crashed removals of an unordered queue --------------------------------------------------------------


@settings(max_examples=examples(2 * EXAMPLES), deadline=None)
@given(st.randoms(use_true_random=True), st.integers(1, 7))
def test_crashed_dequeue_takes_any_value(rng: Random, size: int) -> None:
    model = UnorderedQueue()
    events = recorded(rng, model, ["enqueue", "dequeue"], size, 4, crashes=0.4, lies=0.1)
    calls = calls_of(pair(events), model, "ignore")
    assert can_be_linearized(calls, model) == some_choice(calls, frozenset())
    decision = unordered_queue(calls, model)
    assert decision is not None
    assert (decision.order is not None) == some_choice(calls, frozenset())


def some_choice(calls: Sequence[Call], there: frozenset[Any]) -> bool:
    """Tries every order, and every value that a crashed dequeue can have removed."""
    if all(call.end is None for call in calls):
        return True
    first_end = min(call.end for call in calls if call.end is not None)
    for number, call in enumerate(calls):
        if call.start < first_end:
            rest = [*calls[:number], *calls[number + 1 :]]
            if any(some_choice(rest, then) for then in outcomes(call, there)):
                return True
    return False


def outcomes(call: Call, there: frozenset[Any]) -> list[frozenset[Any]]:
    if call.f == "enqueue":
        return [there | {call.value}]
    if call.f == UNSEEN:
        return [there - {each} for each in there]
    if call.value is None:
        return [] if there else [there]
    return [there - {call.value}] if call.value in there else []


# By hand ------------------------------------------------------------------------------------------


def call(f: str, value: Any, start: int, end: int | None) -> Call:
    return Call(
        f, value, start, end, OpPair(Op(start, -1, start, "invoke", f, None, value), None, start, end)
    )


def order_of(path: FastPath, model: Model, calls: list[Call]) -> list[str]:
    decision = path(calls, model)
    assert decision is not None
    assert decision.order is not None
    assert verify(decision.order, calls, model) is None
    return [f"{each.f} {each.value}" for each in decision.order]


def core_of(path: FastPath, model: Model, calls: list[Call]) -> list[tuple[str, Any]]:
    decision = path(calls, model)
    assert decision is not None
    assert decision.order is None
    return sorted([(each.f, each.value) for each in decision.core], key=str)


def test_queue_order_violated() -> None:
    calls = [call("enqueue", 1, 0, 1), call("enqueue", 2, 2, 3), call("enqueue", 3, 4, 5),
             call("dequeue", 2, 6, 7), call("dequeue", 3, 8, 9), call("dequeue", 1, 10, 11)]  # fmt: skip
    assert len(core_of(fifo_queue, FifoQueue(), calls)) == 4


def test_overlapping_values_exclude_empty_dequeue() -> None:
    calls = [call("enqueue", 1, 0, 1), call("dequeue", None, 2, 9), call("enqueue", 2, 3, 4),
             call("dequeue", 1, 5, 6), call("dequeue", 2, 10, 11)]  # fmt: skip
    everything = sorted([(each.f, each.value) for each in calls], key=str)
    assert core_of(fifo_queue, FifoQueue(), calls) == everything
    assert core_of(unordered_queue, UnorderedQueue(), calls) == everything
    calls[2] = call("enqueue", 2, 3, 7)
    assert order_of(fifo_queue, FifoQueue(), calls) == [
        "enqueue 1", "dequeue 1", "dequeue None", "enqueue 2", "dequeue 2"
    ]  # fmt: skip


def test_crashed_enqueue_counts_if_seen() -> None:
    calls = [call("enqueue", 1, 0, None), call("enqueue", 2, 1, None), call("dequeue", 2, 2, 3)]
    assert order_of(fifo_queue, FifoQueue(), calls) == ["enqueue 2", "dequeue 2"]


def test_crashed_dequeue_removes_one_value() -> None:
    calls = [call("enqueue", 1, 0, 1), call("enqueue", 2, 2, 3), call("enqueue", 3, 4, 5),
             call(UNSEEN, None, 6, None), call("dequeue", 2, 7, 8)]  # fmt: skip
    assert "unseen None" in order_of(fifo_queue, FifoQueue(), calls)
    calls[-1] = call("dequeue", 3, 7, 8)
    assert len(core_of(fifo_queue, FifoQueue(), calls)) == 5


def test_push_overlaps_its_pop() -> None:
    calls = [call("push", 1, 0, 1), call("push", 2, 2, 5), call("pop", 2, 3, 6), call("pop", 1, 7, 8)]
    assert order_of(stack, Stack(), calls) == ["push 1", "push 2", "pop 2", "pop 1"]


def test_bottom_of_stack_stays() -> None:
    calls = [call("push", 1, 0, 1), call("push", 2, 2, 3), call("pop", 1, 4, 5), call("pop", 2, 6, 7)]
    assert len(core_of(stack, Stack(), calls)) == 4
    calls = [call("push", 1, 0, 3), call("push", 2, 1, 2), call("pop", 1, 4, 5), call("pop", 2, 6, 7)]
    assert order_of(stack, Stack(), calls) == ["push 2", "push 1", "pop 1", "pop 2"]


def test_crashed_pops_by_deadline() -> None:
    """The value that was pushed first may stay."""
    calls = [call("push", 1, 0, 1), call("push", 2, 2, 3), call("push", 3, 4, 5), call(UNSEEN, None, 6, None),
             call("pop", 2, 7, 8)]  # fmt: skip
    assert order_of(stack, Stack(), calls) == ["push 1", "push 2", "push 3", "unseen None", "pop 2"]
    calls[-1] = call("pop", 1, 7, 8)
    assert len(core_of(stack, Stack(), calls)) == 5


def test_priority_queue_order_violated() -> None:
    calls = [call("insert", 2, 0, 1), call("insert", 1, 2, 3), call("delete-min", 2, 4, 5)]
    assert len(core_of(priority_queue, PriorityQueue(), calls)) == 3
    calls = [call("insert", 2, 0, 1), call("insert", 1, 2, 5), call("delete-min", 2, 3, 4)]
    assert order_of(priority_queue, PriorityQueue(), calls) == ["insert 2", "delete-min 2", "insert 1"]


def test_contradictory_set_reads() -> None:
    calls = [*(call("add", value, value, None) for value in range(9)),
             call("read", (0, 1, 2, 3), 10, 13), call("read", (4, 1, 2, 3), 11, 12)]  # fmt: skip
    assert core_of(set_of_elements, Set(), calls) == [
        ("add", 0), ("add", 4), ("showed", ((0,), (4,))), ("showed", ((4,), (0,)))
    ]  # fmt: skip


def test_contradictory_log_reads() -> None:
    calls = [*(call("append", value, value, None) for value in range(9)),
             call("read", (3, 0, 1, 2), 10, 13), call("read", (3, 0, 2, 1, 4), 11, 12)]  # fmt: skip
    assert core_of(append_log, AppendLog(), calls) == [
        ("append", 1), ("append", 2), ("showed", ((1, 2), ())), ("showed", ((2, 1), ()))
    ]  # fmt: skip


OUTSIDE: list[tuple[FastPath, Model, list[Call]]] = [
    (fifo_queue, FifoQueue(), [call("enqueue", 1, 0, 1), call("enqueue", 1, 2, 3)]),
    (stack, Stack(), [call("push", 1, 0, 1), call("push", 1, 2, 3)]),
    (set_of_elements, Set(), [call("remove", 1, 0, 1), call("read", (), 2, 3)]),
    (set_of_elements, Set(), [call("remove", 1, 0, 1), call("remove", 1, 2, 3)]),
    (append_log, AppendLog(), [call("append", 1, 0, 1), call("append", 1, 2, 3)]),
]


@pytest.mark.parametrize(("path", "model", "calls"), OUTSIDE)
def test_histories_outside_fast_paths(path: FastPath, model: Model, calls: list[Call]) -> None:
    assert path(calls, model) is None


@pytest.mark.parametrize(("path", "model", "fs"), CASES, ids=IDS)
def test_fast_path_without_calls(path: FastPath, model: Model, fs: str) -> None:
    assert path([], model) == Decision([])
