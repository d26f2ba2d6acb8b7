"""What statements have committed, and which tables they treat as logs. The judge of journeys needs both."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from stormcellar.harness.statements.accesses import EVERYTHING, Access
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.step import Step

_SKIPS_DUPLICATES: Final = re.compile(r"\bINSERT (OR )?IGNORE\b|\bON CONFLICT\b", re.IGNORECASE)
_SAVEPOINT: Final = re.compile(r"SAVEPOINT\b", re.IGNORECASE)
_RELEASE: Final = re.compile(r"RELEASE\b", re.IGNORECASE)
_ROLLBACK: Final = re.compile(r"(ROLLBACK|ABORT)\b(?P<to_savepoint>.*\bTO\b)?", re.IGNORECASE)
_REGARDLESS_OF_WORK: Final = re.compile(r"T|^E.*C|W[^W]*C[^W]*E[^W]*$")
"""Matches the letters of `_events` if an entry is part of the statement that takes the job, if it comes
before the job looks at its work, or if it still comes after the job has found its work done."""


class _Transaction:
    """The writes of one connection that are not committed yet, with a list for each savepoint."""

    def __init__(self) -> None:
        self._levels: list[list[Access]] = [[]]

    def take(self, step: Step) -> list[Access]:
        """Returns the writes that this step commits."""
        if rollback := _ROLLBACK.match(step.shape):
            self._levels = [*self._levels[:-1], []] if rollback["to_savepoint"] else [[]]
        elif _SAVEPOINT.match(step.shape):
            self._levels.append([])
        elif _RELEASE.match(step.shape) and len(self._levels) > 1:
            released = self._levels.pop()
            self._levels[-1] += released
        elif not (step.has_failed or step.is_empty):
            self._levels[-1] += [access for access in footprint(step).accesses if _is_named_change(access)]
        if step.is_in_transaction:
            return []
        levels, self._levels = self._levels, [[]]
        return [] if step.has_failed else [access for level in levels for access in level]


def committed_tables(steps: Iterable[Step]) -> tuple[str, ...] | None:
    """The tables in which the steps of one request have changed a row and committed that. A row that the
    request has inserted and deleted again does not count. Returns None if the statements do not show it."""
    statements = [step for step in steps if step.uses_tables and not step.is_chatter]
    if not statements or any(step.answered_ns is None for step in statements):
        return None
    transactions = defaultdict[int, _Transaction](_Transaction)
    uses: dict[str, list[str]] = {}
    for step in statements:
        for access in transactions[step.connection].take(step):
            uses.setdefault(access.name, []).append(access.use)
    if EVERYTHING in uses:
        return None
    return tuple(sorted(table for table, own in uses.items() if own != ["insert", "delete"]))


def only_appends(shape: str, access: Access) -> bool:
    """Whether a statement adds a row without regard to the others. One that skips duplicates reads them."""
    return access.use == "insert" and not _SKIPS_DUPLICATES.search(shape)


def logs_among(steps: Iterable[Step]) -> tuple[str, ...]:
    """The tables to which these steps append, and which they use in no other way."""
    appended, revisited = set[str](), set[str]()
    for step in steps:
        for access in _named(step):
            (appended if only_appends(step.shape, access) else revisited).add(access.name)
    return tuple(sorted(appended - revisited))


def logs_of_deliveries(steps: Sequence[Step], logs: Iterable[str]) -> tuple[str, ...]:
    """Takes the steps of jobs, and returns the `logs` that get an entry for every delivery of a job.

    A job that may be delivered twice checks whether its work is done. What it writes regardless of that check
    is meant to be written each time. Without a check, a second row is just as likely a second effect."""
    return tuple([log for log in logs if _REGARDLESS_OF_WORK.search("".join(_events(steps, log)))])


def _events(steps: Sequence[Step], log: str) -> Iterator[str]:
    """Spells what jobs did: E for an entry in the log, T for one by the statement that takes the job, C for a
    check of a table that they write, and W for any other write."""
    queues, written = set[str](), set[str]()
    for step in steps:
        for access in _named(step):
            if access.use != "read" and access.use != "insert" and footprint(step).takes:
                queues.add(access.name)
            elif access.changes:
                written.add(access.name)
    for step in steps:
        for access in _named(step):
            if access.name == log:
                yield "T" if footprint(step).takes else "E"
            elif access.name in written - queues:
                if _is_check(step, access):
                    yield "C"
                if access.changes and not (step.is_empty or step.has_failed):
                    yield "W"


def _is_check(step: Step, access: Access) -> bool:
    """Whether it reads, or only writes under a condition on what it writes."""
    if access.use == "update":
        return step.is_empty or not access.columns.isdisjoint(access.rows)
    return step.has_failed or not only_appends(step.shape, access)


def _named(step: Step) -> list[Access]:
    accesses = footprint(step).accesses if step.uses_tables else ()
    return [access for access in accesses if access.name != EVERYTHING and not access.is_implied]


def _is_named_change(access: Access) -> bool:
    return access.changes and not access.is_implied
