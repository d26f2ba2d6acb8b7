"""Checks the engine's log files (write-ahead log and manifest) before the engine reads them.

The engine cuts off a last write that is too short, and mistakes some damage for one (measured with RocksDB
9.8): if the length of an entry in the last block is damaged, or its header is blank, it silently drops all
acknowledged entries from there on; some damaged entry types make it read forever. It detects all other damage
itself.

But it also takes an unfinished write for damage, if that has its full length. A disk stores the sectors of a
write in any order, and after a power failure the missing ones are blank. Each write is synced before the next
one begins, so blank sectors are only harmless in the last write.

The format (RocksDB wiki, "Write Ahead Log File Format"): blocks of 32 KB with entries that do not cross
blocks. An entry has a checksum (masked CRC-32C of type and content), a length, a type and the content. A
write is one entry, or several fragments. In the write-ahead log, it begins with the sequence number of its
first record, and the number of its records.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple

from stormcellar.store.persistence.files import NewFile, sync_directory, write_new

BLOCK_BYTES: Final = 32 << 10
SECTOR_BYTES: Final = 512
"""The smallest part of a file that a disk stores as a whole."""
_UNCUT: Final = ".uncut"
_HEADER: Final = Struct("<IHB")
_SEQUENCES: Final = Struct("<QI")
_PADDING, _WHOLE, _FIRST, _MIDDLE, _LAST = range(5)
"""The types of entries. Higher ones belong to options that are not used here."""
_BEGINNING: Final = re.compile(rb"(?=.{6}[\x01\x02])", re.DOTALL)
"""Matches wherever the header of a write's first entry may stand."""
_BEGINNING_OF_RECORDS: Final = re.compile(rb"(?=.{6}[\x01\x02].{6}\0\0.{3}\0[\0\x01])", re.DOTALL)
"""The same for the write-ahead log, whose writes are too long to try each checksum."""


class _Entry(NamedTuple):
    at: int
    end: int
    checksum: int
    kind: int


class _Write(NamedTuple):
    at: int
    entries: list[_Entry]


def log_files(directory: Path) -> list[Path]:
    """The engine's write-ahead logs in `directory`, oldest first, and then its current manifest."""
    logs = _write_ahead_logs(directory)
    try:
        manifest = directory / (directory / "CURRENT").read_text(encoding="ascii").strip()
    except (OSError, ValueError):  # the engine reports the reason
        return logs
    return [*logs, manifest] if manifest.is_file() else logs


def _write_ahead_logs(directory: Path) -> list[Path]:
    return sorted(
        [log for log in directory.glob("*.log") if log.stem.isdecimal()], key=lambda log: int(log.stem)
    )


# Unfinished writes -----------------------------------------------------------------------------------


@contextmanager
def unfinished_writes_cut(directory: Path) -> Iterator[None]:
    """Removes the last write of the latest log, and of the manifest, if some of its sectors are blank. If the
    block raises, that write may have been a damaged one, so the files are put back as they were."""
    _put_originals_back(directory)  # after a crash in the block
    written = [file for file in log_files(directory) if file.stat().st_size]
    latest = {file.suffix: file for file in written}
    try:
        for file in latest.values():
            if (start := unfinished_write(file)) is not None:
                kept = file.rename(f"{file}{_UNCUT}").read_bytes()[:start]
                write_new([NewFile(file, kept)])
        yield
    except BaseException:
        _put_originals_back(directory)
        raise
    for original in directory.glob(f"*{_UNCUT}"):
        original.unlink()
        sync_directory(directory)


def _put_originals_back(directory: Path) -> None:
    for original in directory.glob(f"*{_UNCUT}"):
        original.replace(original.with_suffix(""))


def unfinished_write(file: Path) -> int | None:
    """The offset of the last write, if it is unreadable because some of its sectors are blank."""
    content = file.read_bytes()
    before = last = _Write(0, [])
    for write in _writes(content):
        before, last = last, write
    suspects = (entry for entry in last.entries if _has_blank_sector(content, last.at, entry.at, entry.end))
    broken = next((entry for entry in suspects if not _is_intact(content, entry)), None)
    if broken is None or (before.entries and not _is_intact(content, before.entries[-1])):
        return None
    return None if _has_later_write(file, content, broken.at) else last.at


def _writes(content: bytes) -> Iterator[_Write]:
    """Follows the lengths in the headers, up to the end or to the first header that is partly blank."""
    at, write = 0, _Write(0, [])
    while at + _HEADER.size <= len(content):
        entry = _entry_at(content, at)
        write.entries.append(entry)
        is_blank = _has_blank_sector(content, write.at, at, at + _HEADER.size)
        if entry.kind == _PADDING or (is_blank and not _is_intact(content, entry)):
            break
        at = entry.end
        if -at % BLOCK_BYTES < _HEADER.size:
            at += -at % BLOCK_BYTES
        if entry.kind in (_WHOLE, _LAST):
            yield write
            write = _Write(entry.end, [])
    if write.entries:
        yield write


def _has_blank_sector(content: bytes, write_at: int, start: int, end: int) -> bool:
    """Whether the write at `write_at` has only zeros in one of the sectors from `start` to `end`."""
    for sector in range(start - start % SECTOR_BYTES, min(end, len(content)), SECTOR_BYTES):
        if not any(content[max(sector, write_at) : sector + SECTOR_BYTES]):
            return True
    return False


def _has_later_write(file: Path, content: bytes, at: int) -> bool:
    beginning = _BEGINNING_OF_RECORDS if file.suffix == ".log" else _BEGINNING
    starts = (match.start() for match in beginning.finditer(content, at + 1))
    return any(_is_intact(content, _entry_at(content, start)) for start in starts)


# Missing writes --------------------------------------------------------------------------------------


def last_sequence(directory: Path, in_tables: int) -> int:
    """The sequence number up to which no record is missing, if the tables have all up to `in_tables`. The
    number is only right if the engine finds no damage in the logs."""
    last = in_tables
    for first, count in _sequences(directory):
        if first > last + 1:
            break
        last = max(last, first + count - 1)
    return last


def _sequences(directory: Path) -> Iterator[tuple[int, int]]:
    """The first sequence number and the number of records of each complete write."""
    for log in _write_ahead_logs(directory):
        content = log.read_bytes()
        for _, entries in _writes(content):
            head = b"".join([content[entry.at + _HEADER.size : entry.end] for entry in entries[:2]])
            is_complete = entries[-1].kind in (_WHOLE, _LAST) and entries[-1].end <= len(content)
            if is_complete and len(head) >= _SEQUENCES.size:
                yield _SEQUENCES.unpack_from(head)


# Damage ----------------------------------------------------------------------------------------------


def damage_in(file: Path) -> str | None:
    """Damage that the engine would not detect, if any."""
    content = file.read_bytes()
    for _, entries in _writes(content):
        for entry in entries:
            if found := _damage(file, content, entry):
                return f"{found}, in {file.name} from byte {entry.at - entry.at % BLOCK_BYTES}"
    return None


def _damage(file: Path, content: bytes, entry: _Entry) -> str | None:
    if entry.kind > _LAST:
        return f"an entry of the unknown kind {entry.kind}"
    if entry.kind == _PADDING:
        return "a blank entry before others" if _has_later_write(file, content, entry.at) else None
    is_in_last_block = len(content) - entry.at <= BLOCK_BYTES - entry.at % BLOCK_BYTES
    if entry.end > len(content) and is_in_last_block and _was_whole(content, entry):
        return "an entry with a wrong length"
    return None


def _was_whole(content: bytes, entry: _Entry) -> bool:
    """Whether an entry that extends beyond the last block was shorter originally, or others follow it."""
    crc = 0
    for place in range(entry.at + 6, len(content)):  # from the entry's type on
        crc = _crc32c(crc, content[place : place + 1])
        if _masked(crc) == entry.checksum:
            return True
    return any(_is_entry(content, start) for start in range(entry.at + 1, len(content) - _HEADER.size))


def _is_entry(content: bytes, at: int) -> bool:
    """Whether valid entries follow one another from here exactly to the end."""
    start = at
    while start + _HEADER.size <= len(content):
        entry = _entry_at(content, start)
        if not _WHOLE <= entry.kind <= _LAST:
            return False
        start = entry.end
    return start == len(content) and _is_intact(content, _entry_at(content, at))


# Entries ---------------------------------------------------------------------------------------------


def _entry_at(content: bytes, at: int) -> _Entry:
    checksum, length, kind = _HEADER.unpack_from(content, at)
    return _Entry(at, at + _HEADER.size + length, checksum, kind)


def _is_intact(content: bytes, entry: _Entry) -> bool:
    is_within_block = entry.at // BLOCK_BYTES == (entry.end - 1) // BLOCK_BYTES
    if not is_within_block or entry.end > len(content):
        return False
    return _masked(_crc32c(0, content[entry.at + 6 : entry.end])) == entry.checksum


def _masked(crc: int) -> int:
    return ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF


def _crc32c(crc: int, content: bytes) -> int:
    """Continues `crc`. Only a few entries are checked, so it needs no package."""
    crc ^= 0xFFFFFFFF
    for byte in content:
        crc = crc >> 8 ^ _TABLE[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF


def _remainder(byte: int) -> int:
    for _ in range(8):
        byte = byte >> 1 ^ (0x82F63B78 if byte & 1 else 0)
    return byte


_TABLE: Final = tuple(map(_remainder, range(256)))
