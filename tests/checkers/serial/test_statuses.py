"""The words that tell calls from requests."""

import pytest

from stormcellar.checkers.serial.changes import Change
from stormcellar.checkers.serial.facts import Facts, Known, Outcome, Reply, Span
from stormcellar.checkers.serial.judge import judge


def outcome(requests, rows):
    changes = [Change("seats", "new", str(number), {"name": "Ada"}) for number in range(rows)]
    return Outcome((Reply(201),) * requests, tuple(changes), 0.0, 1.0)


@pytest.mark.parametrize(
    ("routes", "plural", "order"),
    [
        (("POST /book", "POST /book"), "requests", "request 2 (201), then request 1 (201)"),
        (("call book", "call book"), "calls", "call 2 (201), then call 1 (201)"),
        (("POST /book", "call book"), "operations", "call 2 (201), then request 1 (201)"),
    ],
)
def test_finding_names_what_overlapped(routes, plural, order):
    known = tuple(Known(route, route) for route in routes)
    facts = Facts(known, 0, (Span(0, 0, 3), Span(1, 1, 2)), outcome(2, rows=2))
    [finding] = judge(facts, lambda experiment: outcome(len(experiment.order), rows=1)).findings
    assert finding.sentence.startswith(f"no order of the {plural} gives")
    assert finding.lines[0] == f"compared with {order}:"
