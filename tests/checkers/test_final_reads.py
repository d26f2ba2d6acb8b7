from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.checkers.convergence import CopiesAgree
from stormcellar.checkers.final_reads import Explains, FinalReads, by_elements, by_sums, by_writes
from stormcellar.checkers.history import NEMESIS, Op, Type
from stormcellar.checkers.verdict import Status, Verdict


def op(
    process: int, f: str, asked: Any, end: Type | None = "ok", told: Any = None, key: str = "k"
) -> list[Op]:
    """An operation with its completion; without an `end`, it stays open."""
    invoked = Op(process=process, f=f, key=key, value=asked)
    return [invoked] if end is None else [invoked, Op(process=process, type=end, f=f, key=key, value=told)]


def read(process: int, told: Any, end: Type = "ok", key: str = "k") -> list[Op]:
    return op(process, "read", None, end, told, key)


def look(**copies: Any) -> list[Op]:
    return op(0, "copies", None, "ok", copies)


def check(*operations: list[Op], agree: bool = True) -> Verdict:
    return FinalReads(agree).check([event for operation in operations for event in operation])


WRITE = op(0, "write", 1)
FAULT = [Op(process=NEMESIS, type="info", f="kill"), Op(process=NEMESIS, type="info", f="kill")]


def test_equal_final_reads_are_valid() -> None:
    verdict = check(WRITE, read(1, 1), read(2, 1))
    assert verdict.status is Status.VALID
    assert verdict.summary == "2 clients read all 1 keys at the end and saw the same values"
    assert {name: verdict.details[name] for name in ("keys", "reads", "readers", "open")} == {
        "keys": 1, "reads": 2, "readers": 2, "open": 0
    }  # fmt: skip


@pytest.mark.parametrize("old", [None, 0, [1], "1"])
def test_differing_final_reads_are_invalid(old: Any) -> None:
    verdict = check(WRITE, read(1, 1), read(2, old), read(3, 1))
    assert verdict.status is Status.INVALID
    assert "the final reads of k differ: process 1 read 1" in verdict.summary
    assert [each["process"] for each in verdict.details["operations"]] == [1, 2]
    assert verdict.details["differ"] == ["k"]


@pytest.mark.parametrize(
    "before",
    [
        [read(1, 0), WRITE],  # before the write
        [WRITE[:1], read(1, 0), WRITE[1:]],  # concurrent with it
        [WRITE, read(1, 0), FAULT],  # during a fault
        [WRITE, FAULT, read(1, 0), look(n1=1, n2=1)],  # before equal copies
        [WRITE, FAULT, look(n1=0, n2=1), read(1, 0), look(n1=1, n2=1)],
    ],
)
def test_earlier_reads_do_not_count(before: list[list[Op]]) -> None:
    verdict = check(*before, read(2, 1), read(3, 1))
    assert (verdict.status, verdict.details["reads"]) == (Status.VALID, 2)


def test_no_final_reads_without_equal_copies() -> None:
    assert check(WRITE, look(n1=0, n2=1), read(1, 0), read(2, 1)).status is Status.UNKNOWN


@pytest.mark.parametrize("end", [None, "info"])
def test_keys_with_indeterminate_changes_are_skipped(end: Type | None) -> None:
    verdict = check(
        WRITE, op(5, "write", 2, end), read(1, 1), read(2, 2), op(0, "add", 3, key="j"), read(1, 3, key="j")
    )
    assert verdict.status is Status.VALID
    assert "the same values for 1 of them; the rest could not be compared" in verdict.summary


def explained(explains: Explains, *operations: list[Op]) -> Status:
    return FinalReads(explains=explains).check([event for each in operations for event in each]).status


def test_indeterminate_write_explains_difference() -> None:
    unknown = op(5, "write", 2, "info")
    assert explained(by_writes, WRITE, unknown, read(1, 1), read(2, 2), read(3, 1)) is Status.VALID
    assert explained(by_writes, WRITE, unknown, read(1, 1), read(2, 0)) is Status.INVALID
    cas = op(5, "cas", [1, 2], "info")
    assert explained(by_writes, WRITE, cas, read(1, 1), read(2, 2), read(3, 1)) is Status.VALID
    assert explained(by_writes, WRITE, cas, read(1, 1), read(2, 0)) is Status.INVALID
    assert explained(by_writes, WRITE, unknown, read(1, 2), read(2, 1), read(3, 0)) is Status.INVALID


@pytest.mark.parametrize(
    ("values", "status"),
    [
        ((3, 5), Status.VALID),
        ((5, 3), Status.VALID),
        ((3, 1), Status.VALID),
        ((3, 6), Status.VALID),
        ((3, 7), Status.INVALID),
        ((3, -1), Status.INVALID),
        ((3, "3"), Status.INVALID),
    ],
)
def test_indeterminate_additions_explain_difference(values: Any, status: Status) -> None:
    unknown = [op(5, "add", 2, "info", key="c"), op(6, "add", -1, None, key="c")]
    reads = [read(1 + at, value, key="c") for at, value in enumerate(values)]
    told = explained(by_sums, op(0, "add", 3, key="c"), *unknown, *reads)
    assert told is status


def test_increment_counts_as_one() -> None:
    increments = [op(0, "increment", None), op(5, "increment", None, "info")]
    assert explained(by_sums, *increments, read(1, 1), read(2, 2)) is Status.VALID
    assert explained(by_sums, *increments, read(1, 1), read(2, 3)) is Status.INVALID


def test_indeterminate_adds_explain_difference() -> None:
    adds = [op(0, "add", 1), op(5, "add", 2, "info")]
    assert explained(by_elements, *adds, read(1, [1]), read(2, [1, 2])) is Status.VALID
    assert explained(by_elements, *adds, read(1, [1, 2]), read(2, [2])) is Status.INVALID
    assert explained(by_elements, *adds, read(1, [1]), read(2, "unreadable")) is Status.INVALID


def test_failed_change_explains_nothing() -> None:
    assert check(WRITE, op(5, "write", 2, "fail"), read(1, 1), read(2, 2)).status is Status.INVALID
    assert check(op(5, "write", 2, "fail"), read(1, None)).status is Status.VACUOUS


def test_key_without_final_read() -> None:
    verdict = check(WRITE, op(0, "write", 1, key="j"), read(1, 1), read(1, 0, "fail", "j"))
    assert verdict.status is Status.UNKNOWN
    assert verdict.summary.startswith("no client read j after the last change;")
    assert verdict.details["unanswered"] == [1]


def test_final_reads_are_optional() -> None:
    checker = FinalReads(needed=False)
    unread = [*WRITE, *read(1, 1), *WRITE]
    assert checker.check(unread).status is Status.VALID
    assert checker.check([*unread, *read(1, None, "fail")]).status is Status.UNKNOWN


def test_final_reads_of_killed_run() -> None:
    """One node was asked, and did not answer. The final reads of a run use every node."""
    events = [replace(op, node="n1") for op in [*WRITE, *read(1, 1), *WRITE, *read(1, None, "fail")]]
    other = [replace(op, node="n2") for op in read(2, None, "fail")]
    checker = FinalReads(needed=False)
    assert checker.check([*other, *events]).status is Status.VALID
    assert checker.check([*events, *other]).status is Status.UNKNOWN


def test_unanswered_readers_are_counted() -> None:
    verdict = check(WRITE, read(1, 1), read(2, None, "fail"), read(3, None, "fail"), read(3, 1))
    assert verdict.status is Status.VALID
    assert verdict.details["unanswered"] == [2]
    assert "(1 of the clients could not read some keys)" in verdict.summary


def test_final_reads_that_need_not_agree() -> None:
    verdict = check(WRITE, read(1, 1), read(2, 0), agree=False)
    assert verdict.status is Status.VALID
    assert "are not compared here" in verdict.summary
    assert check(read(0, None), WRITE, agree=False).status is Status.UNKNOWN


def test_requested_copies_never_returned() -> None:
    refused = op(1, "copies", None, "fail", key="j")
    equal = look(n1=1, n2=1)
    assert (
        CopiesAgree().check([*equal, *refused, *op(1, "copies", None, "ok", {"n1": 0}, "j")]).status
        is Status.VALID
    )
    verdict = CopiesAgree().check([*equal, *refused])
    assert (verdict.status, verdict.details["unseen"]) == (Status.UNKNOWN, ["j"])


def test_empty_history_is_vacuous() -> None:
    assert check().status is Status.VACUOUS
    assert check(read(1, None)).status is Status.VACUOUS
    assert check(WRITE).status is Status.VACUOUS


@pytest.mark.parametrize(
    ("copy", "kind", "words"),
    [([1], "missing", "2 elements are missing at n2"), ([], "empty", "n2 has no element at all")],
)
def test_copies_name_what_is_lacking(copy: list[int], kind: str, words: str) -> None:
    verdict = CopiesAgree().check(look(n1=[1, 2, 3], n2=copy, n3=[1, 2, 3]))
    assert (verdict.status, list(verdict.details["by_kind"])) == (Status.INVALID, [kind])
    assert words in verdict.summary


def test_unconfirmed_difference_is_unknown() -> None:
    verdict = CopiesAgree().check([*look(n1=[1], n2=[]), *op(1, "copies", None, "fail")])
    assert (verdict.status, verdict.details["unseen"]) == (Status.UNKNOWN, ["k"])
    assert "differed, and could not be read again" in verdict.summary


@pytest.mark.parametrize(("second", "start"), [("n2", "all replicas"), ("n3", "n2 returned no copy")])
def test_node_without_copy_is_named(second: str, start: str) -> None:
    at_n2 = [replace(event, node="n2") for event in op(1, "add", 1, told=1)]
    verdict = CopiesAgree().check([*at_n2, *look(**{"n1": [1], second: [1]})])
    assert verdict.status is Status.VALID
    assert verdict.summary.startswith(start)
