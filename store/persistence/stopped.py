"""Reads the data directory of a stopped node, and changes nothing in it.

A node refuses to start from a damaged directory, because it must not forget a promise. But if that directory
is the last one, anything in it is worth having. So this reads around the damage, and reports what it has left
out.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from msgspec import DecodeError
from msgspec.msgpack import Decoder
from rocksdict import AccessType, DBRecoveryMode, Options, Rdict

from stormcellar.store.core.messages import BATCH_MAX
from stormcellar.store.persistence import storage
from stormcellar.store.persistence.files import RECORDS
from stormcellar.store.persistence.storage import (
    Damaged,
    NotOwned,
    Owner,
    RocksStorage,
    StorageError,
    Unreadable,
)
from stormcellar.store.persistence.wal import damage_in, log_files

if sys.platform != "win32":
    import fcntl

QUARANTINE: Final = "quarantine-"
SETTINGS: Final = "rocksdict-config.json"
LOCK: Final = "LOCK"
"""The file that the engine locks while a node runs."""


class StoppedStorage(RocksStorage):
    """A data directory, or a quarantine in one. Raises `StorageError`. No node can start in the directory
    until you `close` this. `damage` describes each part that could not be read so far."""

    owner: Owner

    def __init__(self, directory: Path) -> None:
        self.damage: dict[str, None] = {}
        self._directory = directory
        self._records = directory if directory.name.startswith(QUARANTINE) else directory / RECORDS
        self._resources = ExitStack()
        try:
            self._take_lock()
            super().__init__(directory, "", "")
        except BaseException:
            self._resources.close()
            raise

    def quarantines(self) -> list[Path]:
        """The folders into which the node has moved damaged records."""
        return sorted(self._directory.glob(f"{QUARANTINE}*"))

    def close(self) -> None:
        super().close()
        self._resources.close()

    def keys(self, prefix: str) -> Iterator[str]:
        """The storage keys with `prefix` in order, except for those between the first and the last damaged
        block."""
        after, limit = "", BATCH_MAX
        while True:
            try:
                page = self.scan(prefix, after, limit)
            except Damaged:
                if limit == 1:
                    break
                limit = 1  # to get as close to the damage as possible
                continue
            yield from page
            if len(page) < limit:
                return
            after = page[-1]
        rest = sorted(self._keys_from_end(prefix, after))
        end = repr(rest[0]) if rest else f"the end of {prefix!r}"
        self.damage[f"the records between {after or prefix!r} and {end} cannot be read"] = None
        yield from rest

    def _keys_from_end(self, prefix: str, after: str) -> Iterator[str]:
        """Goes backwards until the iterator ends at a damaged block."""
        begins = storage._RECORD + prefix.encode()
        raw: Any
        for raw in self._db.keys(backwards=True, from_key=begins + b"\xff"):
            if not raw.startswith(begins) or (key := raw[len(storage._RECORD) :].decode()) <= after:
                return
            yield key

    def _take_lock(self) -> None:
        """Shares the lock that a running node holds exclusively. On Windows, opening the file already
        fails."""
        try:
            if not (self._records / "CURRENT").is_file():
                raise self._failure("does not exist, or is not the data directory of a node", NotOwned)
            descriptor = os.open(self._records / LOCK, os.O_RDONLY)
        except FileNotFoundError:
            return  # a copy may lack the file
        except OSError as error:
            raise self._failure(f"cannot be opened: {error.strerror}", NotOwned) from None
        self._resources.callback(os.close, descriptor)
        if sys.platform != "win32":
            try:
                fcntl.lockf(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except OSError:
                raise self._failure("is in use; stop its node first, or use 'kv dump'", NotOwned) from None

    def _linked(self) -> str:
        """A temporary folder with links to the engine's files. Even to read them, the engine writes a file
        of settings beside them, but the disk may be full or read-only."""
        folder = self._resources.enter_context(TemporaryDirectory(prefix="kv-salvage-"))
        for file in self._records.iterdir():
            if file.name not in (SETTINGS, LOCK):
                Path(folder, file.name).symlink_to(file.absolute())
        return folder

    def _options_for_reading(self) -> Options:
        options = super()._options_for_reading()
        options.set_paranoid_checks(False)
        return options

    def _first_open(self) -> Rdict:
        options = self._options_for_reading()
        options.set_wal_recovery_mode(DBRecoveryMode.skip_any_corrupted_record())
        try:
            linked = self._linked()
            engine = Rdict(linked, options, access_type=AccessType.read_only(False))
            if found := self._damage_in_logs(Path(linked)):
                self.damage[f"some of its latest writes cannot be read: {found}"] = None
            return engine
        except Exception as error:
            raise self._engine_failure(error, "opened", storage._DAMAGE) from error

    def _damage_in_logs(self, linked: Path) -> str:
        """The engine skips such writes in silence, so this makes the checks of a node's start."""
        for log in log_files(linked):
            if found := damage_in(log):
                return found
        try:
            Rdict(
                str(linked), super()._options_for_reading(), access_type=AccessType.read_only(False)
            ).close()
        except Exception as error:
            return str(error).replace(str(linked), str(self._records))
        return self._missing_writes(linked)

    def _claim(self, owner: Owner) -> None:
        """Only finds out whose directory this is."""
        try:
            self.owner = Decoder(Owner).decode(self._get(storage._OWNER) or b"")
        except DecodeError as error:
            raise self._failure(f"has an unreadable owner record: {error}") from None
        if not storage._FORMAT_MIN <= self.owner.format <= storage._FORMAT:
            known = f"{storage._FORMAT_MIN} to {storage._FORMAT}"
            raise self._failure(
                f"has data format {self.owner.format}, and this release knows {known}", NotOwned
            )

    def _failure(self, reason: str, kind: type[StorageError] = StorageError) -> StorageError:
        """What the disk cannot read is left out like damage."""
        return super()._failure(reason, Damaged if kind is Unreadable else kind)

    def _move_large_records(self) -> None:
        """They can be read where they are."""
