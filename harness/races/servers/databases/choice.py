"""Chooses the kind of database on which a suite is searched.

A fallback on SQLite is tested before it is taken, because a test may fail on PostgreSQL only for the lack
of a network. SQLite has no row locks, so after a fallback, SQLAlchemy's `with_for_update()` locks the
whole database. With `--races-db sqlite`, it does nothing, as in production.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from stormcellar.errors import InvalidInput
from stormcellar.harness.races.model.database_choice import Basis, Choice
from stormcellar.harness.races.servers.databases.base import PrivateDatabase
from stormcellar.harness.races.servers.databases.mysql import PrivateMySQL
from stormcellar.harness.races.servers.databases.postgres import PrivatePostgres
from stormcellar.harness.races.servers.databases.sqlite import PrivateSQLite

KINDS: Final[Mapping[str, type[PrivateDatabase[Any]]]] = {
    "postgres": PrivatePostgres,
    "mysql": PrivateMySQL,
    "sqlite": PrivateSQLite,
}
"""By the values of `--races-db`."""


def choose(asked: str, vendors: Collection[str], is_async: bool, path: Sequence[str] | None = None) -> Choice:
    """Chooses the kind of database. `vendors` are the databases of the tests, and `path` is where they find
    their drivers. SQLite there usually stands for PostgreSQL in production. Raises `InvalidInput`."""
    used = [name for name, kind in KINDS.items() if kind.name in vendors]
    name = asked or next((name for name in used if name != "sqlite"), "postgres")
    kind = KINDS[name]
    titles = {kind.name: kind.title for kind in KINDS.values()}
    others = " and ".join(titles.get(vendor, vendor) for vendor in sorted(vendors) if vendor != kind.name)
    try:
        if others and not kind.driver(is_async, path):
            raise InvalidInput(f"the search for races needs a driver for {kind.title}: {kind.driver_advice}")
        kind.check_programs()
    except InvalidInput as error:
        if asked or set(vendors) != {"sqlite"}:
            raise
        return fallback(str(error))
    instead = f" instead of {others}" if others else ""
    advice = ". If production uses another database, name it with --races-db" if others and not asked else ""
    basis: Basis = "asked" if asked else "own" if name in used else "assumed"
    return Choice(name, f"a private {kind.title}{instead}{advice}", basis)


def fallback(reason: str) -> Choice:
    """The choice for tests on SQLite that cannot be searched on PostgreSQL."""
    notes = (
        f"The search fell back on the tests' own SQLite, as PostgreSQL did not work: {reason.rstrip('.')}.",
        "SQLite lets only one transaction write at a time, so it hides some races that a server would have, "
        "and code that locks rows with FOR UPDATE counts as protected. If production uses SQLite, which has "
        "no such locks, say so with --races-db sqlite.",
        "A fix with an IMMEDIATE transaction only works on SQLite. If production uses a server, lock a row "
        "that both sides share with FOR UPDATE instead.",
    )
    return Choice("sqlite", "a private SQLite, because PostgreSQL cannot be used", "fallback", notes)
