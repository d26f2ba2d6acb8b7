"""What a statement asks of one table, in the detail that tells a check from a change."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NamedTuple

Answer = Literal["rows", "first", "aggregate"]
"""A query asks for all its `rows`, only for the `first` ones, or for an `aggregate` such as their number."""


class Outline(NamedTuple):
    """The parts of a statement that an `Access` leaves out. The first three fields are columns."""

    tested: frozenset[str] = frozenset()
    """Those in its conditions."""
    compared: frozenset[str] = frozenset()
    """Those among them that must equal a value."""
    computed: frozenset[str] = frozenset()
    """Those from which a query computes its result, or which an update computes from their own value."""
    answer: Answer = "rows"
    new_values: Mapping[str, str] = {}
    """The constant or the parameter to which an update sets each column."""
    allows_conflict: bool = False
    """Whether it is an insert that says what to do with a duplicate."""
    ranged: frozenset[str] = frozenset()
    """The columns in its conditions that only have to lie in a range."""
    unequal: frozenset[str] = frozenset()
    """Those that must be NULL, or differ from a value. A unique index lets in many such rows."""
    monotonic: frozenset[str] = frozenset()
    """The computed columns that an update sets to the greatest or the least of their own value and others."""
