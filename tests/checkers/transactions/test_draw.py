"""Drawings of anomalies: their structure, not their look."""

from __future__ import annotations

from itertools import pairwise
from typing import Any
from xml.etree import ElementTree

import pytest

from stormcellar.checkers.history import Op, OpPair
from stormcellar.checkers.transactions.anomaly import Anomaly, Dependency
from stormcellar.checkers.transactions.check import Transactions
from stormcellar.checkers.transactions.draw import BOXES_MAX, Drawing, drawing_of, lay_out
from stormcellar.checkers.transactions.draw_svg import html, svg
from stormcellar.checkers.transactions.draw_text import lines
from stormcellar.checkers.transactions.explain import evidence
from stormcellar.checkers.verdict import Status, Verdict

MS = 1_000_000
SVG = "{http://www.w3.org/2000/svg}"


def txn(process: Any, start: int, end: int, *accesses: list[Any]) -> OpPair:
    invoke = Op(time=start * MS, process=process, f="txn", value=list(accesses), node="n1")
    done = Op(time=end * MS, process=process, type="ok", f="txn", value=list(accesses))
    return OpPair(invoke, done, start, end)


def cycle(*transactions: OpPair, key: str = "x") -> dict[str, Any]:
    """Each missed a write of the next one."""
    after = [*transactions[1:], transactions[0]]
    found = [
        Dependency(tail, head, "rw", key, None, 7) for tail, head in zip(transactions, after, strict=True)
    ]
    return evidence(Anomaly("G2-item", tuple(found)))


def drawn(details: dict[str, Any]) -> Drawing:
    found = drawing_of(details)
    assert found is not None
    return found


def one_by_one(count: int) -> list[OpPair]:
    return [txn(i, 20 * i, 20 * i + 9, ["r", "x", [1, 2, 3]], ["append", "x", i]) for i in range(count)]


@pytest.mark.parametrize("count", [2, 3, 4])
@pytest.mark.parametrize("ascii_only", [False, True])
def test_short_cycle_fits_terminal(count: int, ascii_only: bool) -> None:
    text = lines(drawn(cycle(*one_by_one(count))), 94, ascii_only)
    assert max(map(len, text)) <= 94
    assert "\n".join(text).count("v" if ascii_only else "▼") == count - 1
    assert "\n".join(text).count("<" if ascii_only else "◀") == 1
    assert all(any(f" T{number} " in line for line in text) for number in range(1, count + 1))
    assert "\n".join(text).isascii() == ascii_only


def test_boxes_keep_order_of_events() -> None:
    found = drawn(
        cycle(txn(1, 0, 30, ["r", "x", 1]), txn(2, 10, 20, ["w", "x", 2]), txn(3, 40, 50, ["w", "x", 3]))
    )
    spans = dict(zip((box.transaction for box in found.boxes), lay_out(found, 90).spans, strict=True))
    columns = [spans["T1"].left, spans["T2"].left, spans["T2"].right, spans["T1"].right, spans["T3"].left]
    assert all(one < other for one, other in pairwise(columns))


def test_long_cycle_is_abridged() -> None:
    found = drawn(cycle(*one_by_one(300)))
    assert len(found.boxes) == len(found.arrows) == BOXES_MAX
    assert any("292" in arrow.text for arrow in found.arrows)
    assert len(lines(found, 94)) < 60


def test_unknown_outcome_stays_open() -> None:
    operation = txn(1, 0, 30, ["w", "x", 1])._replace(completion=None, end=None)
    assert drawn(cycle(operation, txn(2, 10, 20, ["r", "x", 1]))).boxes[0].last is None


def test_drawing_of_other_details() -> None:
    assert drawing_of({}) is None
    assert drawing_of({"operations": [{"process": 1}], "cycle": []}) is None


def test_text_of_users_stays_text() -> None:
    evil = '</text><script>"\x1b[31m'
    details = cycle(txn(evil, 0, 30, ["r", evil, evil]), txn(2, 10, 20, ["w", evil, 7]), key=evil)
    verdict = Verdict("isolation", Status.INVALID, evil, details)
    root = ElementTree.fromstring(svg(verdict))
    classes = [each.get("class", "") for each in root.iter(f"{SVG}g")]
    assert sum("transaction" in each for each in classes) == 2
    assert classes.count("dependency") == 2
    assert "<script>" not in html(verdict, evil)
    assert "\x1b" not in "".join(lines(drawn(details), 94))


def test_lists_are_shown_where_they_differ() -> None:
    one, other = list(range(40)), [*range(20), 99]
    pair = txn(1, 0, 9, ["r", "x", one]), txn(2, 1, 8, ["r", "x", other])
    found = drawn(evidence(Anomaly("incompatible-order", (), pair, "x", tuple(one), tuple(other))))
    assert found.texts == (("r x [... 18 19 20 21 ...]",), ("r x [... 18 19 99]",))


def test_page_unfolds_long_evidence() -> None:
    """A chain of three reads shows which version of x came first."""
    values = (
        [["w", "x", 1]],
        [["r", "x", 1], ["w", "a", 1]],
        [["r", "a", 1], ["w", "b", 1]],
        [["r", "b", 1], ["w", "x", 2], ["w", "<y>", 2]],
        [["r", "x", 1], ["r", "<y>", 2]],
    )
    begun = [Op(process=number, f="txn", value=value) for number, value in enumerate(values)]
    ended = [Op(process=number, type="ok", f="txn", value=value) for number, value in enumerate(values)]
    verdict = Transactions("serializable").check([*begun, *ended])
    [step] = [each for each in verdict.details["cycle"] if each["evidence"]]
    assert [each["key"] for each in step["because"]] == ["x", "a", "b"]
    page = html(verdict, "history")
    assert (page.count("<details>"), page.count("<li>"), "<y>" in page) == (1, 3, False)
