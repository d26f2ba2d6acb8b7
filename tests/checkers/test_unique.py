"""The fast path for unique values, compared with brute force and with the search."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.linear.fast_paths.decision import Decision
from stormcellar.checkers.linear.fast_paths.unique import unique_values
from stormcellar.checkers.linear.minimize import cut
from stormcellar.checkers.linear.problem import Call, Problem, calls_of
from stormcellar.checkers.linear.refutation import blocked_of_path
from stormcellar.checkers.linear.search import MemoizedSearch, SearchResult
from stormcellar.checkers.models import ILLEGAL, CasRegister, FailedCas, Kv, Model, Register
from tests.support.histories import can_be_linearized, history
from tests.support.linearization import verify
from tests.support.registers import Defect, Store, recorded
from tests.support.seeds import examples, seeds

WRITES = ("read", "read", "write")
CHANGES = ("read", "read", "write", "cas", "cas")


def seen(events: Sequence[Op], model: Model, failed_cas: FailedCas = "ignore") -> list[Call]:
    return calls_of(pair(events), model, failed_cas)


def decided(text: str, model: Model | None = None, failed_cas: FailedCas = "ignore") -> Decision | None:
    model = model or CasRegister()
    calls = seen(history(text), model, failed_cas)
    decision = unique_values(calls, model)
    if decision is not None and decision.order is not None:
        assert verify(decision.order, calls, model) is None
    return decision


def in_brief(calls: Sequence[Call]) -> list[str]:
    return [f"{call.f[0]}{call.value}" for call in calls]


@st.composite
def unique_histories(draw: st.DrawFn, fs: Sequence[str], size: int = 6) -> list[Op]:
    """At most `size` operations. Writes and cas have new values, with exceptions; reads and expected values
    are any value of the history, or the next one. A cas may be refused."""
    rng = draw(st.randoms(use_true_random=True))
    events: list[Op] = []
    busy: dict[int, Op] = {}
    values: list[int | None] = [None, 1]
    names = list(range(rng.randint(1, 4)))
    begun = 0
    for _ in range(rng.randint(1, 2 * size)):
        slot = rng.randrange(len(names))
        op = busy.pop(names[slot], None)
        if op is not None:
            kind = rng.choice(["ok", "ok", "ok", "ok", "ok", "info", "fail"])
            value = rng.choice(values) if op.f == "read" and kind == "ok" else op.value
            events.append(Op(process=names[slot], type=kind, f=op.f, value=value))
            names[slot] += 10 if kind == "info" else 0
        elif begun < size:
            begun += 1
            f = rng.choice(fs)
            value = None
            if f != "read":
                new = values[-1] if rng.randrange(16) else rng.choice(values)
                expected = rng.choice(values)
                values.append(len(values))
                value = new if f == "write" else [expected, new]
            busy[names[slot]] = Op(process=names[slot], f=f, value=value)
            events.append(busy[names[slot]])
    return events


CASES: list[tuple[Model, FailedCas, Sequence[str]]] = [
    (Register(), "ignore", WRITES),
    (CasRegister(), "ignore", CHANGES),
    (CasRegister(1), "ignore", CHANGES),
    (CasRegister(), "observe", CHANGES),
]


@pytest.mark.slow
@pytest.mark.parametrize(("model", "failed_cas", "fs"), CASES)
def test_unique_path_agrees_with_brute_force(model: Model, failed_cas: FailedCas, fs: Sequence[str]) -> None:
    @settings(max_examples=examples(1_000), deadline=None)
    @given(unique_histories(fs))
    def check(events: list[Op]) -> None:
        calls = seen(events, model, failed_cas)
        decision = unique_values(calls, model)
        written = [op.value for op in events if op.type == "invoke" and op.f == "write"]
        repeated = {value for value in written if value is None or written.count(value) > 1}
        assert decision is not None or len(repeated) > 1 or failed_cas == "observe" or "cas" in fs
        if decision is None:
            return
        assert (decision.order is not None) == can_be_linearized(calls, model)
        if decision.order is not None:
            assert verify(decision.order, calls, model) is None
            return
        assert decision.begins_as is ILLEGAL
        assert not can_be_linearized(decision.core, model)
        required = sorted((call for call in calls if call.end is not None), key=lambda call: call.end or 0)
        first = next(last for last in required if not can_be_linearized(cut(calls, last, model), model))
        assert blocked_of_path(decision, calls, model) == first

    check()


@pytest.mark.parametrize("seed", seeds(8))
@pytest.mark.parametrize("defect", ["none", "stale reads", "lost writes", "cas without comparing"])
@pytest.mark.parametrize("failed_cas", ["ignore", "observe"])
def test_fast_path_agrees_with_search(seed: int, defect: Defect, failed_cas: FailedCas) -> None:
    model = CasRegister()
    calls = seen(recorded(Store(Random(seed), defect), 200, 5, 1, crashes=0.03), model, failed_cas)
    search = MemoizedSearch(Problem(calls, model))
    decision = unique_values(calls, model)
    assert decision is not None or failed_cas == "observe"
    if decision is None:
        return
    if search.run(2_000_000) is SearchResult.LINEARIZABLE:
        assert decision.order is not None
        assert verify(decision.order, calls, model) is None
    else:
        assert decision.order is None
        assert blocked_of_path(decision, calls, model) == search.problem.required[search.deepest]
        assert (
            MemoizedSearch(Problem(decision.core, model, decision.begins_as)).run(2_000_000)
            is SearchResult.IMPOSSIBLE
        )


# Linearizable -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "events",
    [
        "",
        "2(r 2)r 0(w1 1(r 0)w1 1)r1",
        "0(w1 1(w2 2(r 3(r 2)r2 2(r 2)r1 3)r2 0)w1 1)w2",
        "0(w1 0?w1 1(w2 1)w2 2(r 2)r2 2(r 2)r1",
        "0(w1 0?w1 1(c12 1?c12 2(r 2)r2",
        "0(c01 0?c01 1(w2 1)w2",
        "0(w5 0)w5 1(w5 1)w5 2(w6 2)w6 2(r 2)r6",
        "0(w1 0)w1 0(c12 1(c23 1)c23 0)c12 2(r 2)r3",
        "0(w1 0)w1 1(c11 1)c11 1(r 1)r1",
    ],
)  # fmt: skip
def test_linearizable_history_gets_order(events: str) -> None:
    decision = decided(events)
    assert decision is not None
    assert decision.order is not None


def test_crashed_write_counts_if_read() -> None:
    decision = decided("0(w1 0?w1 1(w2 1?w2 2(r 2)r2")
    assert decision is not None
    assert in_brief(decision.order or []) == ["w2", "r2"]


# Not linearizable ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("events", "blocked", "core"),
    [
        ("0(r 0)r7 1(w1 1)w1", 1, ["r7"]),
        ("0(r 0)r1 1(w1 1)w1", 1, ["r1"]),
        ("0(w1 0)w1 1(r 1)r", 3, ["w1", "rNone"]),
        ("0(w1 0)w1 1(w2 1)w2 2(r 2)r1 2(r 2)r2", 5, ["w1", "w2", "r1"]),
        ("0(w1 1(w2 2(r 2)r1 2(r 2)r2 2(r 2)r1 0)w1 1)w2", 7, ["w1", "w2", "r1", "r2", "r1"]),
        ("0(w1 0)w1 0(c12 1(c13 1)c13 0)c12", 5, ["w1", "c(1, 2)", "c(1, 3)"]),
        ("0(w1 0)w1 0(c12 0)c12 1(r 1)r1", 5, ["w1", "c(1, 2)", "r1"]),
        ("0(c12 1(c21 0)c12 1)c21", 2, ["c(1, 2)", "c(2, 1)"]),
        ("0(w1 0)w1 0(c23 0)c23", 3, ["c(2, 3)"]),
        ("0(c12 0?c12 1(c21 1?c21 2(r 2)r2 2(r 2)r1 2(r 2)r2", 5, ["c(1, 2)", "c(2, 1)", "r2"]),
        ("0(w1 0)w1 1(c12 1)c12 2(w3 2)w3 2(r 2)r2", 7, ["w1", "c(1, 2)", "w3", "r2"]),
        ("0(w1 0?w1 2(r 2)r1 1(w2 1)w2 2(r 2)r1", 7, ["w1", "r1", "w2", "r1"]),
    ],
)  # fmt: skip
def test_conflict_at_its_completion(events: str, blocked: int, core: list[str]) -> None:
    decision = decided(events)
    assert decision is not None
    assert decision.order is None
    calls = seen(history(events), CasRegister())
    last = blocked_of_path(decision, calls, CasRegister())
    assert last.end == blocked
    until = unique_values(cut(calls, last, CasRegister()), CasRegister())
    assert until is not None
    assert in_brief(until.core) == core


def test_conflict_late_in_long_chain() -> None:
    def op(kind: Any, f: str, value: Any) -> Op:
        return Op(process=0, type=kind, f=f, value=value)

    changes = [op(kind, "cas", [before, before + 1]) for before in range(100) for kind in ("invoke", "ok")]
    calls = seen([*changes, op("invoke", "read", None), op("ok", "read", 60)], CasRegister(0))
    decision = unique_values(calls, CasRegister(0))
    assert decision is not None
    assert decision.begins_as == 60
    assert in_brief(decision.core) == ["c(60, 61)", "r60"]
    assert blocked_of_path(decision, calls, CasRegister(0)) == calls[-1]
    assert not can_be_linearized(decision.core, CasRegister(0), 60)


# Observations -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "events",
    [
        "0(w1 0)w1 1(c12 0(w3 0)w3 1xc12",
        "0(w1 0)w1 1(w4 1?w4 2(c12 2xc12 3(w3 3)w3",
        "0(w1 0)w1 0(w2 1(w3 0)w2 1)w3 2(c29 2xc29 2(c39 2)c39",
    ],
)
def test_refused_cas_between_writes(events: str) -> None:
    decision = decided(events, failed_cas="observe")
    assert decision is not None
    assert decision.order is not None


def test_refused_cas_between_expected_reads() -> None:
    decision = decided("0(w1 0)w1 1(r 1)r1 2(c12 2xc12 1(r 1)r1", failed_cas="observe")
    assert decision is not None
    assert decision.order is None
    assert in_brief(decision.core) == ["w1", "c1", "r1"]


# A value that is repeated -------------------------------------------------------------------------------


Choose = Callable[[Sequence[Any]], Any]


def with_deletes(choose: Choose, size: int) -> list[Op]:
    """Writes of new values and of nil, and reads of nil or of any value; some of the writes crash."""
    events: list[Op] = []
    busy: dict[int, Op] = {}
    names = list(range(choose([1, 2, 3, 4, 5])))
    values: list[int | None] = [None]
    begun = 0
    for _ in range(2 * size + 2):
        slot = choose(range(len(names)))
        op = busy.pop(names[slot], None)
        if op is not None:
            kind = choose(["ok", "ok", "ok", "ok", "info"])
            value = choose([None, choose(values)]) if op.f == "read" else op.value
            events.append(Op(process=names[slot], type=kind, f=op.f, value=value))
            names[slot] += 10 if kind == "info" else 0
        elif begun < size:
            begun += 1
            f = choose(["read", "write"])
            value = choose([None, begun]) if f == "write" else None
            values += [value] if f == "write" else []
            busy[names[slot]] = Op(process=names[slot], f=f, value=value)
            events.append(busy[names[slot]])
    return events


def decides_like_every_order(events: list[Op], model: Model) -> None:
    calls = seen(events, model)
    decision = unique_values(calls, model)
    assert decision is not None
    assert (decision.order is not None) == can_be_linearized(calls, model)
    if decision.order is not None:
        assert verify(decision.order, calls, model) is None
        return
    assert not can_be_linearized(decision.core, model)
    required = sorted((call for call in calls if call.end is not None), key=lambda call: call.end or 0)
    first = next(last for last in required if not can_be_linearized(cut(calls, last, model), model))
    assert blocked_of_path(decision, calls, model) == first


@pytest.mark.slow
@pytest.mark.parametrize("initial", [None, 0])
def test_deletes_agree_with_brute_force(initial: int | None) -> None:
    rng = Random(7)
    for _ in range(4_000):
        decides_like_every_order(with_deletes(rng.choice, rng.randint(1, 9)), Register(initial))


@pytest.mark.parametrize(
    ("events", "core"),
    [
        ("0(w1 0)w1 1(r 1)r 1(w 1)w", ["w1", "rNone"]),
        ("0(w 0)w 0(w1 0)w1 1(r 1)r 0(w 0)w", ["w1", "rNone"]),
        ("0(w1 1(r 1)r1 2(r 2)r 1(r 1)r1 0)w1 0(w 0)w", ["w1", "r1", "rNone", "r1"]),
        ("0(w 1(w1 1)w1 2(r 2)r 3(w2 3)w2 2(r 2)r 0)w", ["wNone", "w1", "rNone", "w2", "rNone"]),
        ("0(w 1(w1 1)w1 2(r 2)r 3(w2 0)w 3)w2 2(r 2)r", ["wNone", "w1", "rNone", "w2", "rNone"]),
        (
            "0(w 1(w 2(w1 2)w1 2(r 2)r 2(w2 2)w2 2(r 2)r 2(w3 2)w3 2(r 2)r 0)w 1)w",
            ["wNone", "wNone", "w1", "rNone", "w2", "rNone", "w3", "rNone"],
        ),
    ],
    ids=["before and after", "long before", "amid", "one for two", "one, open at the other", "two for three"],
)
def test_more_reads_of_nil_than_deletes(events: str, core: list[str]) -> None:
    decision = decided(events)
    assert decision is not None
    assert decision.order is None
    assert in_brief(decision.core) == core


@pytest.mark.parametrize(
    "events",
    [
        "0(w 1(w1 1)w1 2(r 2)r 0)w",
        "0(w 0?w 1(w1 1)w1 2(r 2)r 1(w2 1)w2",
        "0(w 3(w 3?w 1(w1 1)w1 2(r 2)r 0)w 1(w2 1)w2 2(r 2)r",
        "0(w1 0)w1 1(w2 2(w 2)w 3(r 3)r 1)w2",
    ],
    ids=["open", "crashed", "the sooner to return first", "a write right before it"],
)
def test_delete_waits_for_its_read(events: str) -> None:
    decision = decided(events)
    assert decision is not None
    assert decision.order is not None


# Outside ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "events",
    [
        "0(w1 0)w1 0(w1 0)w1 0(r 0)r1 0(w2 0)w2 0(w2 0)w2 0(r 0)r2",
        "0(w1 0)w1 1(w1 1?w1 0(c12 0)c12",
        "0(w1 0)w1 1(w1 1?w1 0(r 0)r1 0(c12 0)c12",
        "0(w1 0)w1 0(c21 0)c21 0(r 0)r1",
        "0(w1 0)w1 0(c12 0)c12 0(c31 0?c31 0(r 0)r2",
    ],
)
def test_ambiguous_values_need_search(
    events: str,
) -> None:
    assert decided(events) is None


def test_kv_as_register_without_appends() -> None:
    def calls(f: str, value: Any) -> list[Call]:
        asked = Op(process=0, f=f, value=value)
        put, got = Op(process=0, f="put", value="a"), Op(process=0, f="get")
        events = [put, Op(process=0, type="ok", f="put"), asked, Op(process=0, type="ok", f=f)]
        return seen([*events, got, Op(process=0, type="ok", f="get", value="b")], Kv())

    decision = unique_values(calls("cas", ["a", "b"]), Kv())
    assert decision is not None
    assert decision.order is not None
    assert unique_values(calls("append", "b"), Kv()) is None


# Scale --------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("defect", ["none", "stale reads"])
def test_large_register_history(defect: Defect) -> None:
    model = CasRegister()
    calls = seen(recorded(Store(Random(1), defect, rarity=5000), 30_000, 10, 1), model)
    decision = unique_values(calls, model)
    assert decision is not None
    if defect == "none":
        assert decision.order is not None
        assert verify(decision.order, calls, model) is None
    else:
        assert decision.order is None
        assert blocked_of_path(decision, calls, model).end is not None
        assert (
            MemoizedSearch(Problem(decision.core, model, decision.begins_as)).run(100_000)
            is SearchResult.IMPOSSIBLE
        )


@pytest.mark.slow
def test_many_refused_cas() -> None:
    model = CasRegister()
    calls = seen(recorded(Store(Random(2)), 20_000, 10, 1, crashes=0.02), model, "observe")
    assert sum(model.needs(call.f, call.value) is ILLEGAL and call.f != "write" for call in calls) > 2000
    decision = unique_values(calls, model)
    assert decision is not None
    assert decision.order is not None
    assert verify(decision.order, calls, model) is None
