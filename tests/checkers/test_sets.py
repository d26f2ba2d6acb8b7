from __future__ import annotations

from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from stormcellar.checkers.history import HistoryError, Op, OpPair, pair
from stormcellar.checkers.set_full import SetFull
from stormcellar.checkers.sets import SetAtEnd, lost_adds
from stormcellar.checkers.verdict import Status
from tests.support.containers import at_last, events, recorded, small
from tests.support.seeds import examples, seeds


def correct(seed: int, size: int = 60) -> list[Op]:
    """Adds and reads of one set, with a final read."""
    state: set[int] = set()

    def ask(rng: Random, number: int) -> tuple[str, Any]:
        return ("add", number) if rng.random() < 0.5 else ("read", None)

    def answer(state: set[int], f: str, value: Any) -> Any:
        if f == "add":
            state.add(value)
            return value
        return sorted(state)

    history = recorded(Random(seed), state, ask, answer, size)
    return at_last(history, Op(f="read"), sorted(state))


def with_answer(history: list[Op], at: int, value: Any) -> list[Op]:
    return [*history[:at], replace(history[at], value=value), *history[at + 1 :]]


def acknowledged(history: list[Op], before: int) -> list[int]:
    return [op.value for op in history[:before] if op.f == "add" and op.type == "ok"]


@pytest.mark.parametrize("seed", seeds(50))
def test_correct_set_is_valid(seed: int) -> None:
    history = correct(seed)
    assert SetAtEnd().check(history).status is Status.VALID
    for demand in ("eventual", "acknowledged", "linearizable"):
        assert SetFull(demand).check(history).status is Status.VALID  # type: ignore[arg-type]


@pytest.mark.parametrize("seed", range(20))
def test_missing_acknowledged_element_is_lost(seed: int) -> None:
    history = correct(seed)
    gone = Random(seed).choice(acknowledged(history, len(history)))
    last = [element for element in history[-1].value if element != gone]
    broken = with_answer(history, len(history) - 1, last)
    at_end, full = SetAtEnd().check(broken), SetFull("eventual").check(broken)
    assert (at_end.status, at_end.details["lost"]) == (Status.INVALID, 1)
    assert (full.status, full.details["lost"]) == (Status.INVALID, 1)
    assert any(op["f"] == "add" and op["value"] == gone for op in full.details["operations"])


@pytest.mark.parametrize(("seen", "status"), [("[7]", Status.VALID), ("[]", Status.UNKNOWN)])
def test_add_acknowledged_during_last_read(seen: str, status: Status) -> None:
    for checker in (SetAtEnd(), SetFull()):
        assert checker.check(events(f"0add:7 1read 0add:7= 1read={seen}")).status is status


def test_lost_element_where_allowed() -> None:
    history = events("0add:7 0add:7= 1read 1read=[7] 1read 1read=[]")
    for checker in (SetAtEnd(keeps_acknowledged=False), SetFull("nothing")):
        verdict = checker.check(history)
        assert (verdict.status, verdict.details["lost"]) == (Status.VALID, 1)
        assert "7, which is allowed here" in verdict.summary


def test_element_without_successful_add_is_unexpected() -> None:
    for history in (
        events("0read 0read=[7]"),
        events("0add:7 0add:7! 0read 0read=[7]"),
        events("0read 0read=[7] 1add:7 1add:7= 2read 2read=[7]"),
    ):
        verdict = SetFull("eventual").check(history)
        assert (verdict.status, verdict.details["unexpected"]) == (Status.INVALID, 1)
    assert SetAtEnd().check(events("0add:7 0add:7! 0read 0read=[7]")).details["unexpected"] == 1


def test_element_read_twice_is_duplicated() -> None:
    verdict = SetFull("eventual").check(events("0add:7 0add:7= 0read 0read=[7,7]"))
    assert (verdict.status, verdict.details["duplicated"]) == (Status.INVALID, 1)


STALE = "0add:7 0add:7= 1read 1read=[] 2read 2read=[7]"
SEEN_ONLY = "0add:7 1read 1read=[7] 2read 2read=[] 0add:7= 2read 2read=[7]"


@pytest.mark.parametrize(
    ("text", "demand", "status"),
    [
        (STALE, "eventual", Status.VALID),
        (STALE, "acknowledged", Status.INVALID),
        (STALE, "linearizable", Status.INVALID),
        (SEEN_ONLY, "acknowledged", Status.VALID),
        (SEEN_ONLY, "linearizable", Status.INVALID),
    ],
)
def test_freshness_demands_on_reads(text: str, demand: Any, status: Status) -> None:
    verdict = SetFull(demand).check(events(text))
    assert verdict.status is status
    assert verdict.details["stale"] == 1


def test_time_until_element_is_stable() -> None:
    verdict = SetFull("eventual").check(events(STALE + " 0add:8 0add:8= 0read 0read=[7,8]"))
    assert verdict.details["stable_ms"]["p0"] == 0.0
    assert verdict.details["stable_ms"]["p100"] == 1.0, "known at 1 ms, missing at 2 ms"
    assert verdict.details["worst_stale"][0]["element"] == 7


def test_stalest_element_comes_first() -> None:
    two = "0add:6 0add:6= 2add:7 1read 1read=[] 2add:7= 3read 3read=[] 1read 1read=[6,7]"
    worst = SetFull("eventual").check(events(two)).details["worst_stale"]
    assert [(each["element"], each["stale_ms"]) for each in worst] == [(6, 5.0), (7, 1.0)]


def test_time_until_element_is_lost() -> None:
    verdict = SetFull("eventual").check(
        events("0add:7 0add:7= 1read 1read=[7] 1read 1read=[7] 1read 1read=[] 1read 1read=[]")
    )
    assert verdict.details["lost_ms"]["p100"] == 3.0, "known at 1 ms, last read at 4 ms"
    told = [op["start"] for op in verdict.details["operations"]]
    assert told == [0, 4, 8], "the add, the last read with it, and the last one without it"


def test_unacknowledged_element_may_vanish() -> None:
    history = events("0add:7 1read 1read=[7] 0add:7? 2read 2read=[]")
    verdict = SetFull("eventual").check(history)
    assert (verdict.status, verdict.details["lost"]) == (Status.VALID, 1)
    assert SetFull("linearizable").check(history).status is Status.INVALID


def test_set_without_late_read() -> None:
    assert SetFull().check(events("0add:7 0add:7=")).status is Status.VACUOUS
    late = events("0add:6 0add:6= 1read 0add:7 0add:7= 1read=[6]")
    assert SetFull().check(late).status is Status.UNKNOWN
    assert SetAtEnd().check(late).status is Status.UNKNOWN
    assert SetAtEnd().check([]).status is Status.VACUOUS


def test_indeterminate_element_may_be_missing() -> None:
    there, gone = events("0add:7 0add:7? 1read 1read=[7]"), events("0add:7 0add:7? 1read 1read=[]")
    assert SetAtEnd().check(there).details["recovered"] == 1
    assert SetFull().check(there).details["recovered"] == 1
    for history in (there, gone):
        sure = events("3add:8 3add:8=")
        shown = [replace(op, value=[*op.value, 8]) if op.value in ([7], []) else op for op in history]
        for checker in (SetAtEnd(), SetFull()):
            assert checker.check([*sure, *shown]).status is Status.VALID


def test_set_without_acknowledged_elements_unread() -> None:
    other = [replace(op, key="other", process=9) for op in events("0add:8 0add:8?")]
    read = events("0add:7 0add:7= 0read 0read=[7]")
    assert SetAtEnd().check([*read, *other]).status is Status.VALID


def test_set_without_acknowledged_elements_is_vacuous() -> None:
    for text in ("0add:7 0add:7! 1read 1read=[]", "0add:7 0add:7? 1read 1read=[]", "1read 1read="):
        for checker in (SetAtEnd(), SetFull()):
            assert checker.check(events(text)).status is Status.VACUOUS


def test_element_read_before_its_add() -> None:
    early = "1read 2read 2read=[7] 0add:7 0add:7= 1read=[7] 3read 3read=[7]"
    assert SetFull("nothing").check(events(early)).details["unexpected"] == 1


def test_each_key_has_its_own_set() -> None:
    one = events("0add:7 0add:7= 0read 0read=[7]")
    other = [replace(op, key="other", process=9) for op in events("0add:8 0add:8= 0read 0read=[]")]
    verdict = SetFull().check([*one, *other])
    assert (verdict.details["stable"], verdict.details["lost"]) == (1, 1)


@pytest.mark.parametrize("text", ["0add:7 0add:7= 0add:7 0add:7=", "0read 0read=7"])
def test_malformed_set_values(text: str) -> None:
    for checker in (SetAtEnd(), SetFull()):
        with pytest.raises(HistoryError, match="event"):
            checker.check(events(text))


def test_unknown_demand_is_rejected() -> None:
    with pytest.raises(ValueError, match="'soon'"):
        SetFull("soon")  # type: ignore[arg-type]


# Against the definitions, read by read -------------------------------------------------------------------

ASKS = st.sampled_from([("add", "unique"), ("read", None)])


def answers(f: str) -> Any:
    return st.lists(st.integers(1, 7), max_size=4) if f == "read" else None


def naive(history: list[Op], demand: str) -> dict[str, Any]:
    operations = pair(history)
    adds = {op.invoke.value: op for op in operations if op.invoke.f == "add" and op.outcome != "fail"}
    looks = [op for op in operations if op.invoke.f == "read" and op.outcome == "ok"]
    odd = any(
        len(set(look.value or ())) < len(look.value or ())
        or any(e not in adds or adds[e].start > (look.end or 0) for e in look.value or ())
        for look in looks
    )
    found: dict[str, Any] = {"stable": 0, "lost": 0, "stale": 0, "invalid": odd, "never_read": 0}
    for element, add in adds.items():
        acked = add.end if add.outcome == "ok" else None
        shows = [look for look in looks if element in (look.value or ())]
        lacks = [look for look in looks if element not in (look.value or ())]
        ends = [end for end in (acked, *[look.end for look in shows]) if end is not None]
        fresh = _after(lacks, min(ends, default=None))
        broken = fresh if demand == "linearizable" else _after(lacks, acked)
        last_shown = max([look.start for look in shows], default=-1)
        last_lacked = max([look.start for look in lacks], default=-1)
        stable = last_shown > last_lacked
        found["stable"] += stable
        found["lost"] += bool(fresh) and not stable
        found["never_read"] += not stable and not fresh
        found["stale"] += bool(fresh) and stable
        if broken and (not stable or demand != "eventual"):
            found["invalid"] = True
    return found


def _after(lacks: list[OpPair], position: int | None) -> list[OpPair]:
    return [look for look in lacks if position is not None and look.start > position]


@settings(max_examples=examples(200), deadline=None)
@given(small(ASKS, answers), st.sampled_from(["eventual", "acknowledged", "linearizable"]))
def test_set_full_against_its_definitions(history: list[Op], demand: Any) -> None:
    verdict = SetFull(demand).check(history)
    right = naive(history, demand)
    assert (verdict.status is Status.INVALID) == right.pop("invalid")
    assert {name: verdict.details[name] for name in right} == right


@settings(max_examples=examples(150), deadline=None)
@given(small(ASKS, answers))
def test_linearizable_demand_against_all_moments(history: list[Op]) -> None:
    """An element is present from one moment on, between the start and the end of its add."""
    operations = pair(history)
    looks = [op for op in operations if op.invoke.f == "read" and op.outcome == "ok"]
    adds = {op.invoke.value: op for op in operations if op.invoke.f == "add" and op.outcome != "fail"}
    seen = {element for look in looks for element in look.value or ()}
    possible = seen <= set(adds) and all(len(set(look.value)) == len(look.value) for look in looks)
    for element, add in adds.items():
        last = add.end if add.outcome == "ok" else len(history) + 1
        moments = [at + 0.5 for at in range(add.start, last or 0)]
        possible = possible and any(
            all((look.end or 0) > at if element in look.value else look.start < at for look in looks)
            for at in moments
        )
    assert (SetFull("linearizable").check(history).status is not Status.INVALID) == possible


def read_at_nodes(*answers: tuple[str, list[int]]) -> list[Op]:
    """Adds 1 and 2, and then reads these answers."""
    steps: list[tuple[str, str, Any]] = [("add", "n1", 1), ("add", "n1", 2)]
    history = []
    for f, node, value in steps + [("read", *answer) for answer in answers]:
        op = Op(process=0, f=f, key="s", node=node, value=value)
        history += [op, replace(op, type="ok")]
    return history


@pytest.mark.parametrize("checker", [SetAtEnd(), SetFull()])
@pytest.mark.parametrize(
    ("answers", "kinds"),
    [
        ([("n1", [1, 2]), ("n2", [])], ["stale"]),
        ([("n1", [1]), ("n2", [])], ["lost", "stale"]),
        ([("n1", [1, 2]), ("n1", []), ("n2", [])], ["lost"]),
        ([("n1", [1, 2]), ("n2", [1, 2])], []),
    ],
)
def test_stale_node_is_no_loss(checker: Any, answers: Any, kinds: list[str]) -> None:
    assert list(checker.check(read_at_nodes(*answers)).details.get("by_kind", ())) == kinds


def test_read_before_fault_excuses_nothing() -> None:
    history = read_at_nodes(("n1", [1, 2]), ("n2", []))
    assert SetAtEnd(reads_are_compared=True).check(history).status is Status.UNKNOWN
    history.insert(-2, Op(process="nemesis", type="info", f="kill"))
    assert SetAtEnd(reads_are_compared=True).check(history).details["lost"] == 2


@pytest.mark.parametrize(
    ("at_first", "at_second", "lost"), [([1], [1], [2]), ([1], [1, 2], None), ([1, 2], [1], None)]
)
def test_losses_need_agreeing_nodes(at_first: list[int], at_second: list[int], lost: Any) -> None:
    """A deposed leader may still hold the writes that its successor lacks."""
    history: list[Op] = []
    for f, node, value in (
        ("add", "n1", 1),
        ("add", "n1", 2),
        ("read", "n2", at_first),
        ("read", "n1", at_second),
    ):
        call = Op(process=0, f=f, node=node, value=value if f == "add" else None)
        history += [call, replace(call, type="ok", value=value)]
    adds = lost_adds(history)
    assert (adds and [add.invoke.value for add in adds]) == lost
