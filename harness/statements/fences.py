"""Finds the fencing tokens in statements, which let a write through only while its sender holds a lease."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from stormcellar.checkers.serial.facts import ANY_TOKEN
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.step import Step

_WHERE: Final = re.compile(r"\bWHERE\b", re.IGNORECASE)
_SET: Final = re.compile(r"\bSET\b", re.IGNORECASE)
_COLUMN: Final = r"\b([^\W\d]\w*)[\"`]?\s*"
_NUMBER: Final = r"\s*'?(\d+)'?(?:::\w+)?(?![\w.']|\s*[-+*/:])"
_COMPARISON: Final = re.compile(rf"{_COLUMN}(=|<=?){_NUMBER}")
_ASSIGNMENT: Final = re.compile(rf"{_COLUMN}=(?:{_NUMBER})?")
_RETURNING: Final = re.compile(r"\bRETURNING\b", re.IGNORECASE)
_INCREMENT: Final = re.compile(rf"{_COLUMN}=[\s(]*[\w.\"`]*?\b\1[\"`]?\s*\+\s*1(?![\d.])")
_BOUND: Final = re.compile(rf"{_COLUMN}[<>](?!>)")


def tokens_in(step: Step) -> Iterator[tuple[str, str]]:
    """Each column and whole number that a write may be using as its fencing token. There are two forms:

        UPDATE accounts SET balance = 90 WHERE fence = 7
        UPDATE accounts SET balance = 90, fence = 7 WHERE fence < 7

    A limit or a check of a version is neither, because such a write gives its column another value.

    The counter that a statement raises and returns while it takes a lease comes with `ANY_TOKEN`:

        UPDATE locks SET fence = fence + 1, until = 1030 WHERE until < 1000 RETURNING fence
    """
    if not (step.uses_tables and _WHERE.search(step.shape)):
        return
    if not any(access.changes for access in footprint(step).accesses):
        return
    statement, *returned = _RETURNING.split(step.text.lower())
    head, *rest = _WHERE.split(statement)
    assignments, conditions = _SET.split(head)[-1], " ".join(rest)
    assigned = dict(_ASSIGNMENT.findall(assignments))
    if any(_is_replaced(column, assignments) for column in _BOUND.findall(conditions)):
        for column in _INCREMENT.findall(assignments):
            if column in re.findall(r"\w+", " ".join(returned)):
                yield column, ANY_TOKEN
    for column, operator, value in _COMPARISON.findall(conditions):
        if column in assigned:
            is_token = assigned[column] == value and len(assigned) > 1
        else:
            is_token = operator == "="
        if is_token:
            yield column, value


def _is_replaced(column: str, assignments: str) -> bool:
    """Whether its new value does not depend on its old one, which tells a deadline from a stock."""
    return len(re.findall(rf"(?<!excluded\.)\b{column}\b", assignments)) == 1
