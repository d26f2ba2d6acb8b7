"""The fault ledger as a terminal table."""

import io

import pytest
from rich.console import Console

from stormcellar.harness.fault_ledger import FaultEntry
from stormcellar.harness.report.fault_table import ROWS_MAX, describe, ledger_table


def drawn(entries, width=120):
    console = Console(file=io.StringIO(), width=width)
    console.print(ledger_table(entries, width))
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
        ({"role": "steward", "seed": 77}, "steward"),
        ({"target": "n1+n3", "nodes": ["n1", "n3"]}, "n1 n3"),
    ],
)
def test_describe_fault_parameters(value, words):
    assert describe(value) == words


def test_fault_row_has_effect_and_times():
    healed = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1.0, 1.25, True, "refuses", 2.0)
    assert drawn([healed])[1] == ["kill", "n1", "1.2", "2.0", "yes", "refuses"]
    unhealed = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1.0, 1.0, False, "answers")
    assert drawn([unhealed])[1] == ["kill", "n1", "1.0", "never", "no", "answers"]
    unknown = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1.0, 1.0)
    assert drawn([unknown])[1] == ["kill", "n1", "1.0", "never", "unknown"]
    failed = FaultEntry("kill", "kill", {"nodes": ["n1"]}, 1.0, error="no such node")
    assert drawn([failed])[1] == ["kill", "n1", "1.0", "-", "failed", "no", "such", "node"]


def test_long_ledger_shows_problems_first():
    entries = [FaultEntry("kill", "kill", None, float(i), float(i), i != 90, "", i + 0.5) for i in range(100)]
    lines = drawn(entries)
    assert len(lines) == 1 + ROWS_MAX + 1
    assert lines[-2][:4] == ["kill", "90.0", "90.5", "no"]
    assert " ".join(lines[-1]) == f"and {100 - ROWS_MAX} more in faults.json"


def test_only_effective_faults_are_shortened():
    long = "a sentence of evidence " * 8
    sound = FaultEntry("kill", "kill", {"nodes": ["n1"] * 20}, 1.0, 1.0, True, long, 2.0)
    assert len(drawn([sound], width=80)) == 2
    assert drawn([sound], width=80)[1][-1].endswith("...")
    unsound = FaultEntry("kill", "kill", {"nodes": ["n1"] * 20}, 1.0, 1.0, False, long, 2.0)
    told = " ".join(word for line in drawn([unsound], width=80)[1:] for word in line)
    assert told.count("sentence") == 8
    assert "..." not in told
