"""Keeps the dump of the migrated database between the batches of a command, and between commands.

A migration is code that may read any file or variable, so the dump only counts while the fingerprint of the
whole project is unchanged. `replay/schemas.py` makes and loads it, and `replay/migrations.py` checks the
settings and models. It only serves tests whose own database is of another kind than the private one.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import suppress
from datetime import date
from typing import Final

import msgspec

from stormcellar.harness.core.records.atomic_write import ArtifactsError, write_atomically
from stormcellar.harness.races.memory import project_fingerprint
from stormcellar.harness.races.options import FOLDER, RaceOptions
from stormcellar.harness.search.fingerprint import Fingerprint

FORMAT: Final = 2
BYTES_MAX: Final = 64_000_000
ABANDONED_S: Final = 3_600
"""A temporary file of this age belongs to a command that was killed while it wrote."""


class _Stored(msgspec.Struct):
    """`modules` are the files that the tests had loaded, of which some may lie outside of the project."""

    format: int
    modules: list[str]
    fingerprint: Fingerprint
    dump: bytes


class KeptDatabase:
    """There is only one file, which is replaced atomically. So concurrent commands each read a whole one, and
    the last to write wins. `dump` is empty if there is none that still counts.

    `settings` has whatever else may change the migrations. So does the date, because some migrations insert
    it, or create the partitions of the month."""

    def __init__(self, options: RaceOptions, settings: object) -> None:
        self._options, self._settings = options, (settings, date.today())
        self._path = options.root / FOLDER / "migrated"
        self.dump = b""
        with suppress(OSError, ValueError):
            stored = msgspec.msgpack.decode(self._path.read_bytes(), type=_Stored)
            if stored.format == FORMAT and self._is_unchanged(stored):
                self.dump = stored.dump

    def keep(self, dump: bytes, modules: Collection[str]) -> None:
        """If the file cannot be written, the dump still serves the other batches of this command."""
        if not dump or dump == self.dump:
            return
        self.dump = dump
        if len(dump) > BYTES_MAX or (fingerprint := self._fingerprint(modules)) is None:
            return
        with suppress(OSError, ArtifactsError):
            self._path.parent.mkdir(parents=True, exist_ok=True)
            for temporary in self._path.parent.glob(f".{self._path.name}.*.tmp"):
                if time.time() - temporary.stat().st_mtime > ABANDONED_S:
                    temporary.unlink()
            stored = _Stored(FORMAT, sorted(modules), fingerprint, dump)
            write_atomically(self._path, msgspec.msgpack.encode(stored))

    def _is_unchanged(self, stored: _Stored) -> bool:
        now, then = self._fingerprint(stored.modules), stored.fingerprint
        return now is not None and now.settings == then.settings and not now.changed_files(then)

    def _fingerprint(self, modules: Collection[str]) -> Fingerprint | None:
        return project_fingerprint(self._options, self._settings, modules)
