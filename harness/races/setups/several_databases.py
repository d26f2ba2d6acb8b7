"""Lets the search treat the databases of an application as one.

Each of them gets its own database for the replays, which we call its place. A suite may make new databases
for each test, so two with the same tables share a place, unless some request has seen both.

If one table changes in two databases, a finding calls the second one `database2.table`.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from stormcellar.checkers.serial.changes import Change, bare_name
from stormcellar.harness.races.model.messages import Capture
from stormcellar.harness.races.model.operations import RequestId
from stormcellar.harness.races.servers.databases.base import REPLAYS, Mixing, PrivateDatabase, replay_name
from stormcellar.harness.races.servers.site import Site
from stormcellar.harness.statements.datastores.catalog import Catalog, HasCatalog
from stormcellar.harness.statements.datastores.pairing import Keyed
from stormcellar.harness.statements.datastores.sequences import Shifts

Parts = tuple[Any, ...]
"""The contents of each place."""


def assign_places(seen: Sequence[Mapping[str, Collection[str]]]) -> dict[str, int]:
    """The place of each database, given the databases of each request with their tables."""
    if all(len(databases) <= 1 for databases in seen):
        return {name: 0 for databases in seen for name in databases}
    places: dict[str, int] = {}
    tables: list[set[str]] = []
    for databases in sorted(seen, key=len, reverse=True):
        for name in [name for name in databases if name not in places]:
            taken = {places.get(other) for together in seen if name in together for other in together}
            shared = {
                place: len(own.intersection(databases[name]))
                for place, own in enumerate(tables)
                if place not in taken
            }
            if any(shared.values()):
                places[name] = max(shared, key=shared.__getitem__)
            else:
                places[name] = len(tables)
                tables.append(set(databases[name]))
    return places


class ReplayDatabases:
    """Replaces the tests' databases by those of the replays. Its `captures` have the `Parts` as their only
    rows. A request that has not used some database gets it from another request, if possible of its own
    test."""

    def __init__(self, site: Site, captures: Mapping[RequestId, Capture]) -> None:
        self._private = private = site.database
        if any(len(capture.rows) > 1 for capture in captures.values()):
            seen = [
                {name: private.sizes(rows) for name, rows in each.rows.items()} for each in captures.values()
            ]
        else:
            seen = [{name: {} for name in capture.rows} for capture in captures.values()]
        places = assign_places(seen)
        self._count = 1 + max(places.values(), default=-1)
        site.places.write_text(json.dumps({name: replay_name(place) for name, place in places.items()}))
        sources = {
            places[name]: source for each in captures.values() for name, source in each.sources.items()
        }
        private.clear(*(sources[place] for place in sorted(sources)))
        by_place = {
            id: {places[name]: rows for name, rows in each.rows.items()} for id, each in captures.items()
        }
        self.captures = {
            id: capture._replace(rows={"": self._completed(id, by_place)}) for id, capture in captures.items()
        }

    def state(self) -> JointState:
        return JointState(self._private, self._count)

    def sizes(self, parts: Parts) -> dict[str, int]:
        sizes: dict[str, int] = {}
        for part in parts:
            for table, size in self._private.sizes(part).items():
                sizes[table] = sizes.get(table, 0) + size
        return sizes

    def rows(self, parts: Parts, table: str) -> list[Keyed]:
        holders = [part for part in parts if len(parts) == 1 or table in self._private.sizes(part)]
        return [row for part in holders for row in self._private.rows(part, table)]

    def mixed(self, parts: Parts, others: Parts, mixing: Mixing) -> Parts:
        return tuple(self._private.mixed(*both, mixing) for both in zip(parts, others, strict=True))

    def with_row(self, parts: Parts, table: str, values: Mapping[str, str]) -> Parts:
        """The parts, as a state has read them, with one more row in the table that has this `bare_name`."""
        found = [self._private.moved(part, REPLAYS) for part in parts]
        for place, part in enumerate(found):
            if names := [name for name in self._private.sizes(part) if bare_name(name) == table]:
                found[place] = self._private.with_row(part, names[0], values)
                break
        return tuple(found)

    def _completed(self, id: RequestId, by_place: Mapping[RequestId, Mapping[int, Any]]) -> Parts:
        donors = sorted(by_place, key=lambda other: (other != id, other.test != id.test))
        return tuple(
            next(by_place[donor][place] for donor in donors if place in by_place[donor])
            for place in range(self._count)
        )


class JointState:
    """Implements `State` and `HasCatalog` for all places. Django gives each database all tables unless a
    router objects, so a table's name only gets a prefix once it has changed in a second place."""

    def __init__(self, private: PrivateDatabase[Any], count: int) -> None:
        self._private = private
        shifts = Shifts()
        self._states = [private.state(replay_name(place), shifts) for place in range(count)]
        self._homes: dict[str, int] = {}

    def read(self) -> Parts:
        return tuple(state.read() for state in self._states)

    def changes(self, before: Parts, after: Parts) -> list[Change]:
        found = []
        for place, state in enumerate(self._states):
            for change in state.changes(before[place], after[place]):
                self._homes.setdefault(change.table, place)
                found.append(replace(change, table=self._name(place, change.table)))
        return found

    def restore(self, contents: Parts, *, shift_ids: bool | Collection[str] = False) -> None:
        for place, state in enumerate(self._states):
            shifted = shift_ids
            if not isinstance(shift_ids, bool):
                shifted = [table.removeprefix(_prefix(place)) for table in shift_ids]
            state.restore(self._private.moved(contents[place], replay_name(place)), shift_ids=shifted)

    def columns(self) -> Mapping[str, Sequence[str]]:
        return {
            self._name(place, table): columns
            for place, state in enumerate(self._states)
            for table, columns in state.columns().items()
        }

    def expired(self, before: Parts, after: Parts) -> Parts:
        return after

    def is_busy(self) -> bool:
        return any(state.is_busy() for state in self._states)

    def catalog(self) -> Catalog:
        catalogs = [state.catalog() for state in self._states if isinstance(state, HasCatalog)]
        return Catalog(facts for catalog in catalogs for facts in catalog.databases)

    def close(self) -> None:
        for state in self._states:
            state.close()

    def _name(self, place: int, table: str) -> str:
        return table if self._homes.get(table, place) == place else _prefix(place) + table


def _prefix(place: int) -> str:
    return f"database{place + 1}."
