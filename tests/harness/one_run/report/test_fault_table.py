"""The fault ledger as a terminal table."""

import io

import pytest
from rich.console import Console

from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.report.fault_table import ROWS_MAX, describe, ledger_table


def drawn(entries, width=120, everything=False):
    console = Console(file=io.StringIO(), width=width)
    console.print(ledger_table(entries, everything))
    return [line.split() for line in console.file.getvalue().splitlines()]


@pytest.mark.parametrize(
    ("value", "words"),
    [
        (None, ""),
        ("n1", "n1"),
        ({"nodes": ["n2", "n4"]}, "n2 n4"),
        ({"offsets_ms": {"n1": 1500, "n5": -250}}, "n1 +1.5 s, n5 -250 ms"),
        (
            {"grudge": {"n3": ["n1", "n2"], "n1": ["n3"], "n2": ["n3"]}},
            "n3 | n1 n2",
        ),
        ({"grudge": {"n1": ["n2", "n3"]}}, "n1 ignores n2 n3"),
        (
            {"grudge": {"n1": ["n2"], "n2": ["n3"], "n3": ["n1"]}},
            "n1 ignores n2; n2 ignores n3; n3 ignores n1",
        ),
        ({"grudge": {"n1": ["n2"], "n2": ["n1"], "n3": ["n1"]}}, "n1 ignores n2; n2 n3 ignore n1"),
        ({"target": "minority", "nodes": ["n1", "n4"]}, "minority: n1 n4"),
        ({"shape": "halves", "grudge": {"n1": ["n2"], "n2": ["n1"]}}, "halves: n1 | n2"),
        ({"target": "one", "offsets_ms": {"n3": 4}}, "one: n3 +4 ms"),
        ({"shape": "halves"}, "halves"),
        ({"fraction": 0.5, "nodes": ["n1"], "target": "all"}, "all: n1; 50 %"),
        ({"role": "steward", "seed": 77}, "steward"),
        ({"target": "n1+n3", "nodes": ["n1", "n3"]}, "n1 n3"),
    ],
)
def test_describe_fault_parameters(value, words):
    assert describe(value) == words


def test_fault_row_has_effect_and_times():
    healed = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1.0, 1.25, True, "refuses", 2.0)
    assert drawn([healed])[1:] == [["kill", "1.2", "2.0", "yes", "n1"], ["refuses"]]
    unhealed = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1.0, 1.0, False, "answers")
    assert drawn([unhealed])[1:] == [["kill", "1.0", "never", "no", "n1"], ["answers"]]
    unknown = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1.0, 1.0)
    assert drawn([unknown])[1:] == [["kill", "1.0", "never", "unknown", "n1"]]
    failed = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1.0, error="no such node")
    assert drawn([failed])[1:] == [["kill", "1.0", "-", "failed", "n1"], ["no", "such", "node"]]


def kills(ineffective):
    return [FaultEntry("kill", "kill", None, i, i, i not in ineffective, "", i + 0.5) for i in range(100)]


def test_long_ledger_shows_only_problems():
    _, row, rest = drawn(kills({90}))
    assert row == ["kill", "90.0", "90.5", "no"]
    assert " ".join(rest).startswith("The other 99 faults took effect and were undone.")
    (sentence,) = drawn(kills(()))
    assert " ".join(sentence).startswith("All 100 faults took effect")


def test_hidden_problems_are_not_called_effective():
    lines = drawn(kills(range(50)))
    assert len(lines) == 1 + ROWS_MAX + 1
    assert " ".join(lines[-1]) == "The HTML report lists all 100 faults."


def test_whole_ledger_on_request():
    assert len(drawn(kills({90}), everything=True)) == 1 + 100


def test_target_and_evidence_are_never_cut():
    entry = FaultEntry("kill", "kill", {"nodes": ["n1"] * 20}, 1.0, 1.0, True, "some evidence " * 8, 2.0)
    words = [word for line in drawn([entry], width=60)[1:] for word in line]
    assert (words.count("n1"), words.count("evidence")) == (20, 8)
