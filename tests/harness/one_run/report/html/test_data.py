"""The data of the page's script: columns with the contents of the history, without markup."""

from __future__ import annotations

import json
import zlib
from base64 import b64decode
from collections.abc import Sequence
from dataclasses import replace
from itertools import accumulate
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.runner.node_status import StatusSample
from stormcellar.harness.one_run.report.html.data import NONE, columns, nodes_of, packed, page_data
from stormcellar.harness.one_run.report.html.parts import truncation
from tests.support.sample_run import WRONG, WRONG_HISTORY, history, summary

VALID = Verdict("x", Status.VALID, "")


def drawn(
    events: list[Op],
    verdict: Verdict = VALID,
    entries: Sequence[FaultEntry] = (),
    samples: Sequence[StatusSample] = (),
) -> dict[str, Any]:
    return page_data(summary(verdict, history=events, entries=entries), samples)


def unpacked(text: str) -> Any:
    return json.loads(zlib.decompress(b64decode(text)))


def rows(made: dict[str, Any]) -> list[tuple[Any, ...]]:
    """Decodes the columns as the script does."""

    def text(table: str, number: int) -> str | None:
        return None if number == NONE else made[table][number]

    starts = accumulate(made["start"])
    names = ("took", "process", "f", "outcome", "key", "asked", "answered", "error")
    return [
        (
            start,
            took,
            text("processes", p),
            text("fs", f),
            o,
            text("keys", k),
            text("values", a),
            text("values", v),
        )
        for start, took, p, f, o, k, a, v, _ in zip(starts, *(made[name] for name in names), strict=True)
    ]


@given(
    st.lists(
        st.tuples(st.integers(0, 50), st.text(max_size=5), st.integers() | st.text(max_size=8)), max_size=30
    )
)
def test_columns_contain_history(asked: list[tuple[int, str, Any]]) -> None:
    at, events = 0, []
    for process, (gap, key, value) in enumerate(asked):
        at += gap
        events.append(Op(0, at, process, "invoke", "write", key, value))
        events.append(Op(0, at + 7, process, "ok", "write", key, value))
        at += 7
    made = unpacked(packed(columns(pair(events))))
    for row, operation in zip(rows(made), pair(events), strict=True):
        assert row[:2] == (operation.invoke.time, 7)
        assert row[2:5] == (str(operation.invoke.process), "write", 0)
        if (operation.invoke.key or "").isprintable():
            assert row[5] == operation.invoke.key


def test_operations_are_sorted_by_time() -> None:
    events = [Op(0, 9, 0, "invoke", "read", "k"), Op(1, 5, 1, "invoke", "write", "k", 1)]
    made = drawn(events)["ops"]
    assert (made["start"], made["event"]) == ([5, 4], [1, 0])


def test_unfinished_operation_has_no_duration() -> None:
    made = columns(pair([Op(0, 5, 0, "invoke", "read", "k")]))
    assert (made["took"], made["outcome"], made["answered"]) == ([NONE], [2], [NONE])


def test_counterexample_operations_are_marked() -> None:
    verdict = Verdict("linearizable", Status.INVALID, "no", {"operations": WRONG})
    found = drawn(WRONG_HISTORY, verdict)
    assert [found["ops"]["event"][number] for number in found["ops"]["marked"]] == [0, 1, 3, 5]


def test_span_includes_status_samples() -> None:
    found = drawn(history(1), samples=[StatusSample(99.5, "n1", "up")])
    assert found["span_s"] == 99.5
    assert found["samples"] == [{"time_s": 99.5, "node": "n1", "state": "up"}]


def test_lanes_name_only_asked_nodes() -> None:
    run = summary(VALID, history=WRONG_HISTORY)
    run = replace(run, plan=msgspec.structs.replace(run.plan, clients=("n2",)))
    assert page_data(run, ())["nodes"] == ["n2"]


def test_packed_data_is_safe_in_html() -> None:
    hostile = "</script><script>alert(1)</script><!--"
    text = packed({"value": hostile})
    assert not set(text) & set("<>&'\"")
    assert unpacked(text) == {"value": hostile}


def test_long_values_are_cut() -> None:
    made = columns(pair([Op(0, 0, 0, "invoke", "write", "k", "x" * 5000)]))
    (value,) = made["values"]
    assert len(value) < 500
    assert value.endswith("(5,000 characters)")


def test_unprintable_characters_are_escaped() -> None:
    made = columns(pair([Op(0, 0, 0, "invoke", "write", "k\u202e\n", None)]))
    assert made["keys"] == ["k\\u202e\\n"]


def test_nodes_of_fault_parameters() -> None:
    assert nodes_of({"target": "one", "nodes": ["n2"]}) == ["n2"]
    assert nodes_of({"offsets_ms": {"n1": 5, "n3": -5}}) == ["n1", "n3"]
    assert nodes_of(None) == []


def test_failed_injection_is_not_applied() -> None:
    found = drawn(history(1), entries=[FaultEntry("kill", "kill", None, 5.0, error="no")])
    (fault,) = found["faults"]
    assert (fault["applied"], fault["from_s"], fault["to_s"], fault["evidence"]) == (False, 5.0, None, "no")


def test_too_many_operations_are_truncated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stormcellar.harness.one_run.report.html.data.OPERATIONS_MAX", 10)
    found = drawn(history(1, 50))
    assert (len(found["ops"]["start"]), found["of"]) == (10, 50)
    assert "first 10 of 50 operations" in truncation(found)
