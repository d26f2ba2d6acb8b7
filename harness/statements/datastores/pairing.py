"""Turns the rows that a table has lost and gained into changes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from stormcellar.checkers.serial.changes import Change

Keyed = tuple[str, dict[str, str | None]]
"""The key of a row, and its values."""


def key_of(columns: Iterable[str], row: Mapping[str, str | None]) -> str:
    return ", ".join(f"{column} = {'NULL' if row[column] is None else row[column]}" for column in columns)


def paired(table: str, gone: Iterable[Keyed], added: Iterable[Keyed]) -> Iterator[Change]:
    """Without a key, a changed row counts as one that is gone and one that is new."""
    earlier: dict[str, list[dict[str, str | None]]] = {}
    for key, values in gone:
        earlier.setdefault(key, []).append(values)
    for key, values in added:
        if not earlier.get(key):
            yield Change(table, "new", key, values)
        elif (before := earlier[key].pop(0)) != values:
            yield Change(table, "changed", key, values, before)
    for key, rows in earlier.items():
        for before in rows:
            yield Change(table, "gone", key, {}, before)
