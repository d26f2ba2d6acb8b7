"""Judges the responses with HTTP 500 that a scenario received before any fault had been injected.

During faults, a 500 is how most frameworks report that the database is away. Without one, it is an exception
that the application did not expect, which is often all that a race shows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from stormcellar.checkers.history import NEMESIS, Op, pair
from stormcellar.checkers.operations import counted, operation_details
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.node_errors import ALL

NAME: Final = "http-errors"
ALLOWED_BY: Final = frozenset({"500", ALL})
CAUSES_MAX: Final = 2


def http_errors(
    plan: Plan, history: Sequence[Op], logged: Sequence[str] | None, only: str | None = None
) -> Verdict | None:
    """None if there is no such response, or if it is allowed. `logged` describes the exceptions in the nodes'
    logs that may be its cause; it is None if there are some, and `allow_errors` names them all. `only` names
    the one operation whose responses count."""
    if logged is None or not ALLOWED_BY.isdisjoint(plan.allow_errors):
        return None
    before = list(takewhile(lambda op: op.process != NEMESIS, history))
    if not any(op.incidents for op in before):
        return None
    operations = pair(before)
    failed = [
        (each, incident)
        for each in operations
        for incident in (each.completion.incidents if each.completion else ())
        if incident.kind == "http-500" and only in (None, each.f)
    ]
    if not failed:
        return None
    first, incident = failed[0]
    counts = Counter(each.f for each, _ in failed)
    summary = f"{incident.message} was answered with HTTP 500, although no fault had been injected"
    summary += f" ({counted(len(failed), 'such response')} in {', '.join(counts)})" * (len(failed) > 1)
    causes = [f"the nodes logged {cause}" for cause in logged[:CAUSES_MAX]]
    advice = 'if that response is acceptable, allow it with allow_errors=["500"]'
    overlapping = [
        each
        for each in operations
        if each is not first and each.start < (first.end or 0) and (each.end or len(before)) > first.start
    ]
    details = {
        "responses": dict(counts),
        "explanation": [summary, *causes, advice],
        "operations": [
            operation_details(each)
            | {"value": None, "text": f"{each.f} {each.key or ''}".strip() + ": HTTP 500" * (each is first)}
            for each in (*overlapping, first)
        ],
    }
    return Verdict(NAME, Status.INVALID, "; ".join([summary, *causes]), details, kinds=(first.f,))
