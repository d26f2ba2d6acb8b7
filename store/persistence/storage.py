"""The durable state of a node: records by storage key, a boot counter, and the identity of the node.

`commit` returns after fsync, so committed records survive a power failure. The engine is RocksDB, in the
folder `records` of the data directory. Its properties determine how it is used:

- By default its recovery stops at the first damaged byte of the write-ahead log and silently drops the rest.
  A node that forgets its promises breaks consensus. So only an unfinished last write is cut off, and any
  other damage prevents the start. `wal.py` tells the two apart where RocksDB cannot, and `synced.py` shows if
  a log has lost its end.
- `write` holds Python's lock, `flush_wal` releases it. So a batch is first written without a sync (to memory
  and the kernel), and then the log is synced while the rest of the node runs.
- When it falls behind with its tables, `write` sleeps, still holding Python's lock. So a node has such a
  write refused (`Stalled`), and tries it again from a thread.
- An iterator loads each value that it passes, even from a blob file. So large records have a range of keys
  to themselves, and only an empty placeholder stands among the other records.
- After a write to a full disk it accepts no more until it is opened again. So a reserve of disk space is
  kept (`space.py`).
- It verifies the blocks of its files, not its input. So every record has a checksum over key and content,
  which also detects a record under the wrong key.
- An iterator silently ends at a damaged block, and a file with such a block can never be compacted again,
  which in the end stops all writes. So one damaged block fails only the reads of its keys, while a `scan` or
  a write that has to pass it reports that the directory is damaged.

Not detected: a directory restored from an older copy, and a log that has lost what was synced in the last
seconds before a power failure.
"""

from __future__ import annotations

import errno
import os
import struct
import sys
from collections.abc import Sequence
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
from threading import Lock
from typing import Any, Final, Protocol
from zlib import crc32

from msgspec import DecodeError, Struct
from msgspec.msgpack import Decoder, Encoder
from rocksdict import (
    AccessType,
    BlockBasedOptions,
    Cache,
    DBRecoveryMode,
    Options,
    Rdict,
    ReadOptions,
    WriteBatch,
    WriteOptions,
)

from stormcellar.store.core.machine import ROW_BYTES_MAX, DamagedRecord
from stormcellar.store.core.messages import Record
from stormcellar.store.persistence.files import RECORDS, SUCCESSOR, make_private, sync_directory
from stormcellar.store.persistence.space import CHECK_S as CHECK_S
from stormcellar.store.persistence.space import ROOMY_BYTES, FreeSpace, Reclaimer
from stormcellar.store.persistence.synced import SyncedSequence, synced_sequence
from stormcellar.store.persistence.wal import damage_in, last_sequence, log_files, unfinished_writes_cut

if sys.platform != "win32":
    import fcntl

_RECORD: Final = b"r/"
_OWNER: Final = b"m/owner"
_BOOT: Final = b"m/boot"
_LARGE: Final = b"l/"
"""Comes before the placeholder's key in the key of a large record. Scans move away from this range."""
_PLACEHOLDER: Final = b""
_UPGRADING: Final = b"m/upgrading"
"""Exists while large records of an earlier format may still be among the others."""
_FORMAT: Final = 8
"""The number of the data format. It grows whenever a stored record changes, so that earlier releases refuse
the directory instead of dropping the fields that they do not know. Registers have revisions and expiry in
format 4, and in some directories of format 3. Format 5 keeps large records apart, and format 6 the promises
of large registers, and the version since which a register names its changes. Format 7 has the node's own
address, and its layouts can mark a cluster that awaits a load. Format 8 says whether the node may found a
cluster, and how far its log has been synced."""
_FORMAT_WITH_LARGE: Final = 5
_FORMAT_MIN: Final = 2
_CHECKSUM_BYTES: Final = 4
_pack_checksum: Final = struct.Struct("<I").pack

FILES_MAX: Final = 256
"""The most sorted tables that the engine keeps open."""

LATEST_MAX: Final = 16_384
LATEST_BYTES_MAX: Final = 1_024
"""The most records that are remembered after their commit, and the largest."""
_ON_DISK: Final[Any] = object()

_INLINE_BYTES_MAX: Final = ROW_BYTES_MAX
"""Records above this size are large."""
_BLOB_BYTES: Final = 128 << 10
"""From this size on, a record gets a file of its own, which compactions never copy."""
_SCANNED_BYTES_MAX: Final = 2 << 20
"""The most that is remembered of the records that a scan has passed."""
_CHUNK_MAX: Final = 256

_BUFFERS: Final = 4
_BUFFER_BYTES: Final = 8 << 20
_REOPEN_BYTES: Final = _BUFFERS * _BUFFER_BYTES
"""Opening writes the content of the log into tables."""

_LOWEST_LEVEL: Final = 6
_TABLE_BYTES: Final = 16 << 20
_SMALL_COMPACTIONS: Final = {
    "level0_file_num_compaction_trigger": 2,
    "max_bytes_for_level_base": 8 << 20,
    "target_file_size_base": 4 << 20,
    "max_compaction_bytes": 16 << 20,
}
"""The options once the disk is nearly full. They cost time, but let a compaction fit into the reserve."""

_IN_USE: Final = ("temporarily unavailable", "lock hold by current process", "used by another process")
"""RocksDB's messages on POSIX, within one process, and on Windows."""
_NO_ROOM: Final = ("No space left on device", "Disk quota exceeded", "not enough space on the disk")
_STALL: Final = ("Write stall",)
_DAMAGE: Final = ("Corruption", "No such file or directory")
_UNREADABLE: Final = ("Input/output error",)
_NOTE: Final = _RECORD + b"m/"
"""The prefix of the records that only this node has."""

_encode = Encoder().encode
_decode_record: Any = Decoder(Record).decode


class StorageError(Exception):
    """The disk or its content cannot be used. The message names the directory and the reason."""


class NotOwned(StorageError):
    """Another process uses the directory, or it belongs to another node."""


class NoSpace(StorageError):
    """The disk is full, and the reserve is used up. Committed records are readable."""


class Stalled(StorageError):
    """The engine has to catch up with earlier writes, and has not taken this one."""


class Damaged(StorageError):
    """Records were changed or lost on the disk."""


class Unreadable(StorageError):
    """The disk has reported an I/O error. That says nothing about the records, which may be intact."""


class Storage(Protocol):
    """Durable records. `get` and `scan` may be called during a `commit` in another thread, and need not show
    it yet."""

    def get(self, key: str) -> Record | None:
        """Raises `DamagedRecord` if the record is damaged, or `Unreadable`."""
        ...

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        """Like `machine.Records.scan`; raises `Damaged` if the keys are damaged, or `Unreadable`."""
        ...

    def rows(self, keys: Sequence[str]) -> list[bytes | None]:
        """Like `machine.Records.rows`."""
        ...

    def commit(self, batch: Sequence[tuple[str, Record | None]]) -> None:
        """Makes all of `batch` durable, later entries over earlier ones, or raises `StorageError`. After
        `NoSpace` or `Stalled`, only the same batch may be tried again. After any other error the state of the
        batch is unknown, and the storage must not be used further."""
        ...

    def check_reserve(self, waiting_bytes: int) -> bool:
        """Returns whether only the reserve will be left once `waiting_bytes` are committed. If so, it also
        reclaims the space of deleted records in the background, so keep calling it."""
        ...

    def probe(self) -> None:
        """Returns once the disk has synced something, and changes no record. Raises `StorageError`."""
        ...

    def next_boot(self) -> int:
        """A durable number, greater than at every earlier call. The first is 1."""
        ...

    def close(self) -> None:
        """Releases the directory; never fails."""
        ...


class Owner(Struct, frozen=True):
    """The owner of a data directory, written at its first use."""

    format: int
    cluster: str
    node: str


class RocksStorage:
    """A directory with a RocksDB, created if missing. Raises `NotOwned`, `Damaged`, `Unreadable`, or
    `StorageError` if it is not writable. Commits may use the last `reserve_bytes` of the disk, except for a
    part that the engine needs. If the engine has fallen behind, a commit `blocks` all threads or raises
    `Stalled`."""

    def __init__(
        self, directory: Path, cluster: str, node: str, reserve_bytes: int = 0, *, blocks: bool = True
    ) -> None:
        self._blocks = blocks
        self._commit_options = WriteOptions()
        self._commit_options.no_slowdown = not blocks
        self._directory = directory
        self._reserve = reserve_bytes
        self._space = FreeSpace(directory, reserve_bytes)
        self._reclaimer = Reclaimer(self._reclaim)
        self._has_small_compactions = False
        self._stopped = False
        self._swap = Lock()  # held to read, to write without a sync, and to open the engine again
        self._latest: dict[str, Any] = {}
        """What the latest commits have stored, which is often needed again soon. Large records are
        `_ON_DISK`."""
        self._scanned: dict[bytes, bytes] = {}
        """What the latest scan has passed, because its caller usually reads those records next."""
        self._chunk_max = 1
        """The most records that a scan takes from the engine at once. They must be known to be small."""
        with suppress(StorageError):  # opening reports it
            self.probe()  # a disk that hangs already does so here, where other threads can still run
        self._synced: SyncedSequence | None = None
        self._db = self._first_open()
        try:
            self._claim(Owner(_FORMAT, cluster, node))
            if self._get(_UPGRADING) is not None:
                self._move_large_records()
            if self._get(_UPGRADING) is None:
                self._chunk_max = _CHUNK_MAX
        except BaseException:
            self.close()
            raise

    def get(self, key: str) -> Record | None:
        record: Record | None = self._latest.get(key, _ON_DISK)
        if record is not _ON_DISK:
            return record
        raw = _RECORD + key.encode()
        try:
            content = self._get(raw)
        except Damaged:
            raise DamagedRecord(key) from None
        if content is None:
            return None
        try:
            stored: Record = _decode_record(content)
        except DecodeError as error:
            raise self._failure(f"holds no record under {key!r}: {error}") from None
        return stored

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        begins, last = _RECORD + prefix.encode(), _RECORD + after.encode()
        with self._swap:
            raws, self._scanned = self._read_range(max(begins, last + b"\0"), begins, limit)
        start = len(_RECORD)
        found = [raw[start:].decode() for raw in raws]
        for key in [*filter(self._latest.__contains__, found)]:
            self._latest.pop(key, None)  # the caller may check what is on the disk
        return found

    def rows(self, keys: Sequence[str]) -> list[bytes | None]:
        raws: list[Any] = [_RECORD + key.encode() for key in keys]
        try:
            with self._swap:
                found: Any = [*map(self._scanned.get, raws)]
                if None in found:
                    found = self._db.get(raws)
        except Exception:  # `get` finds out which of them are unreadable, and why
            return [b""] * len(keys)
        if all(found):  # the usual case takes no call for each record
            contents = [stored[_CHECKSUM_BYTES:] for stored in found]
            checksums = map(_pack_checksum, map(crc32, contents, map(crc32, raws)))
            if all(map(bytes.startswith, found, checksums)):
                return contents
        return [stored and _verified(raw, stored) for raw, stored in zip(raws, found, strict=True)]

    def commit(self, batch: Sequence[tuple[str, Record | None]]) -> None:
        self._check_space()
        writes = WriteBatch(raw_mode=True)
        latest: dict[str, Any] = dict(batch)
        for key, record in latest.items():
            raw = _RECORD + key.encode()
            if self._latest.get(key, _ON_DISK) is _ON_DISK and self._db.key_may_exist(_LARGE + raw):
                writes.delete(_LARGE + raw)
            if record is None:
                writes.delete(raw)
            else:
                content = _encode(record)
                _place(writes, raw, _with_checksum(raw, content))
                if len(content) > LATEST_BYTES_MAX:
                    latest[key] = _ON_DISK
        self._write(writes, self._commit_options)
        if len(self._latest) > LATEST_MAX:
            self._latest = {}
        self._latest.update(latest)
        self._reclaimer.has_garbage = True

    def check_reserve(self, waiting_bytes: int) -> bool:
        try:
            is_on_reserve = self._space.is_on_reserve(waiting_bytes)
        except OSError as error:
            raise self._failure(f"cannot be examined: {error.strerror}") from error
        if is_on_reserve:
            self._reclaimer.start_if_rested()
        return is_on_reserve

    def probe(self) -> None:
        try:
            os.utime(self._directory / RECORDS)  # a sync without a change need not reach the disk
            sync_directory(self._directory / RECORDS)
        except OSError as error:
            raise self._failure(f"cannot be synced: {error.strerror}") from error

    def next_boot(self) -> int:
        found = self._get(_BOOT)
        boot = 1 + (int(found) if found else 0)
        self._put(_BOOT, b"%d" % boot)
        return boot

    def close(self) -> None:
        if self._reclaimer.idle.locked():
            self._db.cancel_all_background(False)
        with self._reclaimer.idle:
            self._close_engine()
        if self._synced is not None:
            self._synced.close()

    def verify(self) -> None:
        """Reads everything. Raises `Unreadable`, or `Damaged` if the running node could not repair it."""
        raw: Any
        last = b""
        for raw, _ in self._db.items():
            last = raw
            if raw.startswith(_NOTE):
                self._get(raw)
        self._check_end(last + b"\0")

    # ---------------------------------------------------------------------------------------------------

    def _close_engine(self) -> None:
        with suppress(Exception):  # the last flush failed; acknowledged records are in the log
            self._db.close()

    def _first_open(self) -> Rdict:
        records = self._directory / RECORDS
        try:
            _make_durably(self._directory)
            _make_durably(records)
            _close_to_others(self._directory)
            self._check_logs()
            self._synced = SyncedSequence(records)
        except OSError as error:
            kind = Unreadable if error.errno == errno.EIO else StorageError
            raise self._failure(f"cannot be opened: {error.strerror}", kind) from error
        try:
            return self._open()
        except BaseException:
            self._synced.close()
            raise

    def _check_logs(self) -> None:
        """Raises `Damaged` before the engine can drop what it does not understand."""
        records = self._directory / RECORDS
        check_unused(self._directory)
        with unfinished_writes_cut(records):
            for log in log_files(records):
                if found := damage_in(log):
                    raise self._failure(f"is damaged: {found}", Damaged)
            if missing := self._missing_writes(records):
                raise self._failure(f"is damaged: {missing}", Damaged)

    def _missing_writes(self, records: Path) -> str:
        """Says which synced writes the engine's files in `records` lack, if any."""
        synced = synced_sequence(records)
        if not synced or (present := last_sequence(records, self._sequence_in_tables(records))) >= synced:
            return ""
        return f"its files end after change {present:,} of {synced:,}, so a part of them is gone"

    def _sequence_in_tables(self, records: Path) -> int:
        """Opens the engine only for reading, and lets it look for its logs in an empty folder."""
        no_logs, options = records / "no-logs", self._options_for_reading()
        no_logs.mkdir(exist_ok=True)
        options.set_wal_dir(str(no_logs))
        try:
            with closing(Rdict(str(records), options, access_type=AccessType.read_only(False))) as tables:
                return tables.latest_sequence_number()
        except Exception as error:
            raise self._engine_failure(error, "opened", _DAMAGE) from error
        finally:
            no_logs.rmdir()

    def _options_for_reading(self) -> Options:
        options = _options()
        options.create_if_missing(False)
        return options

    def _open(self) -> Rdict:
        try:
            return Rdict(str(self._directory / RECORDS), _options())
        except Exception as error:
            raise self._engine_failure(error, "opened", _DAMAGE) from error

    def _reopen(self) -> Rdict:
        try:
            return self._open()
        except NoSpace:
            self._db = Rdict(
                str(self._directory / RECORDS), _options(), access_type=AccessType.read_only(False)
            )
            raise

    def _claim(self, owner: Owner) -> None:
        found = self._get(_OWNER)
        if found is None:
            self._put(_OWNER, _encode(owner))
            return
        try:
            was = Decoder(Owner).decode(found)
        except DecodeError as error:
            raise self._failure(f"has an unreadable owner record: {error}") from None
        if (was.cluster, was.node) != (owner.cluster, owner.node):
            raise self._failure(
                f"belongs to node {was.node!r} of cluster {was.cluster!r}, "
                f"not to node {owner.node!r} of cluster {owner.cluster!r}",
                NotOwned,
            )
        if not _FORMAT_MIN <= was.format <= _FORMAT:
            release = "a later" if was.format > _FORMAT else "an earlier"
            raise self._failure(
                f"{release} release wrote it in data format {was.format}, "
                f"and this release knows formats {_FORMAT_MIN} to {_FORMAT}",
                NotOwned,
            )
        if was != owner:
            if was.format < _FORMAT_WITH_LARGE:
                self._put(_UPGRADING, b"%d" % was.format)
            self._put(_OWNER, _encode(owner))

    def _move_large_records(self) -> None:
        """Moves the large records of an earlier format into their range. They can be read in either place,
        so after a crash or on a nearly full disk, the rest waits for the next start."""
        raw: Any
        stored: Any
        has_moved = False
        writes = WriteBatch(raw_mode=True)
        for raw, stored in self._db.items(from_key=_RECORD):
            if len(stored) <= _INLINE_BYTES_MAX:
                continue
            if self._space.bytes() < self._reserve + ROOMY_BYTES:
                break
            _place(writes, raw, stored)
            has_moved = True
            if writes.size_in_bytes() >= _BUFFER_BYTES:
                self._write(writes)
                writes = WriteBatch(raw_mode=True)
        else:
            writes.delete(_UPGRADING)
        self._write(writes)
        if has_moved:  # scans pass the old copies until those are gone
            self._db.compact_range(None, None)

    def _check_space(self) -> None:
        """Raises unless a commit leaves the engine enough space for its own work."""
        needed = _REOPEN_BYTES if self._stopped else min(self._reserve // 2, _REOPEN_BYTES)
        while (free := self._space.bytes()) < needed:
            if not self._reclaimer.start() and self._space.bytes() < needed:  # one may have just ended
                reason = f"has {free >> 20} MB of free disk space and needs {needed >> 20}"
                raise self._failure(reason, NoSpace)
            if not self._blocks:
                raise self._failure("is reclaiming space", Stalled)
            with self._reclaimer.idle:
                pass
        if self._stopped:
            with self._reclaimer.idle, self._swap:
                self._close_engine()
                self._db = self._reopen()
            self._stopped = self._has_small_compactions = False
        if free < self._reserve + ROOMY_BYTES:
            self._limit_compactions()

    def _limit_compactions(self) -> None:
        if not self._has_small_compactions:
            self._has_small_compactions = True
            with suppress(Exception):  # the options apply even if the engine cannot write them to its file
                self._db.set_options({name: str(value) for name, value in _SMALL_COMPACTIONS.items()})

    def _reclaim(self) -> None:
        """Merges each table into the lowest level, one at a time. Asked for all keys at once, the engine
        would take two distant tables together with everything between them, which does not fit into the
        reserve.

        This begins by writing the buffer to a table, and the engine stops if that does not fit."""
        if self._stopped or self._space.bytes() < _BUFFER_BYTES:
            return
        self._limit_compactions()
        with suppress(Exception):  # the next commit reports it
            self._db.flush()
        for level in range(_LOWEST_LEVEL):
            for table in self._db.live_files():
                if table["level"] == level:
                    self._db.compact_range(table["start_key"], table["start_key"])

    def _read_range(self, first: bytes, begins: bytes, limit: int) -> tuple[list[bytes], dict[bytes, bytes]]:
        """The engine's keys from `first` on that have the prefix `begins`, and the first of their records."""
        raws: list[bytes] = []
        records: dict[bytes, bytes] = {}
        bytes_left = _SCANNED_BYTES_MAX
        items: Any = self._db.items(from_key=first)
        while (count := min(limit - len(raws), len(raws) + 1, self._chunk_max)) > 0:
            chunk = dict(islice(items, count))
            is_last = bool(chunk) and not next(reversed(chunk)).startswith(begins)
            if is_last:
                chunk = {raw: stored for raw, stored in chunk.items() if raw.startswith(begins)}
            raws += chunk
            bytes_left -= sum(map(len, chunk.values()))
            if bytes_left >= 0:
                records |= chunk
            if is_last:
                break
            if len(chunk) < count:  # the iterator has reached the end, or damage
                self._check_end(raws[-1] + b"\0" if raws else first)
                break
        return raws, records

    def _check_end(self, raw: bytes) -> None:
        """Raises unless an iterator that has stopped before `raw` has reached the end."""
        check = self._db.iter(ReadOptions())
        check.seek(raw)
        try:
            check.status()
        except Exception as error:
            raise self._engine_failure(error, "read", _DAMAGE) from error
        if check.valid():
            raise self._failure("cannot be read: a read has failed, and then succeeded", Unreadable)

    def _get(self, raw: bytes) -> bytes | None:
        """The content under a key of the engine; raises `Damaged`."""
        try:
            with self._swap:
                found: bytes | None = self._scanned.get(raw) or self._db.get(raw)
                if found == _PLACEHOLDER:
                    found = self._db.get(_LARGE + raw) or _PLACEHOLDER  # which fails the checksum
        except Exception as error:  # rocksdict raises nothing more specific
            raise self._engine_failure(error, "read", _DAMAGE) from error
        if found is None:
            return None
        if not (content := _verified(raw, found)):
            raise self._failure(f"is damaged: what is under {raw!r} was not written there", Damaged)
        return content

    def _put(self, raw: bytes, content: bytes) -> None:
        writes = WriteBatch(raw_mode=True)
        writes.put(raw, _with_checksum(raw, content))
        self._write(writes)

    def _write(self, writes: WriteBatch, options: WriteOptions | None = None) -> None:
        try:
            with self._swap:
                self._scanned = {}
                self._db.write(writes, options)
                sequence = self._db.latest_sequence_number()
            self._db.flush_wal(sync=True)
        except Exception as error:
            failure = self._engine_failure(error, "written", ("Corruption",))
            if isinstance(failure, NoSpace):
                self._stopped = True
                self._space.forget()
            raise failure from error
        if self._synced is not None:
            self._synced.note(sequence)

    def _engine_failure(self, error: Exception, action: str, damage: Sequence[str]) -> StorageError:
        """Translates an error of the engine, which has no types for them. `damage`: the messages that mean
        damage."""
        for signs, reason, kind in (
            (_IN_USE, "is in use by another process", NotOwned),
            (_NO_ROOM, f"has no room: {error}", NoSpace),
            (_STALL, "is catching up with earlier writes", Stalled),
            (_UNREADABLE, f"cannot be {action}: {error}", Unreadable),
            (damage, f"is damaged: {error}", Damaged),
        ):
            if any(sign in str(error) for sign in signs):
                return self._failure(reason, kind)
        return self._failure(f"cannot be {action}: {error}")

    def _failure(self, reason: str, kind: type[StorageError] = StorageError) -> StorageError:
        return kind(f"data directory {self._directory}: {reason}")


def check_unused(directory: Path) -> None:
    """Raises `NotOwned` if another process has the engine open. This also works for damaged records."""
    lock = directory / RECORDS / "LOCK"
    if sys.platform == "win32" or not lock.exists():
        return
    with lock.open("r+b") as file:
        try:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except (BlockingIOError, PermissionError):
            raise NotOwned(f"data directory {directory}: is in use by another process") from None


def _place(writes: WriteBatch, raw: bytes, stored: bytes) -> None:
    """Puts a record where its size belongs."""
    if len(stored) > _INLINE_BYTES_MAX:
        writes.put(_LARGE + raw, stored)
        writes.put(raw, _PLACEHOLDER)
    else:
        writes.put(raw, stored)


def _with_checksum(raw: bytes, content: bytes) -> bytes:
    """`content` after a checksum over it and its key."""
    return _pack_checksum(crc32(content, crc32(raw))) + content


def _verified(raw: bytes, stored: bytes) -> bytes:
    """The content after the checksum; no bytes if the two do not match."""
    content = stored[_CHECKSUM_BYTES:]
    return content if stored.startswith(_pack_checksum(crc32(content, crc32(raw)))) else b""


def _make_durably(directory: Path) -> None:
    missing = [path for path in (directory, *directory.parents) if not path.exists()]
    directory.mkdir(parents=True, exist_ok=True)
    for made in missing:
        sync_directory(made.parent)


def _close_to_others(directory: Path) -> None:
    """Also closes directories of earlier releases. If `directory` has other content, only the store's folders
    are closed."""
    ours = {directory / RECORDS, directory / SUCCESSOR, *directory.glob("quarantine-*")}
    if ours.issuperset(directory.glob("*")):
        ours.add(directory)
    for path in ours:
        make_private(path)


def _options() -> Options:
    """Small buffers, as several nodes may run on one machine: at most about 50 MB each."""
    blocks = BlockBasedOptions()
    blocks.set_block_cache(Cache(8 << 20))
    blocks.set_bloom_filter(10, False)
    options = Options(raw_mode=True)
    options.create_if_missing(True)
    options.set_block_based_table_factory(blocks)
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_paranoid_checks(True)
    options.set_write_buffer_size(_BUFFER_BYTES)
    options.set_max_write_buffer_number(_BUFFERS)
    options.set_target_file_size_base(_TABLE_BYTES)
    options.set_enable_blob_files(True)
    options.set_min_blob_size(_BLOB_BYTES)
    options.set_blob_file_size(_BLOB_BYTES)
    options.set_max_open_files(FILES_MAX)
    options.set_max_log_file_size(1 << 20)
    options.set_keep_log_file_num(2)
    options.set_stats_dump_period_sec(0)
    return options
