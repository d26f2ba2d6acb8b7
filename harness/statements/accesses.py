"""An access: the use that a step makes of one table, key or lock."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, Literal, NamedTuple

EVERYTHING: Final = "*"
"""Stands for all tables or keys of a server, if we cannot tell which ones a step uses."""

Use = Literal["read", "lock", "insert", "update", "delete", "write"]
"""`write` is any change that is not known to be one of the three before it."""


class Access(NamedTuple):
    """`name` is that of a table, a key or an advisory lock. `rows` has the values that the rows must have in
    some of their columns, so an empty one allows all rows. The columns of an `INSERT` that does not name them
    are called `#1`, `#2` and so on.

    `is_exact` says that a read has no other condition, so that it finds every row with these values. The
    `columns` of a read are those that it returns, and those of an update the ones that it sets. It has
    `overwritten` some of them with a constant, whatever they held before."""

    use: Use
    name: str
    rows: Mapping[str, tuple[str, ...]] = {}
    columns: frozenset[str] = frozenset()
    overwritten: frozenset[str] = frozenset()
    is_exact: bool = False
    is_implied: bool = False
    """Whether the step only may cause it, for example through a trigger."""

    @property
    def changes(self) -> bool:
        return self.use not in ("read", "lock")


def may_meet(first: Access, second: Access) -> bool:
    """Whether two accesses to the same server may concern the same row or key.

    Two inserts meet if they have any value in common, because its column may be unique."""
    if first.name != second.name:
        return EVERYTHING in (first.name, second.name)
    agreeing = _agreements(_in_lower_case(first), _in_lower_case(second))
    return any(agreeing) or not agreeing if first.use == second.use == "insert" else all(agreeing)


def common_rows(first: Access, second: Access) -> dict[str, tuple[str, ...]]:
    """The values by which both name the same rows. It is empty if they may only meet by chance."""
    if first.name != second.name or not all(_agreements(first, second)):
        return {}
    return {
        column: tuple([value for value in values if _normal([value]) & _normal(second.rows[column])])
        for column, values in first.rows.items()
        if column in second.rows
    }


def _in_lower_case(access: Access) -> Access:
    """A column may ignore the letter case, as those of MySQL do by default."""
    return access._replace(rows={name: tuple(map(str.lower, values)) for name, values in access.rows.items()})


def _agreements(first: Access, second: Access) -> list[bool]:
    shared = first.rows.keys() & second.rows.keys()
    return [bool(_normal(first.rows[column]) & _normal(second.rows[column])) for column in shared]


def _normal(values: Iterable[str]) -> set[str]:
    """Drivers write a UUID with or without hyphens, and the database takes both as the same."""
    return {value.lower().replace("-", "") if len(value) in (32, 36) else value for value in values}
