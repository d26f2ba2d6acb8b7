"""Lets Django load a dump of its test database instead of running the same migrations again.

Whoever provides the dump vouches for the project's files and environment (`races/kept_database.py`). This
module adds what only the process of the tests knows, because options and test modules can change the settings
and the models.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial, wraps
from hashlib import sha256
from importlib import import_module
from pathlib import PurePath
from typing import Any

from stormcellar.harness.races.replay.databases.base import fetch
from stormcellar.harness.races.replay.messages import Site
from stormcellar.harness.statements.drivers.imports import after_import


def reuse_migrations(site: Site) -> None:
    """Must be called before Django creates its test database. The file `site.migrated` has a key on its first
    line, and then the dump. It is replaced if the migrations have to run."""

    def adapt(module: Any) -> None:
        usual = module.BaseDatabaseCreation.create_test_db

        @wraps(usual)
        def create_test_db(creation: Any, *arguments: Any, **keywords: Any) -> Any:
            management: Any = import_module("django.core.management")
            call_command = management.call_command

            def intercept(name: str, *words: Any, **options: Any) -> None:
                management.call_command = call_command
                command = partial(call_command, name, *words, **options)
                if name == "migrate" and _has_one_database():
                    _migrate(site, creation.connection, command)
                else:
                    command()

            management.call_command = intercept
            try:
                return usual(creation, *arguments, **keywords)
            finally:
                management.call_command = call_command

        module.BaseDatabaseCreation.create_test_db = create_test_db

    after_import("django.db.backends.base.creation", adapt)


def _has_one_database() -> bool:
    """The migrations of one database may write to another, which its dump would lack."""
    databases = import_module("django.db").connections.settings.values()
    return len([database for database in databases if not database["TEST"].get("MIRROR")]) == 1


def _migrate(site: Site, database: Any, run_migrations: Callable[[], None]) -> None:
    """A dump only saves time, so whatever goes wrong with one must not fail the tests."""
    key = b""
    with suppress(Exception):
        database.ensure_connection()
        key = _key(database)
        known_key, _, dump = site.migrated.read_bytes().partition(b"\n")
        if known_key == key:
            site.database.load(database.connection, dump)
            return
    database.close()
    run_migrations()
    with suppress(Exception):
        database.ensure_connection()
        if key and (dump := site.database.dump(database.connection)):
            site.migrated.write_bytes(key + b"\n" + dump)


def _key(database: Any) -> bytes:
    settings, apps = import_module("django.conf").settings._wrapped, import_module("django.apps").apps
    values = {name: getattr(settings, name, None) for name in dir(settings) if name.isupper()}
    values["DATABASES"] = [database.alias, *map(database.settings_dict.get, ("ENGINE", "OPTIONS"))]
    models = {
        model._meta.label: [model._meta.db_table, *(field.column for field in model._meta.local_fields)]
        for model in apps.get_models(include_auto_created=True)
    }
    function = "sqlite_version" if database.vendor == "sqlite" else "version"
    version = fetch(database.connection, f"SELECT {function}()")
    return sha256(ascii(_comparable([values, models, version])).encode()).hexdigest().encode()


def _comparable(value: Any) -> object:
    """Leaves out what differs between equal commands: addresses, temporary names, and the order of sets. It
    asks for the real type, because `isinstance` would evaluate a lazy setting."""
    kind = type(value)
    if issubclass(kind, import_module("django.utils.functional").Promise):
        return _comparable(value.__reduce__())
    if issubclass(kind, Mapping):
        return sorted(ascii(_comparable(item)) for item in value.items())
    if issubclass(kind, set | frozenset):
        return sorted(ascii(_comparable(item)) for item in value)
    if issubclass(kind, list | tuple):
        return list(map(_comparable, value))
    if issubclass(kind, str | PurePath):
        return re.sub(rf"^{re.escape(tempfile.gettempdir())}/tmp\w{{8}}\b", "", str(value))
    return re.sub(r" at 0x[0-9a-f]+", "", repr(value))
