"""Chooses the kind of database on which a suite is searched."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final, NamedTuple

from stormcellar.errors import InvalidInput
from stormcellar.harness.races.replay.databases.base import (
    PrivateDatabase,
)
from stormcellar.harness.races.replay.databases.mysql import PrivateMySQL
from stormcellar.harness.races.replay.databases.postgres import PrivatePostgres
from stormcellar.harness.races.replay.databases.sqlite import PrivateSQLite

KINDS: Final[Mapping[str, type[PrivateDatabase[Any]]]] = {
    "postgres": PrivatePostgres,
    "mysql": PrivateMySQL,
    "sqlite": PrivateSQLite,
}
"""By the values of `--races-db`."""


class Choice(NamedTuple):
    """`kind` is a key of `KINDS`. `words` continue "The search takes place on"."""

    kind: str
    words: str


def choose(asked: str, vendors: Collection[str], is_async: bool) -> Choice:
    """`vendors` are the databases of the tests. SQLite there usually stands for PostgreSQL in production.
    Raises `InvalidInput`."""
    used = [name for name, kind in KINDS.items() if kind.name in vendors]
    name = asked or next((name for name in used if name != "sqlite"), "postgres")
    kind = KINDS[name]
    titles = {kind.name: kind.title for kind in KINDS.values()}
    others = " and ".join(titles.get(vendor, vendor) for vendor in sorted(vendors) if vendor != kind.name)
    if others and not kind.driver(is_async):
        raise InvalidInput(f"the search for races needs a driver for {kind.title}: {kind.driver_advice}")
    kind.check_programs()
    instead = f" instead of {others}" if others else ""
    advice = ". If production uses another database, name it with --races-db" if others and not asked else ""
    return Choice(name, f"a private {kind.title}{instead}{advice}")
